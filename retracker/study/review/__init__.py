"""The questions about a detector's tracks, their answers, and the reviewed results that follow."""
