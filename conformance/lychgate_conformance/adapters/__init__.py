"""The installed commands need these adapters.

python_adapter.py   speaks the adapter protocol for any Python object with the seven methods
sqlite_store.py     an example of such an object, on SQLite
plain_store.py      makes a backend of a key-value store or a plain queue
disk_worker.py      the backend `disk`
sql_store.py        the backends `sqlite`, `postgres` and `mariadb`
delivery_queue.py   the backend `delivery`
"""

from __future__ import annotations

from pathlib import Path

HOME = Path(__file__).parent
