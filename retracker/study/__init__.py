"""A study: a camera's setup, the videos' results, the project, the batch, and the table.

These five folders import only from those that are named before them. The commands and the browser app both
work through this package, which knows neither.
"""
