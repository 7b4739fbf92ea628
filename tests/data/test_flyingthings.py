"""FlyingThings: names, starts, sides and float16, and where a track that is chained from flow ends."""

from functools import partial

import numpy as np
import pytest
from layouts import open_config
from layouts.flyingthings import always_visible, write_flow, write_pfm, write_trajectories
from layouts.truth import rendered

from retracker.data.datasets.flyingthings import chain_flow
from retracker.data.recordings import NoUsablePoints

TRAJECTORY = "trajs_ad/TRAIN/A/0000/left/trajs_at_0.npz"
FUTURE = "optical_flow/TRAIN/A/0000/into_future/left/OpticalFlowIntoFuture_0009_L.pfm"
OBJECTS = "object_index/TRAIN/A/0000/left/0008.pfm"
TRUTH = rendered(11, num_frames=10, height=32, width=48)  # FlyingThings3D's sequences all have ten frames
trajectories, chained = partial(open_config, "flyingthings"), partial(open_config, "flyingthings_flow")


def test_each_start_is_a_recording_of_pixel_centres(tmp_path):
    write_trajectories(tmp_path, [TRUTH])
    later = always_visible(TRUTH).tracks.numpy()[2:10] - 0.5
    np.savez((tmp_path / TRAJECTORY).with_name("trajs_at_2.npz"), trajs=later.astype(np.float16))
    np.savez(tmp_path / TRAJECTORY, trajs=np.tile(np.float16([[[3, 5]]]), (8, 1, 1)))
    clips = trajectories(tmp_path)
    assert [clip.name for clip in clips] == [f"flyingthings/TRAIN/A/0000/left/{start}" for start in (0, 2)]
    assert clips.scene(0) == clips.scene(1) == "TRAIN/A/0000"
    assert clips[0].tracks.unique(dim=0).tolist() == [[[3.5, 5.5]]]
    assert (clips[1].video == TRUTH.video[2:]).all()
    assert (clips[1].tracks - always_visible(TRUTH).tracks[2:]).abs().max() < 1 / 32
    (tmp_path / "frames_cleanpass_webp/TRAIN/A/0000/left/0015.webp").unlink()
    with pytest.raises(ValueError, match="expected 8 frames from the one of index 2 on, got 7"):
        clips[1]


@pytest.mark.parametrize(
    ("arrays", "error", "words"),
    [
        ({"trajs": None}, NoUsablePoints, r"trajs_at_0\.npz: holds no trajectory"),  # upstream found too few
        ({"trajs": np.zeros((7, 3, 2))}, ValueError, r"trajs_at_0\.npz: expected trajs of shape \(8, N, 2\)"),
        ({"other": np.zeros(3)}, ValueError, r"trajs_at_0\.npz: expected trajs of shape \(8, N, 2\)"),
    ],
)
def test_trajectories_that_do_not_fit_are_named(tmp_path, arrays, error, words):
    write_trajectories(tmp_path, [TRUTH])
    np.savez(tmp_path / TRAJECTORY, **arrays)
    with pytest.raises(error, match=words):
        trajectories(tmp_path)[0]


def test_frames_may_lie_in_the_folder_of_the_original_and_each_camera_has_its_letter(tmp_path):
    write_flow(tmp_path, [TRUTH])
    (tmp_path / "frames_cleanpass_webp").rename(tmp_path / "frames_cleanpass")
    (tmp_path / "frames_cleanpass/TRAIN/A/0000/left/.DS_Store").write_bytes(b"0")
    few, many = chained(tmp_path, every=20)[0], chained(tmp_path)[0]
    assert few.queries.frame.unique().tolist() == [0] and len(few.video) == 10
    assert len(many.queries.frame.unique()) > 1 and many.tracks.shape[1] == 4 * few.tracks.shape[1]
    for folder in [*tmp_path.rglob("left")]:
        folder.rename(folder.with_name("right"))
    for path in tmp_path.rglob("*_L.pfm"):
        path.rename(path.with_name(path.name.replace("_L", "_R")))
    clips = chained(tmp_path, sides=["right"])
    assert clips[0].name == "flyingthings_flow/TRAIN/A/0000/right" and clips.scene(0) == "TRAIN/A/0000"
    for make, words in (
        (lambda: chained(tmp_path, split="TEST"), "frames_cleanpass/TEST"),
        (lambda: trajectories(tmp_path), "trajs_ad/TRAIN"),
        (lambda: chained(tmp_path, every=0), "spacing and every must be at least 1"),
    ):
        with pytest.raises(ValueError, match=words):
            make()


@pytest.mark.parametrize(
    ("path", "shape", "words"),
    [
        (FUTURE, (31, 48, 3), r"IntoFuture_0009_L\.pfm: expected \(32, 48\) \(height, width\)"),
        (FUTURE, (32, 48), r"IntoFuture_0009_L\.pfm: expected flow"),
        (OBJECTS, (32, 48, 3), r"0008\.pfm: expected object indices"),
    ],
)
def test_flow_that_does_not_fit_is_named(tmp_path, path, shape, words):
    write_flow(tmp_path, [TRUTH])
    write_pfm(tmp_path / path, np.zeros(shape, np.float32))
    with pytest.raises(ValueError, match=words):
        chained(tmp_path)[0]


@pytest.mark.parametrize(
    ("changes", "x", "labelled", "located"),
    [
        # Covered by another object that stands still; by a part of its own, as the way back tells.
        ([("objects", np.s_[1, :, 50:], 7), ("backward", np.s_[0, :, 50:], 0)], 60.0, True, True),
        ([("backward", np.s_[0, :, 50:], 5)], 60.0, True, True),
        ([("objects", np.s_[1, 30, 95], 7)], 94.5, True, True),  # it leaves the frame
        # A way back that is neither near nor far; at the rim of another object; between two of them.
        ([("backward", np.s_[0, :, :, 0], -1.3)], 60.0, False, True),
        ([("objects", np.s_[1, :, 62:], 7)], 60.0, False, True),
        ([("objects", np.s_[:, :, 60:], 1)], 60.2, False, False),
        *(([("forward", np.s_[0, 30, 60, 0], flaw)], 60.2, False, False) for flaw in (np.nan, np.inf, 5e3)),
    ],
)
@pytest.mark.filterwarnings("error")
def test_a_chain_ends_where_a_point_is_hidden_or_unsure(changes, x, labelled, located):
    """A picture moves by 2 px a frame; after the first frame that does not show the point all is unknown."""
    forward = np.tile(np.float32([2, 0]), (3, 64, 96, 1))
    arrays = {"forward": forward, "backward": -forward, "objects": np.zeros((4, 64, 96), np.int32)}
    for name, where, value in changes:
        arrays[name][where] = value
    tracks, masks = chain_flow(*arrays.values(), np.float32([[x, 30], [50, 10]]), np.array([0, 3]))
    assert masks[:, :, 0].tolist() == [[True, second, False, False] for second in (False, labelled, located)]
    assert tracks[1, 0].tolist() == ([np.float32(x) + 2, 30] if located else [0, 0])
    assert masks[0, :, 1].all() or changes[0][0] != "forward"  # the other one, before its own frame
