"""COCO's keypoints, as CVAT, Roboflow and MMPose write them: a .json, or the folder of a dataset."""

import json
import os
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from math import isfinite, nan
from pathlib import Path, PureWindowsPath
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED
from retracker.media.labels.formats.deeplabcut import project_tables
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import (
    Edges,
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
    counted,
    existing_spelling,
    folder_of,
    listed,
)
from retracker.media.labels.stored_pixels import TURNED, orientations_of
from retracker.media.text_tables import open_text

UNLABELLED, OCCLUDED, VISIBLE = 0, 1, 2  # the third number of a keypoint
ANNOTATIONS = "annotations"  # a file's list of them, and the folder of such files beside that of the images
IMAGE_FOLDERS = ("images", "data")
INTERPOLATED = "with annotations that CVAT has interpolated taken as labels; check them, or remove them"
HELD = "without the copies by which CVAT holds a track's last keyframe"
ONLY_SKELETONS = "CVAT exports only skeletons as keypoints, not shapes of its tool for points"
VIDEO_FRAME = re.compile(
    r"frame_(\d{6,9})(\.(?:png|jpe?g))?", re.IGNORECASE
)  # as CVAT names those of a video
FRAME_ENDINGS = (".PNG", ".png", ".jpg")  # of its exported frames, which its annotations may omit


class Category(NamedTuple):
    """A kind of animal or object that has keypoints."""

    name: str
    parts: tuple[str, ...]
    edges: Edges


class Instance(NamedTuple):
    """The keypoints of one annotation."""

    category: Category
    keypoints: tuple[tuple[float, float, float], ...]  # x, y and visibility
    score: float | None  # of a prediction
    track: str = ""  # CVAT's id of a shape that goes on through a video
    is_held: bool = False  # CVAT has copied it from the frame before, and the track never changes again


class Still(NamedTuple):
    """An image with its annotations."""

    path: str  # on this machine, or where it is missing
    size: tuple[int, int] | None
    instances: tuple[Instance, ...]
    name: str  # as its file states it


Remarks = defaultdict[str, list[str]]  # what is to be said, and of which things


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    """Each annotation is an animal. The images are stills, unless CVAT has named them as a video's frames."""
    documents = {file: about for file in json_files(path) if (about := _document(file)) is not None}
    if not documents:
        return None
    remarks: Remarks = defaultdict(list)
    with_keypoints = {file: about for file, about in documents.items() if _has_keypoints(about)}
    if not with_keypoints:
        raise ValueError(f"{path}: has no annotation with keypoints; {_remedy(documents.values())}")

    by_file = {file: _checked_stills(file, about, remarks) for file, about in with_keypoints.items()}
    frames = _frame_numbers(by_file, remarks)
    stills = _each_image_once(by_file)
    # CVAT lists the images that nobody has looked at, too, so they need not be empty.
    unlabelled = {still.path for own in by_file.values() for still in own} - {one.path for one in stills}
    if unlabelled and not frames:
        names = [PureWindowsPath(image).name for image in sorted(unlabelled)]
        remarks["without the images that have no keypoints"] = names
    if not video.is_upload and (
        turned := orientations_of({still.path: Path(still.path) for still in stills})
    ):
        remarks[TURNED] = [Path(image).name for image in turned]

    individuals = _individuals(stills, remarks)
    stills = _without_held_shapes(stills, individuals, remarks)
    animals = _animal_names(stills, individuals) if frames else {}
    visibilities = {point[2] for still in stills for one in still.instances for point in one.keypoints}
    visible = VISIBLE if VISIBLE in visibilities else OCCLUDED
    labels = [
        label
        for still in stills
        for label in _labels(still, frames.get(still.path), individuals, animals, visible)
    ]
    edges = dict.fromkeys(edge for category in individuals for edge in category.edges)
    files = [file.relative_to(path).as_posix() for file in with_keypoints]
    said = [f"read from {listed(files)}"] if len(documents) > 1 else []
    said += [f"{remark} ({counted(things)})" for remark, things in remarks.items()]
    if visible == OCCLUDED and any(label.provenance is Provenance.PLACED for label in labels):
        said.append("with the visibility 1 taken for visible, since no keypoint has 2")
    return LabelFile("COCO", labels, ", ".join(said), edges=tuple(edges))


