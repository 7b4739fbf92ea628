"""The configuration of a project of DeepLabCut or Lightning Pose: what it says of the labels, and ours."""

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import date
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple
from unicodedata import normalize

import yaml

from retracker.media.files import write_text
from retracker.media.labels.records import Edges, StoredVideo
from retracker.media.text_tables import open_text

CONFIG = "config.yaml"
SCORER = "retracker"  # the annotator, in the files that we write
MAX_CONFIG_BYTES = 2**22  # some 20,000 videos


class Configuration(NamedTuple):
    """What ``config.yaml`` says of the labels. They can do without all of it."""

    scorer: str = ""
    videos: tuple[StoredVideo, ...] = ()
    parts: tuple[str, ...] = ()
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
        with open_text(file, code_page="cp1252") as text:
            config = yaml.load(text, yaml.BaseLoader)  # all values stay text
        videos = tuple(_stored_video(*entry) for entry in (config.get("video_sets") or {}).items())
        is_multi = config.get("multianimalproject", "").lower() == "true"
        return Configuration(
            scorer=normalize("NFC", config.get("scorer", "")).strip(),
            videos=videos,
            parts=_names(config.get("multianimalbodyparts" if is_multi else "bodyparts")),
            landmarks=_names(config.get("uniquebodyparts")) if is_multi else (),
            individuals=_names(config.get("individuals")) if is_multi else (),
            edges=_edges(config.get("skeleton")),
        )
    except (yaml.YAMLError, ValueError, AttributeError, TypeError, RecursionError):
        return Configuration(remark=f"without {file.name}, which is damaged")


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
    except (ValueError, LookupError, TypeError, AttributeError):
        return video
    return video._replace(crop=(left, top, right, bottom))


def write_configuration(
    project: Path,
    videos: Sequence[StoredVideo],
    individuals: Sequence[str],
    parts: Sequence[str],
    landmarks: Sequence[str] = (),
    edges: Edges = (),
) -> None:
    """``config.yaml``, with the keys that DeepLabCut needs to extract and to label further frames."""
    crops = {video.path: {"crop": "0, {1}, 0, {0}".format(*video.size or (0, 0))} for video in videos}
    is_multi, today = any(individuals), date.today()
    config: dict[str, object] = {
        "Task": project.name,
        "scorer": SCORER,
        "date": f"{today:%b}{today.day}",
        "iteration": 0,
    }
    config |= {"project_path": str(project.absolute()), "video_sets": crops, "multianimalproject": is_multi}
    config["bodyparts"] = "MULTI!" if is_multi else [*parts, *landmarks]
    if is_multi:
        config |= {
            "individuals": list(individuals),
            "multianimalbodyparts": list(parts),
            "uniquebodyparts": list(landmarks),
        }
    config |= {"start": 0, "stop": 1, "numframes2pick": 20, "cropping": False}
    config |= {"skeleton": list(map(list, edges)), "dotsize": 6, "pcutoff": 0.6, "colormap": "rainbow"}
    write_text(project / CONFIG, yaml.dump(config, Dumper=_Quoting, allow_unicode=True, sort_keys=False))


class _Quoting(yaml.SafeDumper):
    """DeepLabCut reads YAML 1.2, in which 08 and 1e3 are numbers. PyYAML, of YAML 1.1, leaves them bare."""


_Quoting.add_implicit_resolver("tag:yaml.org,2002:float", re.compile(r"[-+.\d]"), list("-+.0123456789"))
