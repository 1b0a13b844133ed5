"""Tells which methods a program's object has, such as a backend or a wrapper around one.

We do not use `isinstance` with a protocol, because it sees what `__getattr__` gives only up to
Python 3.11.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeGuard, TypeVar

P = TypeVar("P")


def has_member(holder: object, name: str) -> bool:
    """Tell whether an object has this method or attribute, and has not set it to None.

    A `__getattr__` counts, unless it answers every name, and so tells nothing about this one.
    """
    if getattr(holder, name, None) is None:
        return False
    answers_every_name = getattr(holder, "lychgate_no_such_member", None) is not None
    return not answers_every_name or name in dir(holder)


def supports(holder: object, protocol: Callable[..., P]) -> TypeGuard[P]:
    """Tell whether an object has all methods and properties of a protocol class."""
    names = (name for name in vars(protocol) if not name.startswith("_"))
    return all(has_member(holder, name) for name in names)


def goes_past(holder: object, shortcut: str, *methods: str) -> bool:
    """Tell whether a call of `shortcut`, in place of these methods, may miss a replacement of one.

    A wrapper or a subclass that has replaced one of the methods expects our calls there. The answer
    is False only if a class defines the shortcut, and no replacement stands in front of that class.
    """
    # A wrapper may hand the shortcut on to another object. It must then hand on the methods too.
    owner = _owner_of(holder, shortcut)
    if owner is not holder and any(_owner_of(holder, name) is not owner for name in methods):
        return True

    # Python looks for a method in the object itself, and then in its classes, in this order.
    if _defines_any(owner, *methods):
        return True
    for cls in type(owner).__mro__:
        if _defines_any(cls, shortcut):
            return False
        if _defines_any(cls, *methods):
            return True
    return True  # The shortcut is a function that `__getattr__` or a patch has made.


def _owner_of(holder: object, method: str) -> object:
    """Return the object to which a method is bound. A wrapper may have got it from another."""
    return getattr(getattr(holder, method, None), "__self__", holder)


def _defines_any(owner: object, *names: str) -> bool:
    return not set(getattr(owner, "__dict__", ())).isdisjoint(names)