def json_files(path: Path) -> list[Path]:
    """The files that may hold the annotations of a dataset: this one, or those in a folder or just below."""
    if path.is_file():
        with path.open("rb") as file:
            start = file.read(256).lstrip(b"\xef\xbb\xbf\xff\xfe\x00 \t\r\n")  # in UTF-8 or UTF-16
        return [path] if start.startswith(b"{") or path.suffix.lower() == ".json" else []
    if not path.is_dir() or project_tables(path):
        return []
    files = [*path.glob("*.json"), *path.glob("*/*.json")]
    return sorted(file for file in files if file.is_file() and not file.name.startswith("."))


def _document(file: Path) -> dict[str, Any] | None:
    """The contents of a file of COCO; None for another file. Raises ValueError if it is damaged."""
    if f'"{ANNOTATIONS}"'.encode() not in file.read_bytes().replace(b"\0", b""):
        return None
    with open_text(file, code_page="cp1252") as text:
        try:
            about = json.load(text)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"{file}: is a damaged file of COCO ({error})") from error
    has_lists = isinstance(about, dict) and all(
        isinstance(about.get(key), list) for key in ("images", ANNOTATIONS)
    )
    return about if has_lists else None


def _has_keypoints(about: dict[str, Any]) -> bool:
    return any(isinstance(one, dict) and one.get("keypoints") for one in about[ANNOTATIONS])


def _remedy(documents: Iterable[dict[str, Any]]) -> str:
    """Say how to get keypoints. Only an export of keypoints has that key in its categories."""
    lists = (about["categories"] for about in documents if isinstance(about.get("categories"), list))
    if any(isinstance(entry, dict) and "keypoints" in entry for entries in lists for entry in entries):
        return f"{ONLY_SKELETONS}, so label each animal with a skeleton"
    return f"export it as COCO Keypoints ({ONLY_SKELETONS})"


def _checked_stills(file: Path, about: dict[str, Any], remarks: Remarks) -> list[Still]:
    """All images of one file. Raises ValueError if it is damaged."""
    try:
        return _stills(file, about, remarks)
    except (*DAMAGED, OverflowError) as error:
        cause = f"it lacks {error}" if isinstance(error, KeyError) else error
        raise ValueError(f"{file}: is a damaged file of COCO ({cause})") from error


def _frame_numbers(by_file: dict[Path, list[Still]], remarks: Remarks) -> dict[str, int]:
    """The number of each image, if all are the frames of one video; else none.

    Raises ValueError for the frames of several videos without their images, as no file names its video.
    """
    stills = [still for own in by_file.values() for still in own]
    names = [PureWindowsPath(still.name) for still in stills]
    matches = [match for name in names if (match := VIDEO_FRAME.fullmatch(name.name))]
    if not stills or len(matches) < len(stills):
        return {}
    numbers = [int(match[1]) for match in matches]
    origins = {(name.parent, still.size) for name, still in zip(names, stills, strict=True)}
    if len(origins) > 1:
        return {}
    if len(set(numbers)) < len(numbers):
        if len(by_file) > 1 and not any(os.path.exists(still.path) for still in stills):
            files = listed(f"{file.parent.name}/{file.name}" for file in by_file)
            remedy = "give one of them with its video, or export them with their images"
            raise ValueError(f"{files}: list the same frames, and none says of which video; {remedy}")
        return {}

    # Other programs give such names, too, and FFmpeg counts from 1.
    endings = {match[2] for match in matches}
    if 0 not in numbers and not endings <= {None, ".PNG"}:
        if endings != {".png"}:
            return {}
        remarks["with the numbers in the images' names taken for frames that count from 0"] = [names[0].name]
    return {still.path: number for still, number in zip(stills, numbers, strict=True)}


def _each_image_once(by_file: dict[Path, list[Still]]) -> list[Still]:
    """The annotated images of all files. Raises ValueError if one is annotated twice, in different ways."""
    stills: dict[str, tuple[Still, Path]] = {}
    for file, own in by_file.items():
        for still in filter(lambda still: still.instances, own):
            first, first_file = stills.setdefault(still.path, (still, file))
            if _shapes(first) != _shapes(still):
                remedy = "remove one of its entries" if first_file == file else "give only one of these files"
                raise ValueError(f"{file}: labels {still.path} otherwise than {first_file} does; {remedy}")
    return [still for still, _ in stills.values()]


def _shapes(still: Still) -> set[Instance]:
    """Leave out what depends on the tracks, which each export has of its own."""
    return {instance._replace(track="", is_held=False) for instance in still.instances}


