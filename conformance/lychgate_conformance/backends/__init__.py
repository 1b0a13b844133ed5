"""The built-in backends of `lychgate conform`, and an example to copy.

sql_store.py        the backends `sqlite`, `postgres` and `mariadb`
delivery_queue.py   the backend `delivery`
sqlite_store.py     a small task store on SQLite
"""
