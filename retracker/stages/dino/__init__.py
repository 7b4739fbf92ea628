"""DINOv2 in one frame of several: in between, its tokens follow the optical flow. Start with ``step.py``."""
