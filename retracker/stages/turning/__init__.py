"""Turning: templates turn with their points. Start with ``step.py``."""
