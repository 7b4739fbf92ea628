"""Measure the browser app's review with a simulated user, who answers its first question from labels.

    python tools/simulated_review.py mouse.safetensors day1.mp4 day2.mp4 --learn-again project/

Each video has its labels in an .npz of the same name: `tracks` (T, N, 2), `visible` (T, N), `names`,
`tolerance` (px) and the number of `animals`; the names go animal by animal. Of the visible labels, right is
shown within the tolerance, and wrong more than twice as far away, in percent and as the mean of the videos.
An answer deals with all parts of a question; `inputs` counts its clicks and keys. `added doubt` counts the
positions that have become doubtful without having moved.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from itertools import permutations
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
from jaxtyping import Int
from torch import nn

import retracker
from retracker import learning
from retracker.demo.answers import approve, approve_touch, hide
from retracker.demo.learner import labels_of
from retracker.demo.spreading import spread_next
from retracker.detection.detector import Detector
from retracker.options import add_device
from retracker.progress import write_line
from retracker.results import TrackResult
from retracker.results.review import DoubtfulStretch, doubtful_mask
from retracker.shell import load_model
from retracker.study.project.clips import open_clip
from retracker.study.project.labelling import exchange
from retracker.study.project.opened_tracks import open_tracks
from retracker.study.project.questions import Question, open_questions
from retracker.study.project.records import Chosen
from retracker.study.project.session import Session
from retracker.study.project.session_results import result_of

FAR = 10  # tolerances: in matching animals, a larger error counts no more
COLUMNS = ("after", "inputs", "right", "wrong", "questions", "added doubt")


class Reviewer:
    """A user who knows the labels of one video."""

    def __init__(self, video: Path, folder: Path) -> None:
        self.session = Session(open_clip(video, video.name), folder)
        with np.load(video.with_suffix(".npz")) as labels:
            self.truth, self.is_seen = labels["tracks"], labels["visible"]
            self.names = labels["names"].tolist()
            self.tolerance = float(labels["tolerance"])
            self.num_animals = int(labels["animals"])
        self.num_inputs = 0

    def track(self, net: nn.Module, detector: Detector) -> None:
        """Apply a detector, with the answers so far as keyframes."""
        points = self.session.points.values()
        rows = [label for point in points for label in point.labels]
        names = [point.name for point in points for _ in point.labels]
        detector = detector.with_keyframes(np.reshape(rows, (-1, 3)), names)
        self.open(retracker.track(net, self.session.clip.path, detector, progress=False))

    def open(self, result: TrackResult) -> None:
        """Begin to review finished tracks. Points and frames without labels are left out."""
        open_tracks(self.session, result, "tracks.npz")
        by_name = {point.name: point for point in self.session.points.values()}
        points = {by_name[name].key: by_name[name] for name in self.names}
        self.session.edit(points=points, chosen=Chosen(last=len(self.truth) - 1))
        self.unreviewed = self.result

    @property
    def result(self) -> TrackResult:
        return result_of(self.session, self.session.points)[0]

    def answer(self, question: Question) -> None:
        """Hide the parts that have no label, click those that are off, and call the others right."""
        if question[0].other is not None:
            self._answer_touch(question[0], [question[0].point, question[0].other])
            return
        session, t = self.session, question[0].best_frame
        columns = dict(zip(session.points, self._matches()[t], strict=True))
        right = []
        for part in question:
            label = self.truth[t, columns[part.point]]
            if not self.is_seen[t, columns[part.point]]:
                hide(session, t, [part.point], {part.point: range(part.first, part.last + 1)})
            elif np.linalg.norm(session.points[part.point].shown["tracks"][t] - label) > self.tolerance:
                session.correct(part.point, t, label.clip(0, session.clip.size[::-1]).tolist())
            else:
                right.append((part.point, part.first, part.last))
        if right:
            approve(session, t, right)
        self.num_inputs += len(question) - len(right) + bool(right)

    def scores(self) -> tuple[float, float]:
        """Compute the percentages of right and of wrong positions."""
        result = self.result
        matched = np.arange(len(self.truth))[:, None], self._matches()
        is_seen = self.is_seen[matched]
        errors = np.linalg.norm(result.tracks.numpy() - self.truth[matched], axis=-1)[is_seen]
        is_shown = result.visible.numpy()[is_seen]
        is_right = is_shown & (errors <= self.tolerance)
        is_wrong = is_shown & (errors > 2 * self.tolerance)
        return 100 * is_right.mean(), 100 * is_wrong.mean()

    def added_doubt(self) -> int:
        before, after = self.unreviewed, self.result
        is_unmoved = (before.tracks == after.tracks).all(-1)
        return int((is_unmoved & doubtful_mask(after) & ~doubtful_mask(before)).sum())

    def _answer_touch(self, touch: DoubtfulStretch, keys: list[int]) -> None:
        """Exchange two animals if they leave a touch in each other's places, and call it right."""
        columns = [list(self.session.points).index(key) for key in keys]
        matches = self._matches()[touch.first : touch.last + 1, columns]
        is_exchanged = (matches == matches[0, ::-1]).all(1)
        if is_exchanged[-1]:
            exchange(self.session, keys, touch.first + int(np.flatnonzero(~is_exchanged)[-1]) + 1)
            self.num_inputs += 1
        approve_touch(self.session, touch.best_frame, keys)
        self.num_inputs += 1

    def _matches(self) -> Int[np.ndarray, "T N"]:
        """Find the labels' column for each point, by matching the animals anew in each frame."""
        animals = np.arange(len(self.names)).reshape(self.num_animals, -1)
        orders = np.array([np.concatenate(order) for order in permutations(animals)])
        errors = np.linalg.norm(self.result.tracks.numpy()[:, None] - self.truth[:, orders], axis=-1)
        costs = np.fmin(errors, FAR * self.tolerance) * self.is_seen[:, orders]
        return orders[costs.sum(-1).argmin(1)]


