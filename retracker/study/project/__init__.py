"""What people have done to the videos of a study, and how it is saved. Start with ``session.py``."""
