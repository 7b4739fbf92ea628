"""Matching two images, and the geometry of their matches."""
