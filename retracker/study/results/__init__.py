"""Videos that are known by their contents, and the files of their results, other programs' too."""
