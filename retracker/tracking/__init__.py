"""The runtime: it leads streams and videos through ``stages/pipeline.py``."""
