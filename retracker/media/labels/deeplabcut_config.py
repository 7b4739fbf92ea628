"""The configuration of a project of DeepLabCut or Lightning Pose: what it says of the labels, and ours."""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import date
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple
from unicodedata import normalize

import yaml

from retracker.media.files import write_text
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Edges, StoredVideo, stem_of
from retracker.media.text_tables import open_text

CONFIG = "config.yaml"
SCORER = "retracker"  # the annotator, in the files that we write
MAX_CONFIG_BYTES = 2**22  # some 20,000 videos
UNREADABLE = (yaml.YAMLError, ValueError, AttributeError, TypeError, RecursionError)
LIGHTNING_PROJECT = "project.yaml"  # of Lightning Pose's app
CROPPED = "_cropped"  # ends the names under which DeepLabCut 2.2 lists its random crops of labelled frames
# What a new project has, until its user edits it.
TEMPLATE_PARTS = ("bodypart1", "bodypart2", "bodypart3", "objectA")
TEMPLATE_INDIVIDUALS = ("individual1", "individual2", "individual3")
TEMPLATE_VIDEO = "WILL BE AUTOMATICALLY UPDATED BY DEMO CODE"  # in DeepLabCut's examples
# Those of a new project. DeepLabCut up to 3.0.0 has no defaults, and takes TensorFlow if no engine is named.
SETTINGS = {
    "engine": "pytorch",
    "iteration": 0,
    "TrainingFraction": [0.95],
    "default_net_type": "resnet_50",
    "snapshotindex": -1,
    "detector_snapshotindex": -1,
    "batch_size": 8,
    "detector_batch_size": 1,
    "start": 0,
    "stop": 1,
    "numframes2pick": 20,
    "cropping": False,
    "move2corner": True,
    "corner2move2": [50, 50],
    "pcutoff": 0.6,
    "dotsize": 6,
    "alphavalue": 0.7,
    "colormap": "rainbow",
    "skeleton_color": "black",
}


class Configuration(NamedTuple):
    """What ``config.yaml`` says of the labels. They can do without all of it."""

    scorer: str = ""
    videos: tuple[StoredVideo, ...] = ()
    parts: tuple[str, ...] = ()  # none if they are still those of the template
    landmarks: tuple[str, ...] = ()  # its uniquebodyparts
    individuals: tuple[str, ...] = ()
    edges: Edges = ()
    remark: str = ""


def read_configuration(file: Path) -> Configuration:
    """That of a project; of a damaged file, only a remark."""
    if not file.is_file():
        return Configuration()
    if file.stat().st_size > MAX_CONFIG_BYTES:
        return Configuration(remark=f"without {file.name}, which has more than {MAX_CONFIG_BYTES >> 20} MB")
    try:
        config = _load(file)
        is_multi = config.get("multianimalproject", "").lower() == "true"
        parts = _names(config.get("multianimalbodyparts" if is_multi else "bodyparts"))
        landmarks = _names(config.get("uniquebodyparts")) if is_multi else ()
        return Configuration(
            scorer=normalize("NFC", config.get("scorer", "")).strip(),
            videos=_videos(config),
            parts=() if parts in (TEMPLATE_PARTS, TEMPLATE_PARTS[:-1]) else parts,
            landmarks=landmarks,
            individuals=_names(config.get("individuals")) if is_multi else (),
            edges=without_template_edges(_edges(config.get("skeleton")), {*parts, *landmarks}),
        )
    except UNREADABLE:
        return Configuration(remark=f"without {file.name}, which is damaged")


def without_template_edges(edges: Edges, parts: Collection[str]) -> Edges:
    """Drop the lines to those of the template's parts that are not among these."""
    unused = set(TEMPLATE_PARTS).difference(parts)
    return tuple(edge for edge in edges if unused.isdisjoint(edge))


