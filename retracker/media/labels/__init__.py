"""Points that were labelled in other programs. This file imports nothing, since napari reads it at start."""

PIXEL_CENTRE = 0.5  # of the upper-left pixel, which DeepLabCut, SLEAP and napari call (0, 0)
MIN_CONFIDENCE = 0.6  # from which a prediction serves as a label; DeepLabCut's default ``pcutoff``
