"""Visibility: what is reported of each point, and why it is hidden. Start with ``step.py``."""
