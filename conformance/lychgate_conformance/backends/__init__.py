"""The built-in backends of `lychgate conform`.

sql_store.py        the backends `sqlite`, `postgres` and `mariadb`
delivery_queue.py   the backend `delivery`
"""
