"""Programs are coroutines that yield one step for each system call, and drivers run them."""
