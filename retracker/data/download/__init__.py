"""Public datasets: where they are published, and how they get from there into ``data_root``."""