def view_names(project: Path) -> tuple[str, ...]:
    """The cameras that a project of Lightning Pose declares, for its app or for its training."""
    for file in (project / LIGHTNING_PROJECT, project / CONFIG):
        with suppress(OSError, *UNREADABLE):
            config = _load(file) if file.stat().st_size <= MAX_CONFIG_BYTES else {}
            if views := _names(config.get("data", config).get("view_names")):
                return views
    return ()


def _load(file: Path) -> Any:
    with open_text(file, code_page="cp1252") as text:
        return yaml.load(text, yaml.BaseLoader)  # all values stay text


def _videos(config: dict[str, Any]) -> tuple[StoredVideo, ...]:
    """Where DeepLabCut 2.2 has cropped the labelled frames, it lists the true videos under another key."""
    originals, further = (config.get(key) or {} for key in ("video_sets_original", "video_sets"))
    no_videos = {TEMPLATE_VIDEO, *(stem_of(path) + CROPPED for path in originals)}
    entries = originals | {path: one for path, one in further.items() if stem_of(path) not in no_videos}
    return tuple(_stored_video(*entry) for entry in entries.items())


def _names(entries: Any) -> tuple[str, ...]:
    # Of a list that stands for a text, aliases may make billions of entries: it is never spelt out.
    return tuple(normalize("NFC", name).strip() for name in entries) if isinstance(entries, list) else ()


def _edges(skeleton: Any) -> Edges:
    """An entry of more than two parts is a chain. One that is no list of parts does not cost the labels."""
    edges: list[tuple[str, str]] = []
    for chain in {id(entry): entry for entry in skeleton or ()}.values():  # an alias counts once
        with suppress(TypeError):
            edges += pairwise(_names(chain))
    return tuple(dict.fromkeys(edges))


def _stored_video(path: str, settings: Any) -> StoredVideo:
    """An entry of ``video_sets``. Its crop applies only if frames were extracted with cropping."""
    video = StoredVideo.at(path)
    try:
        left, right, top, bottom = map(int, settings["crop"].split(","))
    except ValueError, LookupError, TypeError, AttributeError:
        return video
    return video._replace(crop=(left, top, right, bottom))


def write_configuration(
    project: Path,
    videos: Sequence[StoredVideo],
    individuals: Sequence[str],
    parts: Sequence[str],
    landmarks: Sequence[str] = (),
    edges: Edges = (),
    *,
    scorer: str = SCORER,
) -> None:
    """Write ``config.yaml``, with all that DeepLabCut reads to label frames, to train and to analyse."""
    today = date.today()
    is_multi = any(individual not in ("", NO_ANIMAL) for individual in individuals)
    config: dict[str, object] = {
        "Task": project.absolute().name,
        "scorer": scorer,
        "date": f"{today:%b}{today.day}",
        "multianimalproject": is_multi,
        "project_path": ".",  # DeepLabCut fills it in when it opens the file
        "video_sets": {one.path: {"crop": "0, {1}, 0, {0}".format(*one.size or (0, 0))} for one in videos},
        "bodyparts": "MULTI!" if is_multi else [*parts, *landmarks],
    }
    if is_multi:
        config |= {
            "individuals": list(individuals),
            "multianimalbodyparts": list(parts),
            "uniquebodyparts": list(landmarks),
            "identity": False,
            "default_track_method": "ellipse",
        }
    config["skeleton"] = list(map(list, edges))
    config["default_augmenter"] = "albumentations" if is_multi else "default"
    text = yaml.dump(config | SETTINGS, Dumper=_Quoting, allow_unicode=True, sort_keys=False)
    write_text(project / CONFIG, text)


class _Quoting(yaml.SafeDumper):
    """DeepLabCut reads YAML 1.2, in which 08 and 1e3 are numbers. PyYAML, of YAML 1.1, leaves them bare."""


_Quoting.add_implicit_resolver("tag:yaml.org,2002:float", re.compile(r"[-+.\d]"), list("-+.0123456789"))
