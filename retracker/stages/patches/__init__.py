"""Patches: the grey values around each query are aligned with every frame. Start with ``step.py``."""
