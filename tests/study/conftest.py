"""Tests of a study that need neither a command nor the app."""

from street_clip import clip as clip  # a fixture
