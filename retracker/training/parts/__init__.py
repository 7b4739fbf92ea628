"""What is fitted to a trained network, one module for each file of ``configs/part``.

A part is called with a tracker and a ``Fitting`` (``fitting.py``), which has the run's data and its trainer,
and returns a new tracker. ``retracker/finishing.py`` calls the chosen parts in turn.
"""
