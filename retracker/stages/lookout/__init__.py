"""The lookout notices when a small object has left its point behind. ``small_objects/step.py`` asks it."""
