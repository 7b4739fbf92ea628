"""The lookout of ``tiny`` and ``dino``: it notices when a small object has left its point behind."""
