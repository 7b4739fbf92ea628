"""Named points that are learnt from a few labelled frames, and found in any video without a click."""
