"""The small video on which tests of the app and of a study work."""

import pytest
import torch

from retracker.data.datasets.synthetic import Synthetic
from retracker.media.video import read_video
from retracker.media.video_writer import write_video


@pytest.fixture(scope="session")
def clip(tmp_path_factory):
    """street.mp4 of 6 frames of 128 x 96 px; beside it cut.mp4, which goes on with another shot."""
    path = tmp_path_factory.mktemp("clips") / "street.mp4"
    [sample] = Synthetic(length=1, difficulty="easy", num_frames=6, num_points=2, size=128, seed=0)
    write_video(path, sample.video[..., :96, :], fps=8)
    video = read_video(path)[0]
    write_video(path.with_name("cut.mp4"), torch.cat([video, (255 - video.flip(-1, -2)) // 2]), fps=8)
    return path
