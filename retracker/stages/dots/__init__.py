"""Dots: markers too small for the network are followed at full resolution. Start with ``step.py``."""
