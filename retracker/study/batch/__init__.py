"""Tracking a list of videos, for ``retracker track`` and for the app. Start with ``many_videos.py``."""
