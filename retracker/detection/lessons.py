"""From labels as they were read to what each net learns: that of the animals, and that of the landmarks."""

from dataclasses import dataclass, replace

import numpy as np

from retracker.detection.body import Body, CropLimits, learn_body, with_partners, with_place
from retracker.detection.detector import Detector
from retracker.detection.earlier import NEW, Origins, adapted_body, completed, in_order_of, with_guides
from retracker.detection.examples import posed_animals
from retracker.detection.labels.body_checks import remarks_on_bodies
from retracker.detection.labels.checks import (
    usable_labels,
    with_remark_on_lone_labels,
    without_contradictions,
)
from retracker.detection.labels.frames import LabelledFrames
from retracker.detection.labels.reading import NO_LANDMARKS
from retracker.detection.postures import learn_postures
from retracker.detection.views import has_pose
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Edges

CAMERA_TILT = 0.2  # radians by which landmarks may turn between recordings of one set-up


@dataclass(frozen=True, kw_only=True)
class Lesson:
    """What one net learns from, and where it starts."""

    labels: LabelledFrames
    body: Body
    earlier: Detector | None
    origins: Origins

    @property
    def is_in_place(self) -> bool:
        """Whether it is of a subject that stays in one place, and not of landmarks."""
        return self.body.place is not None and self.labels.individuals != (NO_ANIMAL,)


def lessons_of(labels: LabelledFrames, earlier: Detector | None, limits: CropLimits) -> list[Lesson]:
    """That of the animals, with all remarks, and that of the landmarks if they have enough labels.

    Raises ValueError if the animals have too few.
    """
    if earlier is not None and labels.individuals == (NO_ANIMAL,) != earlier.individuals:
        raise ValueError("the labels have only landmarks: give those of the animals, too")
    animals = lesson_of(labels, earlier and earlier.with_landmarks(None), limits)
    if labels.landmarks is None:
        return [animals]
    try:
        lesson = lesson_of(labels.landmarks, earlier.landmarks if earlier else None, limits)
        landmarks = [replace(lesson, body=body_of_landmarks(lesson))]
        doubts = [doubt._replace(source="Landmarks") for doubt in lesson.labels.doubts]
    except ValueError as error:
        landmarks = []
        doubts = [NO_LANDMARKS.of(str(error))]
    return [replace(animals, labels=animals.labels.with_doubts(*doubts)), *landmarks]


def lesson_of(labels: LabelledFrames, earlier: Detector | None, limits: CropLimits) -> Lesson:
    labels = without_contradictions(usable_labels(labels if earlier is None else completed(earlier, labels)))
    origins = np.full(len(labels.parts), NEW)
    if earlier is not None:
        labels, origins = in_order_of(earlier, labels)
        labels = with_guides(earlier, labels, origins)

    animals = np.concatenate([posed_animals(frame) for frame in labels.frames])
    if earlier is not None and has_pose(np.where(origins == NEW, np.nan, animals)).any():
        body = adapted_body(earlier.body, origins, animals, limits)
    else:
        body = learn_body(animals, min(labels.frames[0].image.shape[:2]), limits)
    body = with_partners(body, labels.parts)
    if earlier is None or earlier.body.place is not None:
        body = with_place(body, animals)
    body = replace(body, has_heading=len(labels.parts) > 1 and not body.is_upright)
    labels = with_remark_on_lone_labels(labels).with_remarks(*remarks_on_bodies(labels, body))
    return Lesson(labels=labels, body=body, earlier=earlier, origins=origins)


def body_of_landmarks(lesson: Lesson) -> Body:
    """Landmarks may differ only by their places, so their crops stay upright unless the labels turn."""
    body = lesson.body
    turns = [body.pose_of(one).turn for frame in lesson.labels.frames for one in posed_animals(frame)]
    is_level = bool(abs(np.angle(np.divide(turns, body.turn))).max() < CAMERA_TILT)
    # With a pose error, they would be taught mirrored and at any angle.
    return replace(body, is_upright=body.is_upright or is_level, pose_error=0.0)


def with_habits(learnt: Detector, lesson: Lesson) -> Detector:
    """Give a detector what its labels say of its animals beside the net: their heading and postures.

    Only one that has kept its usual place gets postures.
    """
    body = replace(learnt.body, has_heading=lesson.body.has_heading)
    if body.place is None or not lesson.is_in_place:
        return replace(learnt, body=body)
    animals = np.concatenate([posed_animals(frame) for frame in lesson.labels.frames])
    if (earlier := lesson.earlier) is None:
        postures = learn_postures(animals, body, learnt.report)
    else:  # without a new labelled frame, it has no report of its own
        postures = learn_postures(animals, body, learnt.report or earlier.report, earlier.postures)
    return replace(learnt, body=body, postures=postures)


def edges_of(lessons: list[Lesson], learnt: Detector) -> Edges:
    """The skeleton of the labels, or else that of the earlier detector, among the parts that were learnt."""
    names = {part: part for _, part in learnt.points}
    for lesson in lessons:
        for origin, part in zip(lesson.origins, lesson.labels.parts, strict=True):
            if lesson.earlier is not None and origin != NEW:
                names[lesson.earlier.parts[origin]] = part
    animals = lessons[0]
    edges = animals.labels.edges or (animals.earlier.edges if animals.earlier else ())
    return tuple((names[one], names[other]) for one, other in edges if one in names and other in names)
