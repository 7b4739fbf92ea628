"""Motion layers: a lost point moves with the surface that it lies on. Start with ``step.py``."""
