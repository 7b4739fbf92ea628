"""For any tree, all commands and all training see the same videos, frames and pixels."""

import shutil
from pathlib import Path

import numpy as np
import pytest
import tifffile
import torch
from camera_files import write_dicom, write_series
from hypothesis import example, given, settings
from hypothesis import strategies as st
from PIL import Image

from retracker.commands.data import report_rows
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.datasets.videos import UnlabelledVideos
from retracker.data.inspection import Inspection
from retracker.data.storage import Storage
from retracker.data.stored_videos import find_pictures, read_picture, read_video_frame
from retracker.demo.folders import _playable
from retracker.labelling.labeller import folder_name
from retracker.labelling.workspace import films_in
from retracker.media.listing import find_videos, videos_below
from retracker.media.sources import WHOLE, open_frames
from retracker.media.video_writer import DRAWN, write_video
from retracker.study.project.sources import contents_of
from retracker.study.results.inputs import recordings_below, videos_named

NUM_FRAMES = 4
COUNTED = [f"{t + 8}.png" for t in range(NUM_FRAMES)]
TIMED = [f"{1700000000 + t / 20}.png" for t in range(NUM_FRAMES)]


def frames_of(seed):
    return np.random.default_rng(seed).integers(256, size=(NUM_FRAMES, 16, 32), dtype=np.uint8)


def write_folder(path, frames, names=COUNTED, **options):
    path.mkdir(parents=True)
    for name, frame in zip(names, frames, strict=True):
        Image.fromarray(frame).save(path / name, **options)


def write_film(path, frames, **options):
    write_video(path, torch.from_numpy(frames)[:, None].expand(-1, 3, -1, -1), 25, **options)


def write_labels(path):
    np.savez(path, tracks=np.full((NUM_FRAMES, 1, 2), 5.0), visible=np.ones((NUM_FRAMES, 1), bool))


def write_turned(path, frames):
    exif = Image.Exif()
    exif[274] = 6
    write_folder(path, frames, [f"f{t}.JPG" for t in range(NUM_FRAMES)], exif=exif)


KINDS = {  # the ending of each, and its writer
    "film": (".mp4", write_film),
    "film without an index": (".MKV", write_film),
    "frames": ("", write_folder),
    "timed frames": ("", lambda path, frames: write_folder(path, frames, TIMED)),
    "deep frames": ("", lambda path, frames: write_folder(path, 4 * frames.astype(np.uint16))),
    "turned frames": ("", write_turned),
    "stack": (".tif", lambda path, frames: tifffile.imwrite(path, frames, photometric="minisblack")),
    "loop": (".dcm", lambda path, frames: write_dicom(path, frames, "MONOCHROME2")),
    "bare loop": ("", lambda path, frames: write_dicom(path, frames, "MONOCHROME2")),
    "series": ("", lambda path, frames: write_series(path, frames, InstanceNumber=[4, 3, 2, 1])),
}
PLACES = st.lists(st.sampled_from(["a", "day 10", "observation.images.top", "b.mp4"]), max_size=2)
TREES = st.lists(st.tuples(PLACES, st.sampled_from(list(KINDS))), min_size=1, max_size=4)


def write_tree(root, tree):
    """Returns the videos by their names. Each has labels, and some things beside it that are no videos."""
    videos = {}
    for number, (folders, kind) in enumerate(tree):
        ending, write = KINDS[kind]
        stem = root.joinpath(*folders, f"v{number}")
        stem.parent.mkdir(parents=True, exist_ok=True)
        videos[stem.relative_to(root).as_posix()] = stem.with_suffix(ending)
        write(stem.with_suffix(ending), frames_of(number))
        write_labels(stem.with_suffix(".npz"))
        for name in ("README", "cover.png", "._v.mp4", "v_visualized.mp4"):
            stem.with_name(name).write_text("no video")
    return videos


@settings(max_examples=10, deadline=None, derandomize=True, database=None)
@given(tree=TREES)
@example(tree=[([], kind) for kind in KINDS])
def test_all_see_the_same_videos_frames_and_pixels(tmp_path_factory, tree):
    root = tmp_path_factory.mktemp("tree")
    videos = write_tree(root, tree)
    url = f"zip://::{shutil.make_archive(root, 'zip', root)}"
    tracked = videos_named([str(root)])
    listings = {
        "track": [Path(video.where) for video in tracked],
        "measure": recordings_below(root),
        "the app": contents_of(root).videos,
        "self-train": films_in([str(root)], "1/1", root / "labels"),
        "distil": UnlabelledVideos(str(root), 2, [1], 0, 16, 1).paths,
        "a URL": [root / path for path in find_videos(Storage(url, None))],
    }
    assert listings == dict.fromkeys(listings, listings["track"])
    assert sorted(listings["track"]) == sorted(videos.values())

    seen = {Path(video.where): torch.stack(list(video.open(WHOLE, None))) for video in tracked}
    for place in (str(root), url):
        trained = {sample.name.removeprefix("tracks_folder/"): sample.video for sample in TracksFolder(place)}
        assert trained.keys() == videos.keys()
        assert all(torch.equal(trained[name], seen[video]) for name, video in videos.items())

    storage = Storage(str(root), None)
    is_image = find_pictures(storage)
    for video, frames in seen.items():
        if images := open_frames(video).images:
            assert all(is_image[image.relative_to(root).as_posix()] for image in images)
            texture = read_picture(storage, images[-1].relative_to(root).as_posix())
        else:
            assert not is_image[path := video.relative_to(root).as_posix()]
            texture = read_video_frame(storage, path, NUM_FRAMES - 1)
        assert np.array_equal(texture, frames[-1].permute(1, 2, 0))


