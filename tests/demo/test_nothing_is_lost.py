"""Whatever happens to a video in the app, all that the person has said and not taken back is there.

The real batch tracks with two real detectors, but in this process, so that it can be cancelled at any frame.
"""

import random
import sys
from contextlib import ExitStack
from copy import deepcopy
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from shutil import copytree

import pytest
from packed_points import unpacked
from test_demo_study import command, start  # noqa: F401 -- a fixture

import retracker
from retracker import host
from retracker.demo.batch_process import AppBatch
from retracker.detection.settings import settings_of
from retracker.detection.spreading import REACH
from retracker.media.settled import APPROVED
from retracker.study.results.following import planned_names
from retracker.study.results.inputs import Video

sys.path.append(str(Path(__file__).parents[1] / "detection"))
from beetles import PARTS, QUICK, render, walk, write_video

# ruff: noqa: F811 -- the fixture is an argument, too

T = 48
CREDULOUS = {
    "following": {"min_centre": 0, "seen": 1e-6, "better": 0, "sure": 1e-6},
    "decoding": {"visible": 1e-3},
}


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """A study of one video, and two detectors that have hardly learnt, and so disagree."""
    folder = tmp_path_factory.mktemp("said")
    (folder / "study").mkdir()
    path = walk(T)[:, :1]
    write_video(folder / "study/day.mp4", [render(frame) for frame in path])
    rows = [
        f"{t},{z.real},{z.imag},{part}" for t in (0, 9, 18) for part, z in zip(PARTS, path[t, 0], strict=True)
    ]
    (folder / "labels.csv").write_text("\n".join(["t,x,y,name", *rows]), encoding="utf-8")
    for seed in (0, 1):
        overrides = [*QUICK, "total_steps=2", f"seed={seed}"]
        learnt = retracker.learn(folder / "labels.csv", folder / "study/day.mp4", overrides=overrides)
        replace(learnt, settings=settings_of(CREDULOUS)).save(folder / f"{seed}.safetensors")
    return folder


class BatchHere:
    """Does the work of ``BatchProcess`` at once, and is cancelled after ``patience`` checks for that."""

    patience = None
    has_work, seconds_left = False, None

    def __init__(self, args, keyframes, _others):
        videos, checks = [Video(str(path)) for path in keyframes], count()
        names = planned_names([video.where for video in videos], args.out)
        batch = AppBatch(replace(args, jobs=1), videos, names, frozenset(names), keyframes=keyframes)
        batch.track_all(lambda: host.STOPPED if self.patience and next(checks) >= self.patience else 0)

    def condition_of(self, _video):
        return None

    def close(self):
        pass


@dataclass
class Said:
    """What the person has said of one point. Answered frames are listed by the frame of their answer."""

    labels: dict = field(default_factory=dict)
    hidden: dict = field(default_factory=dict)
    right: dict = field(default_factory=dict)  # with their positions
    wrong: list = field(default_factory=list)

    def take_back(self, t):
        for answers in (self.labels, self.hidden, self.right):
            answers.pop(t, None)

    def overrule(self, near, kinds):
        for answers in kinds:
            for t, own in answers.items():
                answers[t] = {frame: xy for frame, xy in own.items() if frame not in near}


def settled_frames(point):
    return {
        t for t, confidence in zip(point["t"], point["confidence"], strict=True) if confidence == APPROVED
    }