def _stills(file: Path, about: dict[str, Any], remarks: Remarks) -> list[Still]:
    """All images of one file."""
    images = _by_id(about["images"], "images")
    entries = _by_id(about.get("categories") or [], "categories")
    categories = {key: _category(entry, remarks) for key, entry in entries.items()}
    if bare := _labels_without_skeleton(entries, categories):
        remarks[f"without the categories that have no keypoints; {ONLY_SKELETONS}"] += bare
    instances = _instances(about[ANNOTATIONS], images, categories, remarks)
    paths = _image_paths([image["file_name"] for image in images.values()], file)
    return [
        Still(path, _size(image), instances[key], image["file_name"])
        for (key, image), path in zip(images.items(), paths, strict=True)
    ]


def _instances(
    annotations: list[dict[str, Any]],
    images: Collection[str],
    categories: dict[str, Category],
    remarks: Remarks,
) -> dict[str, tuple[Instance, ...]]:
    """The animals of each image, each with its track. Equal shapes are one animal."""
    instances: dict[str, dict[Instance, Instance]] = {key: {} for key in images}
    held = _held_shapes(annotations, images)
    for n, annotation in enumerate(annotations):
        key, called = _id(annotation["image_id"]), f"annotation {annotation.get('id', n)}"
        if key not in images:
            remarks["without the annotations whose images are not listed"].append(called)
        elif float(annotation.get("iscrowd") or 0):
            remarks["without the crowds"].append(called)
        elif instance := _instance(annotation, categories, called):
            track, is_interpolated = _track_of(annotation)
            instances[key][instance] = instance._replace(track=track, is_held=n in held)
            if is_interpolated and n not in held:
                remarks[INTERPOLATED].append(called)
        else:
            remarks["without the annotations that have no keypoints"].append(called)
    return {key: tuple(own.values()) for key, own in instances.items()}


def _labels_without_skeleton(
    entries: dict[str, dict[str, Any]], categories: dict[str, Category]
) -> list[str]:
    """Name the labels whose shapes CVAT has not exported. It gives them an empty list of keypoints."""
    parts = {part for category in categories.values() for part in category.parts}
    names = (categories[key].name for key, entry in entries.items() if entry.get("keypoints") == [])
    return [name for name in names if name not in parts]


def _held_shapes(annotations: list[dict[str, Any]], images: Iterable[str]) -> set[int]:
    """Find where CVAT repeats a track's last keyframe, as it does until the track or the video ends."""
    frames = {key: t for t, key in enumerate(images)}
    by_frame = sorted(range(len(annotations)), key=lambda n: frames.get(_id(annotations[n]["image_id"]), -1))
    previous: dict[str, Any] = {}
    copies: dict[str, set[int]] = defaultdict(set)
    for n in by_frame:
        track, is_interpolated = _track_of(annotations[n])
        keypoints = annotations[n].get("keypoints")
        if is_interpolated and keypoints == previous.get(track):
            copies[track].add(n)
        else:  # a change counts also without the flag of a keyframe
            previous[track], copies[track] = keypoints, set()
    return set().union(*copies.values())


def _without_held_shapes(
    stills: list[Still], individuals: dict[Category, str], remarks: Remarks
) -> list[Still]:
    """An animal has moved on since its last keyframe. Landmarks stay, and count wherever there is a label."""
    landmarks = {category for category, individual in individuals.items() if individual == NO_ANIMAL}
    labelled = []
    for still in stills:
        kept = tuple(one for one in still.instances if not one.is_held or one.category in landmarks)
        is_labelled = not all(one.is_held for one in kept)
        if is_labelled:
            labelled.append(still._replace(instances=kept))
        if not is_labelled or kept != still.instances:
            remarks[HELD].append(PureWindowsPath(still.name).name)
    return labelled


def _track_of(annotation: dict[str, Any]) -> tuple[str, bool]:
    """CVAT's id of a shape's track, and whether it is interpolated. A plain shape is no keyframe either."""
    attributes = annotation.get("attributes")
    if not isinstance(attributes, dict) or attributes.get("track_id") is None:
        return "", False
    return _id(attributes["track_id"]), attributes.get("keyframe") is False


def _id(value: Any) -> str:
    """Programs write the same id as 7, 7.0 or "7"."""
    return str(value).strip().removesuffix(".0")


