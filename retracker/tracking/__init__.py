"""From the network to a tracker. Read ``pipeline.py`` first."""
