"""The adapter protocol of docs/reference/protocol.md, and its implementation for Python backends.

replies, schema  check what an adapter says
python_adapter   speaks the protocol for any Python object with the methods of `Backend`
queue_check      lets that adapter say whether `Queue` accepts the object
plain_store      makes a backend of a key-value store or a plain queue
resolve          finds a Python backend by its name
"""
