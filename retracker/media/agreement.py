"""When two tracks agree, for all that fuse, check or review them."""

from math import sqrt

from retracker.media.resizing import Size

SAME_PLACE = 5 / 256  # of the square root of a frame's area: runs that are so close mostly agree
CLICK_PX = 2.0  # in small videos, at least the precision of a click
DOUBTFUL = 0.5  # the confidence of what is not confirmed, at most: about half of that is right all the same


def same_place_px(size: Size | tuple[float, float]) -> float:
    """The distance within which two positions in a frame of this size count as one."""
    return max(CLICK_PX, SAME_PLACE * sqrt(size[0] * size[1]))
