"""The disk backend. Its features wrap the protocols of `core/`, and add no parameter to them.

backend        `Disk`, which checks the arguments and passes each call to one of the next two
tasks          the waiting tasks: batched fsyncs, and the roles of producer and worker
dead_tasks     the dead tasks: reading, removal by id, and retention
group_commit   lets callers that wait at the same time share one write and one fsync
search         finds the lines of one id without parsing the others
format, names  what a line says, and what the files are called
foreign        recognises the files of other programs and versions
directory      creates the directory durably
failures       turns an `OSError` into an error that says whether the call had an effect
os_fs          the port on the real file system
"""
