"""What serves only older files and programs. No new model depends on it."""
