"""A subclass of `dict` is stored as a plain one, even if its keys hide its methods."""

import pytest

from lychgate import Disk, Queue
from lychgate.queue.task import Registry

ORDER = {"items": [{"sku": "tea"}], "keys": 1, "values": 2, "copy": 3}


class Attributes(dict[str, object]):
    def __init__(self, fields):
        super().__init__(fields)
        self.__dict__ = self


class Properties(dict[str, object]):
    items = property(lambda self: self["items"])


class MultiDict(dict[str, object]):
    """It keeps a list for each key and shows the last value, as Django's `QueryDict` does."""

    def __init__(self, fields):
        super().__init__({key: ["earlier", value] for key, value in fields.items()})

    def items(self):
        return [(key, values[-1]) for key, values in super().items()]


class Proxy:
    """It passes for the dictionary in it, as Django's `SimpleLazyObject` does."""

    __class__ = property(lambda self: dict)

    def __init__(self, fields):
        self.fields = fields

    def __getattr__(self, name):
        return getattr(self.fields, name)


@pytest.mark.parametrize("subclass", [Attributes, Properties, MultiDict, Proxy])
def test_a_task_gets_a_plain_dictionary(subclass, tmp_path):
    tasks, received = Registry(), []
    ship = tasks.task(name="ship")(lambda order: received.append(order))

    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(ship, subclass(ORDER))
        queue.enqueue(ship, order=[subclass(ORDER)])
        queue.run(until_idle=True)
    assert sorted(received, key=len) == [[ORDER], ORDER]


@pytest.mark.parametrize("subclass", [Attributes, Properties, MultiDict])
def test_a_backend_stores_a_plain_dictionary(subclass, tmp_path):
    with Disk(tmp_path) as disk:
        task_id = disk.add_task([subclass(ORDER)])
        assert disk.pending_tasks() == [(task_id, [ORDER], None)]
