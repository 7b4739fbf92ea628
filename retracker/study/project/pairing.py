"""Deciding which video gets which work of a project, also if some videos are identical."""

import os
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from pathlib import Path

from retracker.study.project.clips import ListedVideo
from retracker.study.project.project_file import Project
from retracker.study.project.records import edits_hash
from retracker.study.project.session import Session
from retracker.study.results.contents import KnownVideo, path_order
from retracker.study.results.result_folder import Result

REPLACED = "another video has taken its name; start the app again, which keeps the work on both"


def paired(
    saved: Sequence[Project],
    videos: Sequence[ListedVideo],
    home: Path = Path(),
    result_of: Callable[[Path], Result | None] = lambda _: None,
) -> dict[int, int]:
    """Give each saved video one of the same contents, and none twice. Both are told by their indices.

    Among identical ones, the path from ``home`` decides, then the result that the work was done on, then
    the name, and at last the order.
    """

    def edits_in(video: ListedVideo) -> str | None:
        result = result_of(video.path)
        return result.review.edits if result and result.review else None

    def run_of(video: ListedVideo) -> str | None:
        result = result_of(video.path)
        return result.identity if result and result.contents.run else None

    # Each trait as a saved video has it, and as a present one has it. An empty one says nothing.
    traits: list[tuple[Callable[[Project], Hashable], Callable[[ListedVideo], Hashable]]] = [
        (
            lambda one: one.video.path and os.path.realpath(home / one.video.path),
            lambda one: os.path.realpath(one.path),
        ),
        (lambda one: edits_hash(one.record), edits_in),
        (lambda one: one.record.result, run_of),
        (lambda one: one.video.name, lambda one: one.name),
        (lambda one: Path(one.video.name).name, lambda one: Path(one.name).name),
        (lambda _: True, lambda _: True),
    ]
    order = sorted(range(len(saved)), key=lambda n: path_order(saved[n].video.path))
    pairs: dict[int, int] = {}
    for of_saved, of_video in traits:
        waiting = [n for n in order if n not in pairs]
        sizes, taken = {saved[n].video.bytes for n in waiting}, set(pairs.values())
        free = defaultdict(list)
        for index, video in enumerate(videos):
            if video.num_bytes in sizes and index not in taken and (trait := of_video(video)):
                free[video.num_bytes, trait].append(index)
        for n in waiting:
            alike = free[saved[n].video.bytes, of_saved(saved[n])]
            if (found := next((one for one in alike if saved[n].is_of(videos[one].path)), None)) is not None:
                pairs[n] = found
                alike.remove(found)
    return pairs


def is_replaced(session: Session) -> bool:
    """Tell whether another file has taken the path of a video that has work, while the app is running."""
    if (record := session.stored) is None:
        return False
    return KnownVideo("", record.video.bytes, record.video.sample).has_other_contents(session.video.path)
