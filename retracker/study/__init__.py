"""A study: videos with their results, the project with its labels and edits, the review, and the table.

The commands and the browser app both work through this package, which knows neither.
"""
