"""The processes that run a backend behind the adapter protocol of docs/reference/protocol.md.

worker           is one adapter process, as the suite sees it
launch           turns a forked child into that process
replies, schema  check what an adapter says
python_adapter   speaks the protocol for any Python object with the seven methods
queue_check      lets that adapter say whether `Queue` accepts the object
plain_store      makes a backend of a key-value store or a plain queue
resolve          finds a Python backend by its name
server           starts and stops the server of `--server`
supervisor       is the parent of that server, and ends all its processes
"""
