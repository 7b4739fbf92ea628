"""Benchmarks, their protocols and baselines. Trackers and matchers are given to them as plain callables."""
