"""`./dev soak` makes random histories with real workers on a real database, and judges them."""
