"""Patches that overlap the border of the frame."""

from contextlib import nullcontext

import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load, track
from retracker.cpu.accelerate import tracking_kernels
from retracker.stages.patches.alignment import PatchAlignment, align_patches, extract_patches, grey, patch_ncc
from retracker.stages.patches.settings import PatchConfig
from retracker.stages.patches.state import PatchState, PatchTracks
from retracker.stages.patches.step import renew

PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
GREY = grey(PHOTO)
AT_BORDER = torch.tensor([[4.5, y + 0.5] for y in range(20, 380, 20)])
UPRIGHT = torch.eye(2).repeat(len(AT_BORDER), 1, 1)


@pytest.mark.parametrize("backend", [nullcontext, tracking_kernels])
def test_a_cropped_patch_fits_the_image_that_goes_on_beyond_the_border(backend):
    with backend():
        patches = extract_patches(GREY[:, 160:], AT_BORDER, crop=True)
        ncc = patch_ncc(patches, GREY, AT_BORDER + torch.tensor([160, 0]), UPRIGHT)
    assert ncc.tolist() == pytest.approx([1] * len(AT_BORDER), abs=1e-4)


@pytest.mark.parametrize("backend", [nullcontext, tracking_kernels])
def test_a_patch_that_is_cropped_to_nothing_fits_nowhere(backend):
    with backend():
        patches = extract_patches(GREY, AT_BORDER - torch.tensor([50, 0]), crop=True)
        assert not patch_ncc(patches, GREY, AT_BORDER, UPRIGHT).any()


@pytest.mark.parametrize("backend", [nullcontext, tracking_kernels])
def test_a_cropped_patch_is_aligned_to_its_true_place(backend):
    truth = AT_BORDER + torch.tensor([160, 0])
    zeros = torch.zeros(len(truth))
    start = PatchAlignment(xy=truth + 0.7, affine=UPRIGHT, accepted=zeros.bool(), ncc=zeros)
    with backend():
        aligned = align_patches(extract_patches(GREY[:, 160:], AT_BORDER, crop=True), GREY, start)
    assert (aligned.xy - truth).norm(dim=-1).median() < 0.02


def test_points_that_a_pan_takes_inwards_stay_precise():
    video = torch.stack([PHOTO[:, :384, left : left + 320] for left in range(160, 135, -4)])
    result = track(load("tiny"), video, torch.nn.functional.pad(AT_BORDER, (1, 0)))
    error = result.tracks[-1] - AT_BORDER - torch.tensor([24, 0])
    assert error.norm(dim=-1).median() < 0.12  # uncropped: 0.29


@pytest.mark.parametrize(
    ("x", "y", "is_renewed"),
    [(5, 99, False), (12, 12, True), (500, 288, True), (507, 99, False), (99, 295, False)],
)
def test_a_shrunk_patch_is_renewed_only_clear_of_the_border(x, y, is_renewed):
    xy = torch.tensor([[x, y]]) / 2
    state = PatchState(levels=(extract_patches(GREY, AT_BORDER[:1]),), tracks=PatchTracks.resting(xy))
    shrunk = PatchAlignment(xy=xy, affine=UPRIGHT[:1] / 2, accepted=torch.tensor([True]), ncc=torch.ones(1))
    after = renew(
        state, [(GREY[:300], torch.full((2,), 2.0))], shrunk, PatchConfig(follow=True, crop_at_border=True)
    )
    assert torch.equal(after.levels[0].values, state.levels[0].values) != is_renewed


def test_a_snapshot_of_version_10_goes_on_as_it_would_have():
    net = load("tiny-v4")
    tracker = OnlineTracker(net)
    tracker.add_queries(AT_BORDER)
    tracker.step(PHOTO[:, :384, 160:480])
    older = tracker.snapshot() | {"version": 10}
    del older["config"]["patches"]["crop_at_border"], older["config"]["spots"]["held_ncc"]
    restored = OnlineTracker(net)
    restored.restore(older)
    frame = PHOTO[:, :384, 156:476]
    assert torch.equal(restored.step(frame).tracks, tracker.step(frame).tracks)
