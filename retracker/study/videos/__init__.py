"""A study's videos, and the files of their results."""
