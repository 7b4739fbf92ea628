"""How videos are measured, and where that lies in each. Start with ``setups.py``."""
