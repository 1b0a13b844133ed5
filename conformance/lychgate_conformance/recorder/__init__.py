"""The translation of the system calls that strace has recorded into changes of a simulated disk.

recording    applies a whole trace, and compares the result with the real files
calls        has the handler of each system call
data_calls   has the handlers of the calls on descriptors
effects      is the state that the handlers change
descriptors  tracks the open files and the working directory of each process
outside      tracks files outside the recorded directory
mapped       follows writes through shared memory maps
reserved     refuses files that are large but mostly unwritten
"""