def _by_id(entries: list[dict[str, Any]], what: str) -> dict[str, dict[str, Any]]:
    by_id: dict[str, dict[str, Any]] = {}
    for entry in entries:
        if by_id.setdefault(_id(entry["id"]), entry) != entry:
            raise ValueError(f"two of its {what} have the id {entry['id']}")
    return by_id


def _size(image: dict[str, Any]) -> tuple[int, int] | None:
    height, width = image.get("height"), image.get("width")
    return (int(height), int(width)) if height and width else None


def _category(entry: dict[str, Any], remarks: Remarks) -> Category:
    name, names = str(entry.get("name", entry["id"])), entry.get("keypoints") or []
    if not isinstance(names, list) or not all(isinstance(part, str | int) for part in names):
        raise ValueError(f"the category {name}: expected a list of names as its keypoints")
    parts = tuple(normalize("NFC", str(part)).strip() for part in names)
    if len(set(parts) - {""}) < len(parts):
        raise ValueError(f"the category {name}: expected a different name for each keypoint")

    # COCO counts the ends of an edge from 1, but some programs from 0.
    pairs = [tuple(map(_id, pair)) for pair in entry.get("skeleton") or ()]
    first = 0 if any("0" in pair for pair in pairs) else 1
    part_at = {part: part for part in parts} | {str(n): part for n, part in enumerate(parts, first)}
    edges = []
    for pair in pairs:
        if len(pair) == 2 and part_at.keys() >= set(pair):
            edges.append((part_at[pair[0]], part_at[pair[1]]))
        else:
            remarks["without the edges that do not join two keypoints"].append("-".join(pair))
    return Category(name, parts, tuple(edges))


def _instance(annotation: dict[str, Any], categories: dict[str, Category], called: str) -> Instance | None:
    """Read the keypoints of an annotation; None if none is labelled. Raises ValueError if they are amiss."""
    try:
        numbers = np.array(annotation.get("keypoints") or (), float).ravel()
    except (ValueError, TypeError) as error:
        raise ValueError(f"{called}: expected numbers as its keypoints") from error
    if not numbers.any():
        return None
    key = _id(annotation.get("category_id", next(iter(categories)) if len(categories) == 1 else None))
    if key not in categories or not categories[key].parts:
        raise ValueError(
            f"{called}: expected its category {key} in categories, with the names of its keypoints"
        )
    category = categories[key]
    if len(numbers) != 3 * len(category.parts):
        expected = f"x, y and visibility for each of the {len(category.parts)} keypoints of {category.name}"
        raise ValueError(f"{called}: expected {expected}, got {len(numbers)} numbers")

    # Exports of labels may have the score 1.
    score = None if annotation.get("score") is None else float(annotation["score"])
    has_flags = bool(np.isin(numbers[2::3], (UNLABELLED, OCCLUDED, VISIBLE)).all())
    if not has_flags and score is None:
        raise ValueError(f"{called}: expected 0, 1 or 2 as the visibility of each keypoint")
    rows = numbers.reshape(-1, 3)
    if not np.isfinite(rows[rows[:, 2] == VISIBLE]).all():
        raise ValueError(f"{called}: expected a finite x and y for each visible keypoint")
    keypoints = tuple(
        (x, y, visibility) if visibility and isfinite(x + y) and (x or y) else (0, 0, UNLABELLED)
        for x, y, visibility in rows.tolist()
    )
    if not any(visibility for _, _, visibility in keypoints):
        return None
    return Instance(category, keypoints, None if has_flags and score == 1 else score)


def _image_paths(names: Sequence[str], file: Path) -> list[str]:
    """Find images beside a file, or in the folder of its subset, or in that of the dataset's images."""
    home = Path(os.path.abspath(file)).parent
    is_apart = home.name.lower().startswith(ANNOTATIONS[:3])  # some shorten that folder's name
    roots = [home, home.parent] if is_apart else [home]
    parents = [root / name for root in roots for name in (*IMAGE_FOLDERS, "")]
    words = re.split(r"[_.\- ]", file.stem)  # as in person_keypoints_train2017
    subsets = [parent / "_".join(words[n:]) for n in range(len(words)) for parent in parents]
    subsets += [parent / words[0] for parent in parents]
    folders = [folder for folder in dict.fromkeys([home, *subsets, *parents]) if folder.is_dir()]
    expected = home.parent / IMAGE_FOLDERS[0] if is_apart else home
    uses = Counter(PureWindowsPath(name).name for name in set(names))

    def located(name: str) -> str:
        written = PureWindowsPath(name)
        forms = [written.as_posix()]
        if written.anchor and uses[written.name] == 1:  # a path of the machine where it was labelled
            forms.append(written.name)
        if not written.suffix and VIDEO_FRAME.fullmatch(written.name):
            forms += [forms[0] + ending for ending in FRAME_ENDINGS]
        found = (existing_spelling(folder / form) for form in forms for folder in folders)
        return str(next(filter(None, found), name if written.anchor else expected / forms[0]))

    return list(map(located, names))