def review(reviewers: Sequence[Reviewer], net: nn.Module, counts: Sequence[int]) -> Iterator[str]:
    """Answer the worst question of all videos again and again; yield a row after each count of answers."""
    for count in range(max(counts) + 1):
        firsts = [(one, question) for one in reviewers for question in open_questions(one.session)[:1]]
        if count in counts or not firsts:
            yield table_row(f"{count} answers", reviewers)
        if count == max(counts) or not firsts:
            return
        reviewer, question = max(firsts, key=lambda pair: sum(part.expected_errors for part in pair[1]))
        reviewer.answer(question)
        while spread_next(reviewer.session, net):
            pass


def table_row(title: str, reviewers: Sequence[Reviewer]) -> str:
    right, wrong = np.mean([one.scores() for one in reviewers], axis=0)
    num_inputs = sum(one.num_inputs for one in reviewers)
    num_questions = sum(len(open_questions(one.session)) for one in reviewers)
    added = sum(one.added_doubt() for one in reviewers)
    return f"| {title} | {num_inputs} | {right:.1f} | {wrong:.2f} | {num_questions} | {added} |"


def main(argv: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("detector", type=Path)
    parser.add_argument("videos", type=Path, nargs="+")
    parser.add_argument("--answers", type=int, nargs="+", default=[0, 10, 30], help="when to measure")
    parser.add_argument(
        "--learn-again", type=Path, metavar="LABELS", help="those that the detector has learnt"
    )
    parser.add_argument(
        "--overrides", nargs="+", default=[], metavar="KEY=VALUE", help="settings of learning"
    )
    add_device(parser)
    arguments = parser.parse_args(argv)
    net = load_model("tiny", arguments.device)
    detector = retracker.read_detector(arguments.detector)

    with TemporaryDirectory() as folder:
        reviewers = [Reviewer(video, Path(folder, str(n))) for n, video in enumerate(arguments.videos)]
        for reviewer in reviewers:
            reviewer.track(net, detector)
        write_line(sys.stdout, f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|")
        for row in review(reviewers, net, arguments.answers):
            write_line(sys.stdout, row)
        if arguments.learn_again:
            answers = [label for one in reviewers for label in labels_of(one.session, one.session.folder)]
            overrides = [*learning.device_overrides(arguments.device), *arguments.overrides]
            detector = retracker.learn(
                [arguments.learn_again, *answers], earlier=detector, overrides=overrides
            )
            for reviewer in reviewers:
                reviewer.track(net, detector)
            write_line(sys.stdout, table_row("Learn again", reviewers))


if __name__ == "__main__":
    main()
