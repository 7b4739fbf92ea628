"""The embedded renderer: clips with exact tracks, from nothing but a seed."""

from retracker.data.synthetic.content import ClipSettings

__all__ = ["ClipSettings"]
