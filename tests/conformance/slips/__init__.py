"""Types the moves of the manual with one slip each; see run.py."""
