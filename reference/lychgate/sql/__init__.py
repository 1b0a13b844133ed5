"""The SQL backend lets many workers share one database; each claims a task before it runs it.

backend        has `Sql`, with the methods of `Backend` for callers without a queue
store          has the claims and heartbeats that a queue uses
statements     has the SQL that both of them send
rows           converts tasks to rows, and back
pool           keeps the connections, and runs and repeats transactions
schema         creates the tables, and checks their version
driver         is the interface that `sqlite`, `postgres` and `mariadb` implement
sqlite_files   makes the names of SQLite's files durable
sqlite_log     lets our writers take turns, and repairs SQLite's log after a disk error
sqlite_locks   keeps the locks that SQLite loses when a process copies its files, or forks
sqlite_descriptors  finds the descriptors that SQLite has opened
sqlite_forks   records what the application had open at a fork, and gives the child its locks
fork           closes our connections to SQLite before a fork
options        checks the options, and chooses the driver for a URL
errors         has `SqlError` and `SchemaError`
"""