def touch(root, names):
    for name in names.split():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()


@pytest.mark.parametrize(
    ("files", "videos"),
    [
        ("b10.mp4 b9.mp4 a/c.avi", "b9.mp4 b10.mp4 a/c.avi"),
        ("a.mp4 a/1.png a/2.png b/1.png b/2.png c.mp4 c/d.mp4", "a.mp4 c.mp4 b c/d.mp4"),
        ("e1.mp4 e1.jpg e2.mp4 e2.jpg", "e1.mp4 e2.mp4"),
        ("plots/loss.png plots/map.png one/1.png rgb/a.png rgb/b.png", "rgb"),
        ("e/cam.mp4 cam_tracks.mp4 cam_tracks.npz own_tracks.mp4", "own_tracks.mp4 e/cam.mp4"),
        ("c_tracks_colmap/images/1.jpg c_tracks_colmap/images/2.jpg", ""),
        ("labeled-data/c/img1.png labeled-data/c/img7.png .cache/a.mp4", ""),
        ("out/settings.json out/films/a.json out/train/a/000000.mp4", ""),
        ("s/labels.retracker s/uploads/a.mp4 t/uploads/a.mp4", "t/uploads/a.mp4"),
    ],
)
def test_names_alone_say_what_is_a_video(tmp_path, files, videos):
    touch(tmp_path, files)  # nothing in them could be decoded
    assert videos_below(tmp_path) == [tmp_path / name for name in videos.split()]


def test_a_drawn_video_is_known_under_any_name(tmp_path):
    write_film(tmp_path / "talk.mp4", frames_of(0), comment=DRAWN)
    assert videos_below(tmp_path) == []


@pytest.mark.parametrize(
    ("files", "videos", "remark"),
    [
        ("1.png 2.png a.mp4", ["a.mp4"], "left out 2 single images that lie beside videos"),
        ("1.png 2.png a/x.mp4 b/x.mp4", ["a/x.mp4", "b/x.mp4"], "left out 2 single images that lie above"),
        ("1.png 2.png masks/1.png masks/2.png", [""], "left out the videos in its subfolders.*masks"),
    ],
)
def test_what_may_be_a_video_and_is_left_out_is_named(tmp_path, files, videos, remark):
    touch(tmp_path, files)
    with pytest.warns(UserWarning, match=remark):
        assert [video.where for video in videos_named([str(tmp_path)])] == [str(tmp_path / v) for v in videos]


def test_a_pattern_names_folders_of_frames_and_stills_need_no_numbers(tmp_path):
    touch(tmp_path, "cat.png dog.txt boat/1.jpg boat/2.jpg kite/1.jpg kite/2.jpg")
    assert [Path(video.where).name for video in videos_named([f"{tmp_path}/????"])] == ["boat", "kite"]
    assert [video.where for video in videos_named([str(tmp_path)], stills=True)] == [str(tmp_path)]


def test_the_app_names_the_videos_that_it_cannot_play(tmp_path):
    touch(tmp_path, "a.mp4 rgb/1.png rgb/2.png")
    videos, [remark] = _playable(tmp_path, contents_of(tmp_path))
    assert videos == [tmp_path / "a.mp4"] and "(rgb)" in remark


def test_a_damaged_file_stays_among_its_neighbours(tmp_path):
    write_folder(tmp_path / "frames", frames_of(0), [f"{t}.tif" for t in range(NUM_FRAMES)])
    KINDS["stack"][1](tmp_path / "b.tif", frames_of(0))
    touch(tmp_path, "a.tif frames/0.tif")
    (tmp_path / "frames/0.tif").write_bytes(b"II*\0")
    assert [video.name for video in videos_below(tmp_path)] == ["a.tif", "b.tif", "frames"]


def test_labels_without_a_video_are_named(tmp_path):
    write_tree(tmp_path, [([], "frames")])
    for name in ("lost.npz", "v0/depth.npz"):
        write_labels(tmp_path / name)
    with pytest.warns(UserWarning, match=r"left out labels without a video of their name \(lost\.npz\)"):
        report = Inspection(TracksFolder(str(tmp_path))).report()
    _, verdict = next(report_rows({"dataset": "tracks_folder", "root": None} | report))
    assert verdict == "no video was found for 1 file of labels"


@pytest.mark.parametrize("kind", ["frames", "series", "stack"])
def test_only_episodes_that_are_alike_throughout_are_copies(tmp_path, kind):
    ending, write = KINDS[kind]
    still = np.zeros((NUM_FRAMES, 256, 320), np.uint8)
    moving = still.copy()
    moving[1:-1] = 9
    for name, frames in {"a": still, "b": moving}.items():
        (tmp_path / name).mkdir()
        write(tmp_path / name / f"rgb{ending}", frames)
    shutil.copytree(tmp_path / "a", tmp_path / "copy")
    touch(tmp_path, "labels/train/rgb/000000.mp4")
    videos = films_in([str(tmp_path)], "1/1", tmp_path / "labels")
    assert len(videos) == len(set(map(folder_name, videos))) == 2