def _individuals(stills: list[Still], remarks: Remarks) -> dict[Category, str]:
    """Decide which categories are the animals (""), and which are landmarks. The others are left out.

    The animals are those whose parts move most. A detector has one kind of body, and one set of landmarks.
    """
    centres: dict[frozenset[str], list[complex]] = defaultdict(list)
    categories: dict[frozenset[str], dict[Category, None]] = defaultdict(dict)
    repeated = set()
    for still in stills:
        bodies = [frozenset(instance.category.parts) for instance in still.instances]
        repeated |= {body for body, count in Counter(bodies).items() if count > 1}
        for body, instance in zip(bodies, still.instances, strict=True):
            points = [complex(x, y) for x, y, visibility in instance.keypoints if visibility]
            centres[body].append(sum(points) / len(points))
            categories[body][instance.category] = None
    movement = {body: np.abs(np.array(own) - np.mean(own)).sum() for body, own in centres.items()}

    individuals: dict[Category, str] = {}
    taken: set[str] = set()
    for body in sorted(movement, key=movement.__getitem__, reverse=True):
        names = [category.name for category in categories[body]]
        if taken and (body in repeated or body & taken):
            remarks["without the categories that have other keypoints than the animals"] += names
            continue
        if taken or len(movement) > 1 or len(set(names)) > 1:
            remarks[f"with these categories as {'landmarks' if taken else 'the animals'}"] += names
        individuals |= dict.fromkeys(categories[body], NO_ANIMAL if taken else "")
        taken |= body
    return individuals


def _animal_names(stills: list[Still], individuals: dict[Category, str]) -> dict[tuple[str, str], str]:
    """Name a video's animals by their categories and tracks, if each such pair is one of several animals.

    There are more pairs than animals if a track ends and another goes on.
    """
    by_frame = [
        [(one.category.name, one.track) for one in still.instances if individuals.get(one.category) == ""]
        for still in stills
    ]
    pairs = list(dict.fromkeys(pair for own in by_frame for pair in own))
    has_doubles = any(len(set(own)) < len(own) for own in by_frame)
    if has_doubles or not 1 < len(pairs) == max(map(len, by_frame)):
        return {}
    names = {}
    for category, track in pairs:
        tracks = sorted((own for name, own in pairs if name == category), key=lambda own: (len(own), own))
        names[category, track] = category if len(tracks) == 1 else f"{category}{tracks.index(track) + 1}"
    return names if len(set(names.values()) - {NO_ANIMAL}) == len(names) else {}


def _labels(
    still: Still,
    frame: int | None,
    individuals: dict[Category, str],
    animals: dict[tuple[str, str], str],
    visible: int,
) -> Iterator[Label]:
    """Yield a label for every keypoint of each annotation, so that a repeated part starts the next animal."""
    folder = PureWindowsPath(still.path).parent.as_posix()
    stills = StoredVideo(folder_of(still.path), folder, still.size, is_stills=True)
    # CVAT does not name the video, and a job lists only some of its frames, so its length is not known.
    video = stills if frame is None else StoredVideo(size=still.size)
    number = nan if frame is None else frame
    for category, keypoints, score, track, _ in still.instances:
        if category not in individuals:
            continue
        individual = individuals[category] or animals.get((category.name, track), "")
        for part, (x, y, visibility) in zip(category.parts, keypoints, strict=True):
            label = Label(part, number, nan, nan, individual, video=video, image=still.path)
            if visibility != UNLABELLED:
                label = label._replace(x=x + PIXEL_CENTRE, y=y + PIXEL_CENTRE)
            if score is not None:
                yield label._replace(provenance=Provenance.PREDICTED, confidence=score)
            elif visibility == UNLABELLED:
                yield label._replace(provenance=Provenance.HIDDEN, is_skipped=True)
            else:
                yield label if visibility == visible else label._replace(provenance=Provenance.OCCLUDED)


FORMAT = LabelFormat(title="COCO's keypoints (.json)", endings=(".json",), read=read)
