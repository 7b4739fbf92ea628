"""The CPU backend: kernels that replace layers and operators. It decides nothing about a track."""
