"""Labels, edits and the answers of the review, and how they are saved. Start with ``session.py``."""
