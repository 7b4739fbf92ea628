"""COCO's keypoints, as CVAT, Roboflow and MMPose write them: a .json, or the folder of a dataset."""

import json
import os
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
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


class Still(NamedTuple):
    """An image with its annotations."""

    path: str  # on this machine, or where it is missing
    size: tuple[int, int] | None
    instances: tuple[Instance, ...]


Remarks = defaultdict[str, list[str]]  # what is to be said, and of which things


def read(path: Path, _video: LabelledVideo) -> LabelFile | None:
    """Each annotation is an animal without a name. The images are stills, also if they are of a video."""
    documents = {file: about for file in json_files(path) if (about := _document(file)) is not None}
    if not documents:
        return None
    remarks: Remarks = defaultdict(list)
    with_keypoints = {file: about for file, about in documents.items() if _has_keypoints(about)}
    if not with_keypoints:
        raise ValueError(f"{path}: has no annotation with keypoints; export it as COCO Keypoints")

    stills = _each_image_once(with_keypoints, remarks)
    if turned := orientations_of({still.path: Path(still.path) for still in stills}):
        remarks[TURNED] = [Path(image).name for image in turned]
    individuals = _individuals(stills, remarks)
    visibilities = {point[2] for still in stills for one in still.instances for point in one.keypoints}
    visible = VISIBLE if VISIBLE in visibilities else OCCLUDED
    labels = [label for still in stills for label in _labels(still, individuals, visible)]
    edges = dict.fromkeys(edge for category in individuals for edge in category.edges)
    names = [file.relative_to(path).as_posix() for file in with_keypoints if file != path]
    said = [f"read from {listed(names)}"] if names else []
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


def _each_image_once(documents: dict[Path, dict[str, Any]], remarks: Remarks) -> list[Still]:
    """The annotated images of all files. Raises ValueError if one is annotated twice, in different ways."""
    stills: dict[str, tuple[Still, Path]] = {}
    unlabelled = []
    for file, about in documents.items():
        try:
            read = _stills(file, about, remarks)
        except (*DAMAGED, OverflowError) as error:
            cause = f"it lacks {error}" if isinstance(error, KeyError) else error
            raise ValueError(f"{file}: is a damaged file of COCO ({cause})") from error
        unlabelled += [still.path for still in read if not still.instances]
        for still in filter(lambda still: still.instances, read):
            first, first_file = stills.setdefault(still.path, (still, file))
            if set(first.instances) != set(still.instances):
                remedy = "remove one of its entries" if first_file == file else "give only one of these files"
                raise ValueError(f"{file}: labels {still.path} otherwise than {first_file} does; {remedy}")
    # CVAT lists the images that nobody has looked at, too, so they need not be empty.
    if names := [PureWindowsPath(path).name for path in unlabelled if path not in stills]:
        remarks["without the images that have no keypoints"] = names
    return [still for still, _ in stills.values()]


def _stills(file: Path, about: dict[str, Any], remarks: Remarks) -> list[Still]:
    """All images of one file."""
    images = _by_id(about["images"], "images")
    entries = _by_id(about.get("categories") or [], "categories")
    categories = {key: _category(entry, remarks) for key, entry in entries.items()}
    instances: dict[str, dict[Instance, None]] = {key: {} for key in images}
    for n, annotation in enumerate(about[ANNOTATIONS]):
        key, called = _id(annotation["image_id"]), f"annotation {annotation.get('id', n)}"
        if key not in images:
            remarks["without the annotations whose images are not listed"].append(called)
        elif float(annotation.get("iscrowd") or 0):
            remarks["without the crowds"].append(called)
        elif instance := _instance(annotation, categories, called):
            instances[key][instance] = None
            if _is_interpolated(annotation):
                remarks[INTERPOLATED].append(called)
        else:
            remarks["without the annotations that have no keypoints"].append(called)

    paths = _image_paths([image["file_name"] for image in images.values()], file)
    return [
        Still(path, _size(image), tuple(instances[key]))
        for (key, image), path in zip(images.items(), paths, strict=True)
    ]


def _is_interpolated(annotation: dict[str, Any]) -> bool:
    """Read CVAT's mark. It is only reported, as a person may have checked such a frame."""
    attributes = annotation.get("attributes")
    return isinstance(attributes, dict) and attributes.get("keyframe") is False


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


def _labels(still: Still, individuals: dict[Category, str], visible: int) -> Iterator[Label]:
    """Yield a label for every keypoint of each annotation, so that a repeated part starts the next animal."""
    folder = PureWindowsPath(still.path).parent.as_posix()
    video = StoredVideo(folder_of(still.path), folder, still.size, is_stills=True)
    for category, keypoints, score in still.instances:
        if category not in individuals:
            continue
        for part, (x, y, visibility) in zip(category.parts, keypoints, strict=True):
            label = Label(part, nan, nan, nan, individuals[category], video=video, image=still.path)
            if visibility != UNLABELLED:
                label = label._replace(x=x + PIXEL_CENTRE, y=y + PIXEL_CENTRE)
            if score is not None:
                yield label._replace(provenance=Provenance.PREDICTED, confidence=score)
            elif visibility == UNLABELLED:
                yield label._replace(provenance=Provenance.HIDDEN, is_skipped=True)
            else:
                yield label if visibility == visible else label._replace(provenance=Provenance.OCCLUDED)


FORMAT = LabelFormat(title="COCO's keypoints (.json)", endings=(".json",), read=read)
