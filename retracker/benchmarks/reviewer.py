"""How many keyframes make tracks right: placed by the list of doubtful stretches, or at even distances."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from math import ceil
from operator import itemgetter

import torch
from jaxtyping import Bool, Int
from torch import Tensor

from retracker.benchmarks.corrections import regular_keyframes
from retracker.benchmarks.watched import LabelledVideo
from retracker.metrics.labelled import outcomes
from retracker.results.review import doubtful_mask, doubtful_stretches
from retracker.types import Tracks, VideoTracks

GOAL = 0.95  # the share of the positions that are to be right


class Reviewer:
    """Someone who corrects the tracks of a video, and whose eye is its labels.

    ``track`` is given the video with some of its points and their keyframes. Points are tracked by
    themselves, so the corrections of several share a pass, although they are counted one by one.
    """

    def __init__(self, item: LabelledVideo, track: Callable[[LabelledVideo], Tracks]) -> None:
        self._item = item
        self._track = track
        self._known: dict[tuple[int, ...], Tracks] = {}  # by point and keyframes
        self._queries = item.visible & ~item.counted

    def left_alone(self) -> Tracks:
        """The tracks from the queries alone."""
        return self._tracks_of(self._queries)

    def listed_at_first(self) -> Bool[Tensor, "T N"]:
        """The doubtful positions of those tracks."""
        return doubtful_mask(self._result_of(self._queries))

    def corrections_by_list(self) -> int:
        """A keyframe goes into the first stretch of the list, also if the point turns out to be right there.

        Once the list is done, keyframes go where they are farthest from the others.
        """
        given = self._queries.clone()
        while not self._is_done(given) and (unused := self._item.visible & ~given).any():
            wanted = dict(self._listed(given)) or dict([farthest(unused, given)])
            ahead = given.clone()
            ahead[list(wanted.values()), list(wanted)] = True
            point = next(iter(wanted))
            if _key(ahead, point) not in self._known:
                self._tracks_of(ahead)
            given[:, point] = ahead[:, point]
        return int(given.sum() - self._queries.sum())

    def corrections_at_even_distances(self) -> int:
        """The video is cut into ever more equal parts, for one point after the other."""
        given = self._queries.clone()
        num_frames, num_points = given.shape
        parts = 1
        while not self._is_done(given) and parts < num_frames:
            parts += max(1, parts // 2)
            finer = regular_keyframes(self._item.visible, ceil(num_frames / parts))
            self._tracks_of(finer)
            for point in range(num_points):
                if not self._is_done(given):
                    given[:, point] = finer[:, point]
        return int(given.sum() - self._queries.sum())

    def _listed(self, given: Bool[Tensor, "T N"]) -> Iterator[tuple[int, int]]:
        """The points in the order of the list, each with the label nearest to its first best frame."""
        served = set()
        for stretch in doubtful_stretches(self._result_of(given)):
            is_labelled = self._item.visible[stretch.first : stretch.last + 1, stretch.point]
            if stretch.point not in served and is_labelled.any():
                served.add(stretch.point)
                labelled = stretch.first + is_labelled.nonzero()[:, 0]
                yield stretch.point, int(labelled[(labelled - stretch.best_frame).abs().argmin()])

    def _result_of(self, given: Bool[Tensor, "T N"]) -> VideoTracks:
        point, frame = given.T.nonzero().T
        keyframes = torch.column_stack([point, frame, self._item.tracks[frame, point]]).double()
        _, _, height, width = self._item.video.shape
        return VideoTracks(**vars(self._tracks_of(given)), size=(height, width), keyframes=keyframes)

    def _is_done(self, given: Bool[Tensor, "T N"]) -> bool:
        right = outcomes(self._tracks_of(given), self._item.tracks, self._item.tolerance).right
        counted = self._item.counted
        return int(right[counted].sum()) >= GOAL * int(counted.sum())

    def _tracks_of(self, given: Bool[Tensor, "T N"]) -> Tracks:
        keys = [_key(given, point) for point in range(given.shape[1])]
        if new := [point for point, key in enumerate(keys) if key not in self._known]:
            tracks = self._track(with_keyframes(self._item, torch.tensor(new), given))
            for n, point in enumerate(new):
                self._known[keys[point]] = tracks.map(itemgetter((slice(None), n)))
        first, *others = (self._known[key] for key in keys)
        return first.map(lambda *columns: torch.stack(columns, dim=1), *others)


def farthest(candidates: Bool[Tensor, "T N"], given: Bool[Tensor, "T N"]) -> tuple[int, int]:
    """The point and the frame of the candidate that is farthest in time from the keyframes of its point."""
    time = torch.arange(len(given))[:, None]
    since = time - torch.where(given, time, -len(given)).cummax(0).values
    until = time - torch.where(given.flip(0), time, -len(given)).cummax(0).values
    distance = since.minimum(until.flip(0)) * candidates
    frame, point = divmod(int(distance.argmax()), given.shape[1])
    return point, frame


def with_keyframes(
    item: LabelledVideo, points: Int[Tensor, " n"], given: Bool[Tensor, "T N"]
) -> LabelledVideo:
    """The video with only some of its points, and with their keyframes."""
    labels = {name: getattr(item, name)[:, points] for name in ("tracks", "visible", "labelled", "located")}
    queries = item.queries.map(lambda x: x[points])
    return replace(item, **labels, queries=queries, keyframes=given[:, points], ids=None)


def _key(given: Bool[Tensor, "T N"], point: int) -> tuple[int, ...]:
    return point, *given[:, point].nonzero()[:, 0].tolist()
