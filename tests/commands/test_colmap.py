"""``--save colmap``: what COLMAP makes of the folder, and what becomes of it in later runs."""

import csv
import shutil
import signal
import sqlite3
import sys
from contextlib import closing
from dataclasses import replace
from fractions import Fraction
from itertools import pairwise
from pathlib import Path

import av
import numpy as np
import pytest
import torch
from PIL import Image
from rigid_scene import SIZE, moving_points, room

import retracker
from retracker.data.synthetic.scene import render_frames
from retracker.media.camera import open_camera
from retracker.media.image import write_image
from retracker.media.sparse_tracks import SparseTracks, without_points
from retracker.media.video_writer import write_video
from retracker.results.colmap import import_pycolmap
from retracker.results.views import choose_keyframes
from retracker.study.batch import one_video
from retracker.tracking.live import FrameGrabber

FOLDER = Path("out/walk_tracks_colmap")
NUM_FRAMES = 12
# Each frame has a grey level of its own.
FRAMES = (20 * torch.arange(NUM_FRAMES, dtype=torch.uint8))[:, None, None, None].expand(-1, 3, *SIZE)
WALK = moving_points(NUM_FRAMES)


@pytest.fixture
def pycolmap(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pytest.importorskip("pycolmap")
    return import_pycolmap()


@pytest.fixture
def track(run, pycolmap, monkeypatch):  # noqa: ARG001 -- it is needed
    """Run the command with given tracks, since the small net follows nothing."""

    def tracked(_args, _model, source, *_):
        frames = torch.tensor([source.window.number(t) for t in range(source.declared())])
        rows = {name: getattr(WALK, name)[frames] for name in ("tracks", "visible", "confidence")}
        return replace(WALK, **rows, frames=frames)

    monkeypatch.setattr("retracker.study.batch.one_video.run_tracker", tracked)
    write_video("walk.mp4", FRAMES, fps=8)
    return lambda options="", video="walk.mp4": run(f"track {video} --grid 2 --save npz,colmap {options}")


def keyframes_in(folder):
    """The numbers of the keyframes, once the table, the database and the images agree on them."""
    rows = list(csv.DictReader((folder / "keyframes.csv").read_text().splitlines()))
    names = [row["image"] for row in rows]
    assert sorted(path.name for path in (folder / "images").iterdir()) == names
    copy = shutil.copy(folder / "database.db", "copy.db")  # opening may change it
    with import_pycolmap().Database.open(copy) as database:
        assert sorted(image.name for image in database.read_all_images()) == names
        assert database.num_cameras() == 1
    for row in rows:
        with Image.open(folder / "images" / row["image"]) as image:
            assert round(np.mean(image) / 20) == int(row["frame"])
    return [int(row["frame"]) for row in rows]


def test_the_path_through_a_rendered_room_is_found_within_a_hundredth_of_its_length(pycolmap):
    scene = room()
    video = render_frames(scene)
    retracker.track(retracker.load("tiny"), video, retracker.Cover(150)).save("room_colmap", video=video)
    options = {"random_seed": 0, "num_threads": 1}
    [model] = pycolmap.incremental_mapping(
        "room_colmap/database.db", "room_colmap/images", ".", options
    ).values()

    images = sorted(model.images.values(), key=lambda image: image.name)
    assert model.num_reg_images() == len(list(Path("room_colmap/images").iterdir())) >= 5
    true_path = scene.camera.at(scene.time)[:, 3:6].numpy()
    truth = true_path[[int(image.name[6:12]) for image in images]]
    centres = np.array([image.projection_center() for image in images])
    errors = np.linalg.norm(pycolmap.estimate_sim3d(centres, truth) * centres - truth, axis=1)
    length = np.linalg.norm(np.diff(true_path, axis=0), axis=1).sum()
    assert errors.max() / length < 0.01


def test_colmaps_own_features_have_our_pixel_convention(pycolmap):
    y, x = torch.meshgrid(torch.arange(96) + 0.5, torch.arange(96) + 0.5, indexing="ij")
    blob = 255 * torch.exp(-((x - 40.5) ** 2 + (y - 50.5) ** 2) / 18)
    write_image("images/blob.png", blob.byte().expand(3, -1, -1))
    pycolmap.extract_features("sift.db", "images", extraction_options={"num_threads": 1})
    with pycolmap.Database.open("sift.db") as database:
        np.testing.assert_allclose(database.read_keypoints(1)[0, :2], [40.5, 50.5], atol=0.1)


@pytest.mark.parametrize(("degrees", "aspect"), [(0, 1), (90, 1), (0, 2)])
def test_the_keypoints_are_the_visible_positions_in_the_images(pycolmap, degrees, aspect):
    with av.open("walk.mp4", "w") as container:
        stream = container.add_stream("libx264", rate=8)
        stored = SIZE[::-1] if degrees else SIZE
        stream.codec_context.height, stream.codec_context.width = stored
        stream.set_display_rotation(degrees)
        stream.codec_context.sample_aspect_ratio = Fraction(aspect)
        black = av.VideoFrame.from_ndarray(np.zeros((*stored, 3), np.uint8))
        for frame in [*[black] * NUM_FRAMES, None]:
            container.mux(stream.encode(frame))
    result = moving_points(NUM_FRAMES)
    result.visible[0, ::5] = False
    result.save("walk.npz")
    retracker.read_tracks("walk.npz").save("walk_colmap", video="walk.mp4")

    with pycolmap.Database.open("walk_colmap/database.db") as database:
        [camera], keypoints = database.read_all_cameras(), database.read_keypoints(1)
    with Image.open("walk_colmap/images/frame_000000.jpg") as image:
        assert image.size == (camera.width, camera.height) == (aspect * SIZE[1], SIZE[0])
    np.testing.assert_array_equal(keypoints, result.tracks[0, result.visible[0]].numpy() * [aspect, 1])


@pytest.mark.usefixtures("pycolmap")
def test_the_database_lacks_the_table_that_colmap_3_cannot_open():
    WALK.save("walk_colmap", video=FRAMES)
    with closing(sqlite3.connect("walk_colmap/database.db")) as connection:
        names = {name for (name,) in connection.execute("SELECT name FROM sqlite_master")}
    assert "two_view_geometries" in names and "pose_priors" not in names


def sliding(num_frames, step_px, life=50, count=100):
    """Points that move to the right, of which the oldest make way for new ones in each frame."""
    t = torch.arange(num_frames).repeat_interleave(count)
    point = t * count // life + torch.arange(count).repeat(num_frames)
    xy = torch.stack([(t - point * life // count + life) * step_px, point % 97], dim=1).float()
    ones = torch.ones(len(t))
    return SparseTracks(
        t=t, point=point, xy=xy, visible=ones > 0, confidence=ones, video=without_points(num_frames)
    )


@pytest.mark.parametrize(
    ("step_px", "expected"),
    [
        (5, [*range(0, 40, 4), 39]),
        (0, [0, 15, 30, 39]),
    ],  # 20 pixels are enough motion; 70 points, enough shared
)
def test_a_keyframe_follows_motion_or_comes_before_a_loss_of_points(step_px, expected):
    assert [view.t for view in choose_keyframes(sliding(40, step_px), (100, 1000))] == expected


def with_gripper(scene, count, closes_at=None):
    """Add points that tremble in their places, and are 5 pixels further right once the gripper has closed."""
    generator = torch.Generator().manual_seed(0)
    places = 10 + 40 * torch.rand(count, 2, generator=generator)
    gripper = places + 0.05 * torch.randn(len(scene), count, 2, generator=generator)
    if closes_at is not None:
        gripper[closes_at:, :, 0] += 5
    tracks = torch.cat([scene, gripper], dim=1)
    ones = torch.ones(tracks.shape[:2])
    return replace(WALK, tracks=tracks, visible=ones > 0, confidence=ones)


@pytest.mark.parametrize(
    ("count", "closes_at", "rest"), [(100, None, 0), (600, None, 0), (200, 8, 0), (200, None, 30)]
)
def test_a_gripper_in_view_changes_no_keyframe(count, closes_at, rest):
    scene = WALK.tracks[[0] * rest + [*range(NUM_FRAMES)]]
    with pytest.warns(UserWarning, match=f"{count} points that stay in place"):
        keyframes = choose_keyframes(with_gripper(scene, count, closes_at), SIZE)
    expected = choose_keyframes(with_gripper(scene, 0), SIZE)
    assert [(view.t, view.points.tolist()) for view in keyframes] == [
        (view.t, view.points.tolist()) for view in expected
    ]


def test_a_few_points_that_stay_in_place_are_kept_since_they_may_be_the_horizon():
    result = with_gripper(WALK.tracks, 20)
    assert all(view.points[-1] == result.tracks.shape[1] - 1 for view in choose_keyframes(result, SIZE))


def test_the_pairs_grow_no_faster_than_the_video(pycolmap, monkeypatch):
    """These points also move exactly in parallel, on which one of pycolmap's solvers crashes."""
    monkeypatch.setattr(SparseTracks, "in_columns", None)
    video = torch.zeros(1, 3, 100, 300, dtype=torch.uint8).expand(120, -1, -1, -1)
    retracker.SparseResult(**vars(sliding(120, 6, life=40, count=40))).save("long_colmap", video=video)
    with pycolmap.Database.open("long_colmap/database.db") as database:
        assert database.num_images() == 120
        assert database.num_matched_image_pairs() == sum(120 - step for step in (1, 2, 4, 8, 16))


@pytest.mark.usefixtures("pycolmap")
@pytest.mark.parametrize(
    ("result", "cause"),
    [
        (moving_points(NUM_FRAMES, num_points=14), "at least 15 visible points"),
        (moving_points(2), "at least 3 keyframes"),
        (replace(WALK, tracks=WALK.tracks[[0] * NUM_FRAMES]), "move only enough for 2"),
        (retracker.SparseResult(**vars(sliding(NUM_FRAMES, 0, life=1))), "no two keyframes"),
    ],
)
def test_too_little_for_a_reconstruction_is_refused_and_leaves_the_earlier_folder(result, cause):
    WALK.save("walk_colmap", video=FRAMES)
    with pytest.raises(ValueError, match=cause):
        result.save("walk_colmap", video=FRAMES)
    assert keyframes_in(Path("walk_colmap"))[-1] == NUM_FRAMES - 1
    assert not list(Path().glob(".*"))


@pytest.mark.usefixtures("pycolmap")
def test_saving_again_replaces_all_images_but_no_reconstruction():
    WALK.save("walk_colmap", video=FRAMES)
    moving_points(6).save("walk_colmap", video=FRAMES)
    assert keyframes_in(Path("walk_colmap"))[-1] == 5
    Path("walk_colmap/points3D.bin").write_text("mine")
    with pytest.raises(ValueError, match=r"would delete .*points3D\.bin"):
        WALK.save("walk_colmap", video=FRAMES)
    assert keyframes_in(Path("walk_colmap"))[-1] == 5


def test_a_folder_of_frames_keeps_its_numbers_with_a_start_and_a_stride(track):
    for t, frame in enumerate(FRAMES):
        write_image(f"walk/{t}.png", frame)
    assert track("--start 3 --stride 2", video="walk") == 0
    numbers = keyframes_in(FOLDER)
    assert (numbers[0], numbers[-1]) == (3, 11) and all((b - a) % 2 == 0 for a, b in pairwise(numbers))


def test_a_cameras_keyframes_come_from_its_recording(track, monkeypatch):
    def tracked(_args, _model, source, *_):
        return moving_points(len(list(source.timed())))

    monkeypatch.setattr("retracker.study.batch.one_video.run_tracker", tracked)
    monkeypatch.setattr("retracker.study.batch.live_source.open_camera", lambda _: open_camera("walk.mp4"))
    monkeypatch.setattr(
        FrameGrabber, "latest", lambda _: ((frame, t / 8, 0) for t, frame in enumerate(FRAMES))
    )
    assert track(video="0") == 0
    assert keyframes_in(Path("out/camera0_tracks_colmap"))[-1] == NUM_FRAMES - 1


def test_a_folder_is_replaced_or_moved_aside_as_a_whole(track, capsys):
    assert track("--start 3") == track() == 0
    assert keyframes_in(FOLDER)[0] == 0 and not list(Path("out").glob("*earlier*"))
    assert track() == 0 and "skipped walk.mp4" in capsys.readouterr().out
    assert track("--end 8") == 0
    assert keyframes_in(FOLDER)[-1] == 7
    assert keyframes_in(Path("out/walk_earlier1_tracks_colmap"))[-1] == NUM_FRAMES - 1


def test_a_stopped_run_leaves_the_folder_to_the_run_that_finishes(track, monkeypatch):
    tracked = one_video.run_tracker
    with monkeypatch.context() as stopping:
        stopping.setattr(
            one_video, "run_tracker", lambda *given: signal.raise_signal(signal.SIGINT) or tracked(*given)
        )
        assert track() == 130 and not FOLDER.exists()
    assert track() == 0 and keyframes_in(FOLDER)[-1] == NUM_FRAMES - 1


def test_a_reconstruction_outlives_other_runs_and_follows_its_video(track):
    assert track("--start 3") == 0
    (FOLDER / "sparse").mkdir()
    (FOLDER / "sparse/points3D.bin").write_text("mine")
    Path("walk.mp4").rename("stroll.mp4")
    assert track("--start 3", "stroll.mp4") == track("", "stroll.mp4") == 0

    renamed = Path("out/stroll_tracks_colmap")
    assert (renamed / "sparse/points3D.bin").read_text() == "mine" and keyframes_in(renamed)[0] == 3
    [other] = set(Path("out").glob("*_colmap")) - {renamed}
    assert keyframes_in(other)[0] == 0


def test_a_missing_package_is_named_before_tracking(run, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "pycolmap", None)
    assert run("track clip.mp4 --save colmap") != 0
    assert "needs the package pycolmap" in capsys.readouterr().err and not Path("out").exists()
