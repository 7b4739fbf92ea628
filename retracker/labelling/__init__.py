"""Pseudo-labels for unlabelled videos, from several trackers that agree."""
