"""More frames are suggested although the videos of a study have different points."""

import pytest
import torch

from retracker.detection.proposals import propose_among
from retracker.results import TrackResult

PARTS = ("nose", "back", "tail")


def detected(names, num_frames=6, seed=0):
    random = torch.Generator().manual_seed(seed)
    tracks = 10 + 70 * torch.rand(num_frames, len(names), 2, generator=random)
    confidence = 0.5 + 0.4 * torch.rand(num_frames, len(names), generator=random)
    return TrackResult(tracks=tracks, visible=confidence > 0, confidence=confidence, names=names)


def set_parts(page, *parts):
    page.client.put("/api/workspace/scheme", json={"parts": parts}).raise_for_status()


def label_a_new_part(page):
    set_parts(page, *PARTS, "ear")
    page.ask("PUT", "/labels", t=0, answers={"ear": [50, 50]})


CHANGES = {
    "new part": (PARTS, label_a_new_part),
    "removed point": (PARTS, lambda page: page.ask("DELETE", "/points/2")),
    "renamed part": (PARTS, lambda page: set_parts(page, "snout", "back", "tail")),
    "clicked point": (PARTS, lambda page: (page.add(0, [50, 50]), page.track())),
    "more animals": (tuple(f"{animal}_{part}" for animal in "ab" for part in PARTS), lambda _: None),
}


@pytest.mark.parametrize("change", CHANGES)
def test_more_frames_are_suggested_after_one_video_has_changed(open_page, clip, tmp_path, change):
    names, make_change = CHANGES[change]
    for own in (PARTS, names):
        page = open_page(clip)
        set_parts(page, *PARTS)
        detected(own).save(tmp_path / "a.npz")
        content = (tmp_path / "a.npz").read_bytes()
        page.client.post(f"{page.url}/points/table?name=a.npz", content=content).raise_for_status()
    make_change(page)
    videos = page.client.post("/api/workspace/suggestions", json={"count": 4}).json()["videos"]
    assert sum(frame["suggested"] for video in videos for frame in video["frames"]) == 4


@pytest.mark.parametrize("seed", range(3))
def test_neither_the_order_of_points_nor_one_without_a_track_changes_the_frames(seed):
    first, second = detected(PARTS, 60, seed), detected(PARTS, 60, seed + 10)
    columns = [2, 0, 1, 0]
    confidence = second.confidence[:, columns] * torch.tensor([1, 1, 1, 0])
    names = ("tail", "nose", "back", "ear")
    other = TrackResult(
        tracks=second.tracks[:, columns], visible=confidence > 0, confidence=confidence, names=names
    )
    assert propose_among([first, other], 8) == propose_among([first, second], 8)
