"""The disk backend wraps the protocols of `lychgate_core` in features, and adds no parameter.

backend        has `Disk`, which checks the arguments and passes each call to one of the next two
tasks          batches the fsyncs of waiting tasks, and adopts the logs of ended processes
depth          counts the tasks of all processes
dead_tasks     reads dead tasks, and removes them by id or by age
damage         saves damaged lines before an adoption or a compaction drops them
owner          gives a log of root to the user who owns the store
group_commit   lets callers that wait at the same time share one write and one fsync
search         finds the lines of one id without parsing the others
format, names  say what a line contains, and what the files are called
foreign        recognises the files of other programs and versions
directory      creates the directory durably
failures       turns an `OSError` into an error that says whether the call had an effect
os_fs          adds safeguards to the core's real file system
"""
