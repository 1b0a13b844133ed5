"""Example adapters and stores to read and copy. They are not installed.

    node_adapter.mjs    a task store on one append-only log, with its adapter, in Node.js
    ruby_adapter.rb     such a store and adapter in Ruby
    c_adapter.c         such a store and adapter in C: cc -O2 -o c_adapter c_adapter.c
    node_queue.mjs      a delivery queue on a log, with its adapter, in Node.js
    sqlite_queue.py     a delivery queue on SQLite
    postgres_claims.py  a task store on PostgreSQL whose workers claim their tasks
    plain_sqlite.py     a key-value store and a plain queue on SQLite
    rage_adapter.rb     an adapter for the disk backend in your own copy of Rage
    third_party/        adapters for the stores in docs/reference/results.md

Each log has one line for each change, with a CRC in front, and is fsynced before the call returns.
A torn line is cut off or skipped. The logs never shrink.
"""

from __future__ import annotations

from pathlib import Path

EXAMPLES = Path(__file__).parent
