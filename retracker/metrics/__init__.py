"""Metrics of tracks, matches and poses."""
