"""A trained net is given a separate finest level, which may see a larger image."""

import runpy
from pathlib import Path

import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load
from retracker.inference.frames import zoomed_size

main = runpy.run_path(str(Path(__file__).parents[2] / "tools/distil_backbone.py"))["main"]
PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)


def test_new_layers_approach_the_old_ones_and_the_rest_stays(tmp_path):
    out, teacher, distances = str(tmp_path / "out.safetensors"), load("tiny-v1"), []
    assert main(["tiny", out]) == main(["tiny-v1", out + ".ckpt"]) == 2
    for steps in ("1", "8"):
        assert main(["tiny-v1", out, "--steps", steps]) == 0
        new, old = (net.encode(PHOTO[None, :, ::8, ::8]).levels for net in (load(out), teacher))
        assert torch.equal(new[0].map, old[0].map)
        distances.append((new[2].map - old[2].map).norm())
    assert distances[1] < distances[0]


@pytest.mark.parametrize(
    ("side", "options", "cells"),
    [(48, {}, 32), (80, {}, 40), (256, {}, 48), (256, {"max_size": 80}, 40), (256, {"subpixel": False}, 32)],
)
def test_the_finest_level_covers_the_frame_with_the_detail_that_it_has(side, options, cells):
    tracker = OnlineTracker(load("tiny"), image_size=64, **options)
    fine = tracker.encode(PHOTO[:, :side, :side]).features.levels[-1]
    assert fine.map.shape[-2:] == (cells, cells)
    assert (fine.stride, fine.offset) == pytest.approx((64 / cells, 32 / cells))


def test_a_strip_whose_axes_are_scaled_unequally_keeps_the_working_size():
    assert zoomed_size((67, 2217), (90, 3000), 1.5) == ((67, 2217), 1.0)
