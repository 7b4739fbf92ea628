"""A container's crop is applied, and what was stored without it still lies right on its video."""

import av
import numpy as np
import pytest
import torch
from camera_files import write_cropped

import retracker
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.cropping import Uncropped, crop_of
from retracker.media.extracted_frames import write_labelled_frames
from retracker.media.labels.records import Label
from retracker.media.video import probe, read_frames, read_video
from retracker.results.tracked_frames import source_of
from retracker.study.setup.placer import Placer

WHOLE, SHOWN = (48, 64), (32, 52)  # the picture begins at (10, 4)


@pytest.fixture
def video(folder):
    return write_cropped(folder / "phone.mp4")


@pytest.fixture
def earlier(video):
    """A result as release 0.8 wrote it. Its second point is outside the crop."""
    queries = torch.tensor([[0, 30.5, 20.5], [0, 3.5, 45.5]], dtype=torch.float64)
    ones = torch.ones(6, 2)
    tracks = queries[:, 1:].float().expand(6, 2, 2)
    result = retracker.TrackResult(
        tracks=tracks,
        visible=ones > 0,
        confidence=ones,
        size=WHOLE,
        fps=25.0,
        queries=queries,
        names=("a", "b"),
    )
    result.save(video.with_name("earlier.npz"), video=video)
    return result


@pytest.mark.parametrize("is_mirrored", [False, True])
@pytest.mark.parametrize("rotation", [0, 90, 180, 270])
def test_frames_are_cropped_as_they_are_stored_and_then_turned(tmp_path, rotation, is_mirrored):
    path = write_cropped(tmp_path / "a.mp4", rotation=rotation, is_mirrored=is_mirrored)
    with av.open(path) as file:
        stored = np.stack([frame.to_ndarray(format="rgb24") for frame in file.decode(video=0)])
    turned = np.rot90(stored[:, 4:36, 10:62], rotation // 90, axes=(1, 2))
    frames, info = read_video(path)[0], probe(path)
    assert np.array_equal(frames.permute(0, 2, 3, 1), turned[:, :, ::-1] if is_mirrored else turned)
    assert (info.height, info.width) == frames.shape[2:] == crop_of(path).size
    assert read_frames(path, [4]).equal(frames[[4]])


def test_matroska_states_a_crop_too(video):
    with av.open(video) as old, av.open(video.with_suffix(".mkv"), "w") as new:
        stream = new.add_stream_from_template(old.streams.video[0])
        for packet in old.demux(video=0):
            if packet.size:
                packet.stream = stream
                new.mux(packet)
    assert read_video(video.with_suffix(".mkv"))[0].equal(read_video(video)[0])


def test_an_earlier_result_is_drawn_and_tracked_again_on_the_whole_frames(run, video, earlier):
    assert source_of(earlier, video).read([2])[0, :, 4:36, 10:62].equal(read_frames(video, [2])[0])
    assert run("visualize phone.mp4 earlier.npz --out drawn.mp4") == 0
    assert probe("drawn.mp4").height / probe("drawn.mp4").width == 48 / 64
    assert run("track phone.mp4 --queries earlier.npz --save npz,mp4") == 0
    again = retracker.read_tracks("out/phone_tracks.npz")
    assert again.size == WHOLE and again.queries.equal(earlier.queries)
    assert run("track phone.mp4 --grid 2 --save npz,mp4 --out new") == 0
    assert retracker.read_tracks("new/phone_tracks.npz").size == SHOWN


def test_labels_of_whole_frames_are_moved_into_the_crop(video):
    images = video.parent / "labeled-data" / "phone"
    write_labelled_frames(images, Uncropped(video), 6, [Label("nose", 2, 30.5, 20.5)], [(None, "nose")])
    labels = retracker.read_labels(next(images.glob("*.csv")), video)
    assert labels.queries.tolist() == [[2, 20.5, 16.5]] and labels.size == SHOWN


@pytest.mark.usefixtures("earlier")
def test_an_earlier_result_is_learnt_from_on_the_whole_frames(video):
    [frame] = read_labelled_frames([video.with_name("earlier.npz")], video).frames
    assert np.array_equal(frame.image, read_frames(Uncropped(video), [0])[0].permute(1, 2, 0))


def test_the_backgrounds_of_cropped_and_whole_frames_are_kept_apart(video, tmp_path):
    heights = [Placer(tmp_path / "kept").view(path).height for path in (Uncropped(video), video)]
    assert heights == [48, 32]


def test_the_table_places_zones_in_the_frames_of_an_earlier_result(video, earlier):
    (study := video.parent / "study").mkdir()
    video = video.replace(study / video.name)
    (study / "tracks").mkdir()
    earlier.save(study / "tracks" / "phone_tracks.npz", video=video)
    zone = retracker.Circle(name="nest", centre=(30, 20), radius=3)
    setup = retracker.Setup(zones=[zone], video="phone.mp4", video_height=48)
    [row] = retracker.summarise(study, setup, part="a").rows
    assert row["time_in_nest_s"] == pytest.approx(6 / 25)