class Person:
    """Acts at random in the app, and remembers what they have said."""

    def __init__(self, start, files, folder, seed):
        self.start, self.files, self.folder = start, files, copytree(files / "study", folder)
        self.random, self.stack = random.Random(seed), ExitStack()
        self.said, self.removed, self.history, self.detector = {}, set(), [], 0
        self.restart()
        self.app.open_detector(files / "0.safetensors")
        self.track("", patience=T // 2)

    def choose(self):
        """A part and a frame. Few parts make answers meet."""
        return self.random.choice(PARTS[:2]), self.random.randrange(T)

    def state(self):
        return unpacked(self.app.ask(0).json())

    def points(self):
        """By name, each with the positions of its ``visible`` frames."""
        points = {point["name"]: point for point in self.state()["changed"]}
        for point in points.values():
            rows = zip(point["t"], point["xy"], point["visible"], strict=True)
            point["visible"] = {
                t: xy for t, xy, is_visible in rows if is_visible and t not in point["occluded"]
            }
        return points

    def edit(self, part, method, path, **body):
        self.history.append(deepcopy((self.said, self.removed)))
        self.app.ask(0, method, path, **body)
        return self.said.setdefault(part, Said())

    def track(self, query, patience=None):
        BatchHere.patience = patience
        self.app.client.post(f"/api/workspace/detect{query}").raise_for_status()

    def label(self):
        (part, t), x = self.choose(), self.random.randrange(10, 80)
        said = self.edit(part, "PUT", "/labels", t=t, answers={part: [x, 40]})
        said.labels[t] = [x, 40]
        said.overrule(range(t - REACH, t + REACH + 1), (said.hidden, said.right))
        said.wrong = [frame for frame in said.wrong if frame != t]
        self.removed = set()

    def take_an_answer_back(self):
        answers = [(part, t) for part, said in self.said.items() for t in (*said.labels, *said.hidden)]
        if not answers:
            return
        part, t = self.random.choice(answers)
        self.edit(part, "PUT", "/labels", t=t, answers={part: None}).take_back(t)
        self.removed = set()

    def review(self):
        part, reach, answer = (
            self.choose()[0],
            self.random.randrange(15),
            self.random.choice(["hidden", "right"]),
        )
        before = self.points().get(part, {"visible": {}})
        if not (shown := sorted(before["visible"].keys() - self.said.get(part, Said()).wrong)):
            return
        t = self.random.choice(shown)
        first, last = max(0, t - reach), min(T - 1, t + reach)
        said = self.edit(part, "POST", f"/review/{answer}", t=t, parts=[[before["id"], first, last]])
        after = self.points()[part]
        if answer == "hidden":
            said.take_back(t)
            said.hidden[t] = dict.fromkeys(before["visible"].keys() - after["visible"].keys())
            said.overrule(said.hidden[t], [said.right])
        else:
            said.labels[t] = next(xy for frame, *xy in after["anchors"] if frame == t)
            # These detectors jump, and an answer reaches only up to a jump. What it has settled must last.
            reached = (settled_frames(after) - settled_frames(before)).intersection(range(first, last + 1))
            seen = {frame: xy for frame, xy in before["visible"].items() if frame in reached}
            said.right[t] = said.right.get(t, {}) | {
                frame: xy for frame, xy in seen.items() if frame not in said.labels
            }

    def mark_wrong(self):
        part, t = self.choose()[0], self.random.randrange(T - 3)
        if point := self.points().get(part):
            said = self.edit(part, "PUT", f"/points/{point['id']}/wrong", stretches=[[t, t + 3]])
            said.wrong = list(range(t, t + 4))

    def remove(self):
        part, _ = self.choose()
        if point := self.points().get(part):
            self.edit(part, "DELETE", f"/points/{point['id']}")
            del self.said[part]
            self.removed.add(part)

    def clear(self):
        self.edit(None, "DELETE", "/points")
        self.said, self.removed = {}, set()

    def undo(self):
        if self.state()["undo"]:
            self.app.ask(0, "POST", "/undo")
            self.said, self.removed = self.history.pop()

    def wait_for_spreading(self):
        self.app.client.get(f"/api/sessions/{self.app.videos()[0]['session']}/download/npz?spread=1")

    def go_on(self):
        if not any(len(point["t"]) > len(point["anchors"]) for point in self.points().values()):
            self.removed = set()  # it is tracked from the start
        self.track("?continue", self.random.choice([None, self.random.randrange(10, T)]))

    def apply(self):
        patience = self.random.choice([None, self.random.randrange(10, T)])
        if self.random.random() < 0.7:
            self.detector = 1 - self.detector
            self.app.open_detector(self.files / f"{self.detector}.safetensors")
        self.track("", patience)
        self.removed = set()
        if patience is None:
            assert [(name, point["t"]) for name, point in self.points().items()] == [
                (part, list(range(T))) for part in PARTS
            ]

    def restart(self):
        self.stack.close()
        self.app = self.stack.enter_context(self.start(self.folder))

    def check(self):
        points = self.points()
        assert self.removed.isdisjoint(points)
        for part in {*points, *self.said}:
            point, said = points[part], self.said.get(part, Said())
            assert {t: xy for t, *xy in point["anchors"]} == said.labels
            assert {t for first, last in point["wrong"] for t in range(first, last + 1)} >= set(said.wrong)
            assert not {t for own in said.hidden.values() for t in own} & point["visible"].keys()
            confidence = dict(zip(point["t"], point["confidence"], strict=True))
            for t, xy in (pair for own in said.right.values() for pair in own.items()):
                assert (point["visible"].get(t), confidence[t] >= 0.9) == (xy, True), f"{part} in frame {t}"


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Fewer than 5 labels")
@pytest.mark.parametrize("way", ["Delete", "Clear"])
def test_apply_leaves_no_trace_of_a_label_that_was_taken_back(start, files, tmp_path, monkeypatch, way):
    monkeypatch.setattr("retracker.demo.batches.BatchProcess", BatchHere)
    tracks = []
    for labels in ([], [[5, 5]]):
        person = Person(start, files, tmp_path / f"{len(labels)}", seed=0)
        with person.stack:
            for xy in labels:
                person.app.label(0, 30, xy)
            person.track("?continue")
            if way == "Delete":
                person.app.label(0, 30, None)
            else:
                person.app.ask(0, "DELETE", "/points")
            person.restart()
            person.track("")
            assert person.app.apply() == 0
        command(person.folder, person.folder / "tracks/detector.safetensors")
        tracks.append(retracker.read_tracks(person.folder / "tracks/day_tracks.npz").tracks)
    assert tracks[0].equal(tracks[1])


ACTIONS = {
    Person.review: 8,
    Person.label: 3,
    Person.take_an_answer_back: 2,
    Person.mark_wrong: 1,
    Person.remove: 1,
    Person.clear: 0.5,
    Person.undo: 2,
    Person.wait_for_spreading: 2,
    Person.go_on: 2,
    Person.apply: 2,
    Person.restart: 2,
}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Fewer than 5 labels")
@pytest.mark.parametrize("seed", range(4))
def test_all_that_was_said_and_not_taken_back_is_there(start, files, tmp_path, monkeypatch, seed):
    monkeypatch.setattr("retracker.demo.batches.BatchProcess", BatchHere)
    person = Person(start, files, tmp_path / "study", seed)
    with person.stack:
        for action in person.random.choices(list(ACTIONS), list(ACTIONS.values()), k=40):
            action(person)
            person.check()
