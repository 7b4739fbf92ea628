"""Made gaps keep their labels true, and a run fits a gate with them."""

from unittest.mock import Mock

import numpy as np
import pytest
import torch

from retracker import Detector, load
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.requests import run_facts
from retracker.tracking.names import Names
from retracker.train import main
from retracker.training.parts.gaps import Episode, Gaps, moved
from retracker.training.weight_files import with_part

GAPS = dict(
    scenes=6, absent_share=0.2, in_place_share=0.3, covered_share=0.5, max_shift=0.4, turn_deg=20, zoom=0.1
)


def white_dots():
    """Six frames in which three points rest on white squares."""
    xy = torch.tensor([[12.5, 20.5], [40.5, 30.5], [60.5, 10.5]])
    video = torch.zeros(6, 3, 48, 72, dtype=torch.uint8)
    for x, y in xy.long():
        video[..., y - 3 : y + 4, x - 3 : x + 4] = 255
    visible = torch.ones(6, 3, dtype=torch.bool)
    return Episode(video=video, tracks=xy.expand(6, 3, 2), visible=visible, hidden=~visible)


def test_a_point_that_is_moved_out_of_the_frame_is_hidden():
    clip = white_dots()
    scene = moved(clip, clip.video * 0, np.array([[1.0, 0, 20], [0, 1, -4]]))
    assert scene.tracks[0].tolist() == [[32.5, 16.5], [60.5, 26.5], [80.5, 6.5]]
    assert scene.visible[0].tolist() == [True, True, False] and torch.equal(scene.hidden, ~scene.visible)


@pytest.mark.parametrize("seed", range(8))
def test_every_point_that_is_called_visible_lies_on_its_square(seed):
    clip = white_dots()
    black = clip.map(lambda x: x * 0 if x.dtype == torch.uint8 else x)
    episode = Gaps(twin_share=seed % 2, **GAPS).episode(clip, black, np.random.default_rng(seed))
    times, points = episode.visible.nonzero().unbind(1)
    x, y = episode.tracks[times, points].long().unbind(1)
    assert (episode.video[times, 0, y, x] > 0).all()  # a square may blend with the frame's border
    assert episode.visible[:2].all() and episode.hidden[2].all() and len(episode.video) == 15


@pytest.mark.parametrize(("least_attempts", "has_gate"), [(10, True), (10**6, False)])
def test_a_run_fits_a_gate_if_enough_points_were_lost(tmp_path, least_attempts, has_gate):
    words = ["+experiment=parts", "ckpt=tiny-v4", "part=[gate]", "~selection", "part_limit=2"]
    small = ["part.gate.gaps.scenes=2", "part.gate.unbroken_frames=2", "data.train.synthetic.size=96"]
    enough = f"part.gate.least_attempts={least_attempts}"
    assert main([*words, *small, enough, f"paths.output_dir={tmp_path}"]) == 0
    assert (load(tmp_path / "tracker.safetensors").gate is not None) == has_gate


def test_a_gate_does_not_outdate_the_results_of_a_detector(tmp_path):
    (file := tmp_path / "detector.safetensors").write_bytes(b"weights")
    detector = Mock(spec=Detector, keyframes=torch.zeros(0, 4))
    tiny = load("tiny")
    earlier = with_part(tiny, "gate", None)
    earlier.config = {key: value for key, value in tiny.config.items() if key != "gate"}
    runs = [
        run_facts(TrackOptions(queries=file), net, [], detector, Names()).digest() for net in (earlier, tiny)
    ]
    assert runs[0] == runs[1] == "42b506d44338cd89f25d36df"  # as release 0.8.0 has stored it
