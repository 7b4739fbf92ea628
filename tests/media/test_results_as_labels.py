"""The corrections in a result are learnt on the video that was tracked."""

import numpy as np
import pytest
import torch
from label_projects import NUM_FRAMES, deeplabcut, film

from retracker import Label, StoredVideo, TrackResult
from retracker.detection.labels.reading import read_labelled_frames


def downloaded(folder, video):
    """Write a result as the browser app does: with the name of its video, but without the way to it."""
    arrays = {"tracks": np.ones((2, 1, 2)), "visible": np.ones((2, 1)), "confidence": np.ones((2, 1))}
    (path := folder / "Downloads/result.npz").parent.mkdir()
    np.savez(path, **arrays, queries=[[0.0, 5, 5]], names=["nose"], video=video)
    return path


@pytest.mark.parametrize("given", [None, "day2/side.mp4"])
def test_a_downloaded_result_corrects_no_other_video(tmp_path, given):
    deeplabcut(tmp_path / "project", "a")
    sources = [tmp_path / "project", downloaded(tmp_path, "day1/top.mp4")]
    with pytest.raises(ValueError, match=r"is missing \(day1/top\.mp4\)"):
        read_labelled_frames(sources, given and film(tmp_path / given))


@pytest.mark.parametrize(("name", "place"), [("day1/top.mp4", "rec"), ("b.mp4", None)])
def test_a_downloaded_result_finds_its_video_by_name(tmp_path, name, place):
    for row, stem in ((12, "a"), (20, "b")):
        deeplabcut(tmp_path / "project", stem, row=row)
    for day in ("day1", "day2"):
        film(tmp_path / "rec" / day / "top.mp4", 30)
    sources = [tmp_path / "project", downloaded(tmp_path, name)]
    assert read_labelled_frames(sources, place and tmp_path / place).frames[-1].video.match(name)


@pytest.mark.parametrize(
    "folders", [("control", "treated"), ("day1/cam", "day2/cam"), ("ann/a/b", "bob/a/b")]
)
def test_a_downloaded_result_tells_the_namesakes_of_earlier_sources_apart(tmp_path, folders):
    videos = [film(tmp_path / folder / "top.mp4", 12 + 9 * n) for n, folder in enumerate(folders)]
    earlier = [Label("nose", 1, 5, 5, video=StoredVideo.of(video)) for video in videos]
    result = downloaded(tmp_path, f"{folders[1]}/top.mp4")
    assert read_labelled_frames([earlier, result]).frames[-1].video == videos[1]
    videos[1].unlink()
    with pytest.raises(ValueError, match="is missing"):
        read_labelled_frames([earlier[:1], result])


def test_a_result_without_corrections_does_not_stop_the_others(tmp_path):
    deeplabcut(tmp_path, "a")
    ones = torch.ones(2, 1)
    result = TrackResult(tracks=torch.ones(2, 1, 2), visible=ones > 0, confidence=ones / 2, names=("nose",))
    result.save(tmp_path / "b.npz")
    assert "has no corrections" in " ".join(read_labelled_frames([tmp_path, tmp_path / "b.npz"]).remarks)
    with pytest.raises(ValueError, match="only results without corrections"):
        read_labelled_frames([tmp_path / "b.npz"] * 2)


def labels_at(path):
    np.savez(path, tracks=np.ones((NUM_FRAMES, 1, 2)), visible=np.ones((NUM_FRAMES, 1)), names=["nose"])


def test_a_folder_of_results_is_not_learnt_from_its_drawn_videos(tmp_path):
    labels_at(film(tmp_path / "a_tracks.mp4").with_suffix(".npz"))
    with pytest.raises(ValueError, match=r"tracks drawn in .* name these files"):
        read_labelled_frames([tmp_path])


def test_labels_that_have_no_video_in_their_folder_are_named(tmp_path):
    labels_at(film(tmp_path / "a.mp4").with_suffix(".npz"))
    labels_at(tmp_path / "b.npz")
    assert "no video of their name (b.npz)" in " ".join(read_labelled_frames([tmp_path]).remarks)
