"""Whether two images show anything in common.

The inliers of a geometry cannot tell: neighbouring points share their features, so they go wrong together,
and then agree on a matrix. But the network is hardly ever sure of a wrong match that also leads back.
"""

from jaxtyping import Float
from torch import Tensor

from retracker.matching.rectify import RectifiedPair

# The probes of each image. The grid reaches an overlap of low contrast, which has none of the best corners.
PROBE_CORNERS = 400
PROBE_GRID = 20  # points per side

SURE_CONFIDENCE = 0.8
MIN_SURE_MATCHES = 10  # unrelated images of similar shapes have a handful, and a narrow overlap has dozens


def count_sure_matches(
    probes: Float[Tensor, "N 2"], forward: RectifiedPair, backward: RectifiedPair, round_trip_px: float
) -> int:
    """How many points of the first view are found in the second with high confidence, and lead back."""
    matches, _ = forward.find(probes)
    is_sure = matches.matched & (matches.confidence > SURE_CONFIDENCE)
    leads_back = backward.leads_to(matches.xy[is_sure], probes[is_sure], round_trip_px)
    return int(leads_back.sum())
