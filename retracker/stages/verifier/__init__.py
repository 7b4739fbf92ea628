"""The verifier: a small recurrent net judges each track. Start with ``step.py``."""
