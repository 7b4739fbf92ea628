"""Files and cameras. A missing file raises FileNotFoundError, a broken one ValueError."""
