"""The table of a study: its setups, each animal's path, and the rows. Start with ``study_table.py``."""
