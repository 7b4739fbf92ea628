"""A project of DeepLabCut: ``config.yaml``, and a table in ``labeled-data/<video>`` for each video."""

from pathlib import Path
from typing import Any
from unicodedata import normalize

import yaml

from retracker.media.labels.records import Label, LabelFile, LabelledVideo, StoredVideo, listed
from retracker.media.labels.tables import read_label_table
from retracker.media.text_tables import open_text

CONFIG, LABELED_DATA, TABLES = "config.yaml", "labeled-data", "CollectedData*"


def is_project(path: Path) -> bool:
    """Whether this stands for a whole project, as a folder or a configuration does."""
    return path.is_dir() or _is_configuration(path)


def project_tables(path: Path) -> list[Path]:
    """The files of labels of a project, which a folder, a configuration or one of these files names."""
    if _is_configuration(path):
        folders = [path.parent / LABELED_DATA]
    elif path.is_dir():
        folders = (
            [path / LABELED_DATA, path] if path.resolve().name == LABELED_DATA else [path / LABELED_DATA]
        )
    else:
        is_in_project = path.match(f"{TABLES}.csv") and path.is_file() and configuration_of(path).is_file()
        return [path] if is_in_project else []
    files = [file for folder in folders for file in folder.glob(f"*/{TABLES}")] or list(path.glob(TABLES))
    # The .csv stands for the .h5 of its name.
    tables = {file.with_suffix(".csv") for file in files if file.suffix in (".csv", ".h5")}
    return sorted(table if table.is_file() else table.with_suffix(".h5") for table in tables)


def read_deeplabcut(path: Path, tables: list[Path]) -> LabelFile:
    """The labels in these tables of a project. One that cannot be read does not cost the others."""
    scorer, videos, remark = _read_configuration(path, tables[0])
    by_folder: dict[Path, list[Path]] = {}
    for table in tables:
        by_folder.setdefault(table.parent, []).append(table)
    labels: list[Label] = []
    unreadable: dict[str, str] = {}
    unused: list[str] = []
    for folder, files in by_folder.items():
        # DeepLabCut itself learns only from the table of the project's scorer.
        table = next((file for file in files if file.stem == f"CollectedData_{scorer}"), files[0])
        unused += [file.name for file in files if file != table]
        home, own = folder.resolve().parent, StoredVideo(normalize("NFC", folder.resolve().name))
        try:
            stored = _table_labels(table)
        except (ValueError, OSError) as error:
            unreadable[own.name] = str(error)
            continue
        for label in stored:
            video = label.video if label.video.name else own
            image = label.image and f"{home}/{video.name}/{label.image.rpartition('/')[2]}"
            labels.append(label._replace(video=videos.get(video.name, video), image=image))
    other_scorers = f"without the tables of other scorers ({listed(unused)})" if unused else ""
    return LabelFile("DeepLabCut", labels, ", ".join(filter(None, [remark, other_scorers])), unreadable)


def _table_labels(table: Path) -> list[Label]:
    if table.suffix == ".h5":  # pandas stores pickles, which may run code
        hint = "saving the labels in DeepLabCut writes both"
        raise ValueError(f"{table}: expected the .csv of the same name beside it ({hint})")
    stored = read_label_table(table, LabelledVideo(None))
    if stored is None or stored.program != "DeepLabCut":
        raise ValueError(f"{table}: expected DeepLabCut's rows scorer, bodyparts and coords")
    return list(stored.labels)


def _is_configuration(path: Path) -> bool:
    return path.suffix.lower() in (".yaml", ".yml") and path.is_file()


def configuration_of(table: Path) -> Path:
    """Where that of a table's project is, if it has one."""
    return table.resolve().parent.parent.parent / CONFIG


def _read_configuration(path: Path, table: Path) -> tuple[str, dict[str, StoredVideo], str]:
    """The scorer, the videos by their names, and a remark. The labels can do without all of it."""
    file = path if _is_configuration(path) else configuration_of(table)
    if not file.is_file():
        return "", {}, ""
    try:
        with open_text(file, code_page="cp1252") as text:
            config = yaml.load(text, yaml.BaseLoader)  # all values stay text
        videos = [_stored_video(*entry) for entry in (config.get("video_sets") or {}).items()]
    except (yaml.YAMLError, ValueError, AttributeError, TypeError):
        return "", {}, f"without {file.name}, which is damaged"
    by_name: dict[str, StoredVideo] = {}
    for video in videos:
        by_name[video.name] = StoredVideo(video.name, is_ambiguous=True) if video.name in by_name else video
    return str(config.get("scorer", "")), by_name, ""


def _stored_video(path: str, settings: Any) -> StoredVideo:
    """An entry of ``video_sets``. Its crop applies only if frames were extracted with cropping."""
    video = StoredVideo.at(path)
    try:
        left, right, top, bottom = map(int, settings["crop"].split(","))
    except (ValueError, LookupError, TypeError, AttributeError):
        return video
    return video._replace(crop=(left, top, right, bottom))
