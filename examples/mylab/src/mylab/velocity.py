"""A loss on the motion between consecutive frames."""

from torch import Tensor

from retracker.geometry.coords import scale_256
from retracker.losses.tracking import clip_mean, supervised
from retracker.types import Prediction, VideoSample


def velocity_l1(prediction: Prediction, truth: VideoSample) -> Tensor:
    """The L1 error of the velocity, in pixels at 256 x 256, where a point is visible in both frames."""
    error = (prediction.tracks - truth.tracks).diff(dim=1).abs().sum(-1) / scale_256(truth.video)
    known = supervised(prediction) & truth.located & truth.visible
    return clip_mean(error, known[:, 1:] & known[:, :-1])
