"""What a backend must do: its models, their scenarios, and the check of a history."""
