"""Rejects a directory that is not that of our delivery queue, before even a lock file is created.

The DurableDeliveryQueue of IoTSharp has the same file names, and another format. We write the
manifest, then the marker, and only then a segment, and both small files appear atomically. So no
crash of ours, and no instance that runs meanwhile, leaves what this file rejects.
"""

from __future__ import annotations

import re

from lychgate.delivery.errors import DeliveryForeign
from lychgate.delivery.format import FORMAT_MARKER, MANIFEST_BYTES, parse_manifest
from lychgate.delivery.segments import FORMAT, MANIFEST, read_small_file
from lychgate.disk.foreign import DELIVERY_FILE, TASK_FILE
from lychgate_core.fs import Fs


def reject_foreign(fs: Fs, directory: str) -> None:
    """Raise DeliveryForeign unless the directory holds a queue of this version, or no store."""
    names = fs.list_dir(directory)
    marker = read_small_file(fs, f"{directory}/{FORMAT}", len(FORMAT_MARKER))
    if marker == FORMAT_MARKER:
        return
    if marker is not None:
        raise DeliveryForeign(f"{directory}/{FORMAT}", 0, "it is not the marker of this version")

    # Without the marker, our own queue can have only a manifest, which it writes first.
    for name in names:
        if re.fullmatch(TASK_FILE, name):
            raise DeliveryForeign(f"{directory}/{name}", 0, "it belongs to a task store (Disk)")
        if name != MANIFEST and re.fullmatch(DELIVERY_FILE, name):
            raise DeliveryForeign(f"{directory}/{FORMAT}", 0, f"it is missing, and there is {name}")

    manifest = read_small_file(fs, f"{directory}/{MANIFEST}", MANIFEST_BYTES)
    if manifest is not None:
        parsed = parse_manifest(manifest)
        if isinstance(parsed, str):  # This text says what is wrong.
            raise DeliveryForeign(f"{directory}/{MANIFEST}", 0, parsed)
