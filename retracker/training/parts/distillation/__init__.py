"""Distil a faster net that tracks as its teacher does. ``student.py`` has the steps."""
