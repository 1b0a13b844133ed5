"""`./dev bench` measures the engine next to bare system calls and other queues."""
