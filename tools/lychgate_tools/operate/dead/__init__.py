"""`lychgate dead` lists, retries and removes dead tasks while the workers keep running."""
