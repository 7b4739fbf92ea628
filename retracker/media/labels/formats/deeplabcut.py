"""DeepLabCut and Lightning Pose: tables of labels or of predictions, and the projects that hold them.

A project of DeepLabCut has ``config.yaml``, and a table in ``labeled-data/<video>`` for each video. One of
Lightning Pose has ``CollectedData.csv`` beside ``labeled-data``, or one such table for each camera.
"""

import csv
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from math import dist, isnan, nan
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

import numpy as np

from retracker.media.files import replacing
from retracker.media.labels import MIN_CONFIDENCE, PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, hdf5_names
from retracker.media.labels.deeplabcut_config import (
    CONFIG,
    CROPPED,
    LIGHTNING_PROJECT,
    SCORER,
    TEMPLATE_INDIVIDUALS,
    TEMPLATE_PARTS,
    Configuration,
    read_configuration,
    view_names,
    without_template_edges,
)
from retracker.media.labels.deeplabcut_layout import cells_of, columns_of, levels_of, lines_of, sheet_of
from retracker.media.labels.deeplabcut_metadata import pickles_beside
from retracker.media.labels.formats.napari import MOVED_PX
from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.records import (
    EXTRACTED_FRAME,
    NO_VIDEO,
    UNSCORED,
    Export,
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
    TableReader,
    UnknownFormat,
    existing_spelling,
    folder_of,
    listed,
    stem_of,
)
from retracker.media.labels.stored_pixels import orientations_of, remark_on_turning, upright
from retracker.media.pandas_hdf import DEEPLABCUT_KEY, read_hdf, write_hdf
from retracker.media.text_tables import Row, Sheet, open_sheet, unescape_formula

PROGRAM = "DeepLabCut"
LABELED_DATA, TABLE = "labeled-data", "CollectedData"
DRAWN = re.compile(r".+(DLC|DeepCut|_superanimal)_.+_(labeled|full).*")  # a video with predictions drawn in
TRACKED = "tracked_frames.csv"  # a copy of the labels that propose or napari saved and nobody placed
TRACKED_SUMS = "tracked_frames.json"  # what releases up to 0.4.0 wrote in its place
RESULT = re.compile(r"(.+?)(?:DLC|DeepCut)_.*[sS]huffle\d")  # how predictions are named after the video
RANDOM_CROP = re.compile(r".+c\d+")  # DeepLabCut 2.2 names those of img042 img042c0, img042c1 and so on
LIGHTNING_FRAME = re.compile(r"frame(\d+)")  # besides img042, as Lightning Pose's manual names a frame
DATED = re.compile(r"^_[\d-]+(?=_)")  # how its users name the backups of their tables
UNLABELLED, SEEN = 0, 2  # in Lightning Pose's column visible; 1 is occluded
ROUNDED_PX = 1.0  # by which a spreadsheet may move a label when it saves fewer digits
MAX_ROWS = 10**8  # of predictions: more than a month of video


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    """A project, a part of one, or an .h5."""
    if tables := project_tables(path):
        return _project(path, tables)
    if _is_configuration(path) and path.name != CONFIG and not (path.parent / LABELED_DATA).is_dir():
        raise UnknownFormat(f"{path}: belongs to no project of DeepLabCut")
    is_new_project = (path / CONFIG).is_file() and not any(path.rglob("*.npz"))  # else a tracks_folder
    if _is_configuration(path) or is_new_project or (path / LABELED_DATA).is_dir():
        where = f"{LABELED_DATA}/*/{TABLE}_*.csv"
        raise ValueError(f"{path}: as a project of DeepLabCut, it has no labels yet ({where})")
    if not hdf5_names(path) & {"PYTABLES_FORMAT_VERSION", DEEPLABCUT_KEY}:
        return None
    text = path.with_suffix(".csv")
    table = text if text != path and text.is_file() else path
    file = _project(table, [table]) if project_tables(table) else read_table(table, video)
    return (
        file
        if table == path
        else file._replace(remark=_joined(f"read from {text.name}", file.remark), lines={})
    )


def table_reader(header: list[str], _above: list[list[str]]) -> TableReader | None:
    return _table if header[0].lower() == "coords" and "x" in map(str.lower, header) else None


def project_tables(path: Path) -> list[Path]:
    """The files of labels of a project, which a folder, a configuration or one of these files names."""
    if path.is_file() and not _is_configuration(path):
        return [path] if path.match(f"{TABLE}*.csv") and configuration_of(path).is_file() else []
    root = path.parent if _is_configuration(path) else path
    if views := _lightning_tables(root):
        return views
    folder = root if _absolute(root).name == LABELED_DATA else root / LABELED_DATA
    files = list(folder.glob(f"*/{TABLE}*")) or list(root.glob(f"{TABLE}*"))
    # The .csv stands for the .h5 of its name.
    tables = {file.with_suffix(".csv") for file in files if file.suffix in (".csv", ".h5")}
    return sorted(table if table.is_file() else table.with_suffix(".h5") for table in tables)


def _lightning_tables(root: Path) -> list[Path]:
    """The tables from which Lightning Pose trains, one for each camera; none in a project of DeepLabCut."""
    if not any(root.glob("*.csv")) or read_configuration(root / CONFIG).scorer:
        return []
    for prefix in (f"{TABLE}_", ""):
        declared = {f"{prefix}{view}.csv" for view in view_names(root)}
        if tables := sorted(file for file in root.glob("*.csv") if normalize("NFC", file.name) in declared):
            return tables
    if (root / f"{TABLE}.csv").is_file():
        return [root / f"{TABLE}.csv"]
    if not (root / LABELED_DATA).is_dir() or any(root.glob(f"{LABELED_DATA}/*/{TABLE}*")):
        return []

    # Its frames for testing are in top_new beside top, and a backup in 20260104_top.
    views = {file.stem.removeprefix(TABLE): file for file in sorted(root.glob(f"{TABLE}_*.csv"))}
    copies = {f"{view}_new" for view in views}
    copies |= {view for view in views if DATED.sub("", view) in views.keys() - {view}}
    return [file for view, file in views.items() if view not in copies]


def configuration_of(table: Path) -> Path:
    """Where that of a table's project is, if it has one. Its folder may be a link to anywhere."""
    seen = _absolute(table).parent.parent.parent / CONFIG
    return seen if seen.is_file() else table.resolve().parent.parent.parent / CONFIG


def _absolute(path: Path) -> Path:
    return Path(os.path.abspath(path))  # it follows no link


def _is_configuration(path: Path) -> bool:
    return path.suffix.lower() in (".yaml", ".yml") and path.is_file()


def _joined(*remarks: str) -> str:
    return ", ".join(dict.fromkeys(filter(None, remarks)))


def _folder_name(table: Path) -> str:
    return normalize("NFC", _absolute(table).parent.name)


# Projects.


def _project(path: Path, tables: list[Path]) -> LabelFile:
    """The labels that DeepLabCut would learn from. A table that cannot be read does not cost the others."""
    config = read_configuration(path if _is_configuration(path) else configuration_of(tables[0]))
    are_views = tables == _lightning_tables(tables[0].parent)
    tables, unreadable, passed_over = (tables, {}, "") if are_views else _counting_tables(tables, config)
    videos = _by_name(config.videos)

    rows: list[list[Label]] = []
    copied: list[list[Label]] = []  # rows of the images of another folder
    disputed = []  # folders whose two tables differ
    remarks = [config.remark, passed_over, _further_tables(path, tables), _misnamed_tables(path)]
    lines: Mapping[str, int] = {}
    for table in tables:
        own = _folder_name(table)
        try:
            file = read_table(table)
            images = _by_image(file.labels)
        except (ValueError, OSError) as error:
            unreadable[table.name if are_views else own] = str(error)
            continue
        remarks += [file.remark, _passed_over_images(table, images)]
        if _differs_from_hdf(table, images):
            disputed.append(own)
        lines = file.lines if table == path else lines
        for labels in images:
            name = labels[0].video.name or own
            video = videos.get(name, StoredVideo(name))
            (rows if name == own else copied).append([label._replace(video=video) for label in labels])

    labels, twice = _each_image_once([*rows, *copied])
    labels, unlisted = _of_listed_parts(labels, config)
    remark = _joined(*remarks, _on_disputed(disputed), unlisted, twice)
    file = LabelFile(PROGRAM, labels, remark, unreadable=unreadable, lines=lines, edges=config.edges)
    return _without_placeholders(file, config)


def _by_name(videos: Iterable[StoredVideo]) -> dict[str, StoredVideo]:
    named: dict[str, StoredVideo] = {}
    for video in videos:
        named[video.name] = StoredVideo(video.name, is_ambiguous=True) if video.name in named else video
    return named


def _without_placeholders(file: LabelFile, config: Configuration) -> LabelFile:
    """Drop the empty columns of the template's parts and individuals, and its lines to them."""
    labels = list(file.labels)
    placed = [label for label in labels if not (isnan(label.x) and isnan(label.y))]
    if not placed:
        return file
    parts = {label.part for label in placed}
    idle_parts = set(TEMPLATE_PARTS) - parts
    is_template = config.individuals == TEMPLATE_INDIVIDUALS
    idle_animals = set(config.individuals if is_template else ()) - {label.individual for label in placed}
    return file._replace(
        labels=[one for one in labels if one.part not in idle_parts and one.individual not in idle_animals],
        # The names of points have their individual if the project has several.
        individuals=tuple(dict.fromkeys(label.individual for label in labels if label.individual)),
        edges=without_template_edges(file.edges, parts),
    )


def _further_tables(path: Path, tables: list[Path]) -> str:
    """Name the tables that lie where the project's program does not look, as after a conversion."""
    root = path.parent if _is_configuration(path) else path
    is_project = (root / LABELED_DATA).is_dir() or (root / f"{TABLE}.csv").is_file()
    at_top = sorted(root.glob(f"{TABLE}*.csv")) if is_project else []
    below = sorted(root.glob(f"{LABELED_DATA}/*/{TABLE}*.csv")) if tables[0].parent == root else []
    below += sorted(root.glob(f"{LABELED_DATA}/*/*/{TABLE}*.csv"))  # unzipping may add a folder
    names = listed(table.relative_to(root).as_posix() for table in at_top + below if table not in tables)
    return names and f"without {names} (to use a further table, give it as a source of its own)"


def _misnamed_tables(path: Path) -> str:
    """Name what a spreadsheet may have saved in a folder that lacks its table."""
    root = path.parent if _is_configuration(path) else path
    folders = (folder for folder in sorted(root.glob(f"{LABELED_DATA}/*/")) if not project_tables(folder))
    files = (file for folder in folders for file in sorted(folder.glob("[!.]*")))
    names = listed(f"{file.parent.name}/{file.name}" for file in files if _is_edited_table(file))
    return names and f"without {names} (save a table of labels as {TABLE}_<scorer>.csv)"


def _is_edited_table(file: Path) -> bool:
    """Only people save spreadsheets there. Programs write a .csv of frames, too, so its header decides."""
    if file.name.startswith(("machinelabels", TRACKED)) or RESULT.match(file.name):
        return False
    if file.suffix.lower() != ".csv":
        return file.suffix.lower() in (".xls", ".xlsx", ".ods", ".numbers")
    try:
        return open_sheet(file, table_reader) is not None
    except ValueError, OSError:
        return False


def _passed_over_images(table: Path, images: list[list[Label]]) -> str:
    """Remark on rows that name another folder although their table's own has such images."""
    own = _folder_name(table)
    foreign = [labels[0] for labels in images if labels[0].video.name not in ("", own)]
    named = {one.video.name for one in foreign if (table.parent / PureWindowsPath(one.image).name).is_file()}
    if not named or _absolute(table).parent.parent.name != LABELED_DATA:
        return ""
    remedy = f"if they are of the images in {own}, write that name into the rows"
    return f"with rows of the folder {own} on frames of {listed(sorted(named))}, which they name ({remedy})"


def _of_listed_parts(labels: list[Label], config: Configuration) -> tuple[list[Label], str]:
    """Keep the labels of the configuration's parts, or all if these have none. Returns a remark, too."""
    parts = {*config.parts, *config.landmarks}
    known = [label for label in labels if label.part in parts]
    if not (config.parts and any(label.has_position for label in known)):
        return labels, ""
    unknown = {label.part: None for label in labels if label.has_position and label.part not in parts}
    if unknown:
        return known, f"without the parts that {CONFIG} does not list ({listed(unknown)})"
    return known, ""


def _on_disputed(folders: list[str]) -> str:
    remedy = "to use the .h5, as DeepLabCut does, move the .csv away"
    return f"from the .csv where the .h5 has other labels ({listed(folders)}; {remedy})" if folders else ""


def _differs_from_hdf(table: Path, images: list[list[Label]]) -> bool:
    """Tell whether only one of a folder's two tables was edited. An unreadable .h5 tells nothing."""
    hdf = table.with_suffix(".h5")
    if hdf == table or not hdf.is_file():
        return False
    try:
        other = _positions(read_table(hdf).labels)
    except ValueError, OSError:
        return False
    own = _positions(label for labels in images for label in labels)
    return own.keys() != other.keys() or any(dist(own[cell], other[cell]) > ROUNDED_PX for cell in own)


def _positions(labels: Iterable[Label]) -> dict[tuple, tuple[float, float]]:
    return {(one.image, one.individual, one.part): (one.x, one.y) for one in labels if one.has_position}


def _counting_tables(tables: list[Path], config: Configuration) -> tuple[list[Path], dict[str, str], str]:
    """One table for each folder that counts; why other folders do not; and a remark on the other tables.

    DeepLabCut reads the scorer's table of each video in its configuration, and all folders if it finds none.
    """
    names = {name.casefold() for video in config.videos for name in _folder_names(video)}
    cropped = {_folder_name(table).removesuffix(CROPPED) for table in tables if _has_crops(table)}
    for name in map(str.casefold, cropped):
        if names & {name, name + CROPPED}:  # its versions differ in which of the two they list
            names |= {name, name + CROPPED}
    copies = [name + CROPPED for name in map(_folder_name, tables) if name in cropped]
    tables = [table for table in tables if _folder_name(table) not in copies]

    of_videos = [table for table in tables if _folder_name(table).casefold() in names] or tables
    stem = f"{TABLE}_{config.scorer}"
    of_scorer = [table for table in of_videos if normalize("NFC", table.stem) == stem] or of_videos
    chosen = {_folder_name(table): table for table in reversed(of_scorer)}
    left_out = {}
    for table in tables:
        if _folder_name(table) not in chosen:
            is_listed = table in of_videos
            cause = f"is not by the scorer {config.scorer} of" if is_listed else "is of no video in"
            left_out[_folder_name(table)] = f"{table}: {cause} {CONFIG}; to use it, give its own folder"
    unused = [table.name for table in tables if chosen.get(_folder_name(table), table) != table]
    on_scorers = f"without the tables of other scorers ({listed(unused)})" if unused else ""
    on_crops = f"without DeepLabCut's random crops of labelled frames ({listed(copies)})" if copies else ""
    return sorted(chosen.values()), left_out, _joined(on_scorers, on_crops)


def _has_crops(table: Path) -> bool:
    """Tell whether DeepLabCut 2.2 has made a table. A person may label a cropped video of that name."""
    if not _folder_name(table).endswith(CROPPED):
        return False
    try:
        images = {label.image for label in read_table(table).labels}
    except ValueError, OSError:
        return False
    return bool(images) and all(RANDOM_CROP.fullmatch(stem_of(image)) for image in images)


def _folder_names(video: StoredVideo) -> tuple[str, str]:
    """Those that its labels may have. ``propose`` also takes a folder of images, or a pattern in one."""
    name = normalize("NFC", PureWindowsPath(video.path).name)
    return video.name, folder_of(video.path) if "*" in name or "%" in name else name


# Tables.


def read_table(table: Path, video: LabelledVideo = NO_VIDEO) -> LabelFile:
    """All that one .h5 or .csv holds, whatever its project says. Raises ValueError if it is damaged."""
    if hdf5_names(table):
        return _table(_sheet_of_hdf(table), video)._replace(lines={})
    return _table(sheet_of_csv(table), video)


def sheet_of_csv(table: Path) -> Sheet:
    if (found := open_sheet(table, table_reader)) is None:
        raise ValueError(f"{table}: expected DeepLabCut's rows scorer, bodyparts and coords")
    return found[0]


def _sheet_of_hdf(path: Path) -> Sheet:
    """The text that DeepLabCut would write beside it."""
    try:
        values, rows, columns = read_hdf(path)
        return sheet_of(path, columns, zip(rows, values, strict=True), len(rows[0]) if rows else 1)
    except DAMAGED as error:
        hint = "deeplabcut.analyze_videos writes it with save_as_csv=True"
        raise ValueError(
            f"{path}: expected DeepLabCut's .csv of the same name instead, or beside it ({hint})"
        ) from error


def _table(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """Labels (a row for each image) or predictions (a row for each frame), of one animal or several."""
    columns = columns_of(sheet)
    individuals = tuple(dict.fromkeys(individual for individual, _ in columns))
    first = next(sheet.rows(), None)
    if first is None or not _image_in(first):
        of_frames = (label for row in sheet.rows() for label in _row(row, columns, is_of_one_folder=False))
        doubt = UNSCORED if "likelihood" in sheet.names else ""
        is_ours = any(SCORER in row for row in sheet.above[:1])
        file = LabelFile(PROGRAM, of_frames, individuals=individuals, on_placed=doubt)
        return file if is_ours or video.is_upload else _in_whole_frames(file, Path(sheet.path), video)

    is_of_one_folder = len({PureWindowsPath(_image_in(row)).parent for row in sheet.rows()}) == 1
    rows = {row.line: _row(row, columns, is_of_one_folder=is_of_one_folder) for row in sheet.rows()}
    lines = {row[0].image: line for line, row in reversed(rows.items())}
    labels, twice = _each_image_once(rows.values())
    labels = labels if video.is_upload else _with_guesses_marked(labels, Path(sheet.path))
    files = {image: Path(image) for image in lines if os.path.isabs(image) and not video.is_upload}
    orientations = orientations_of(files)
    remark = _joined(twice, remark_on_turning(orientations), _on_empty_likelihoods(sheet, labels))
    return LabelFile(PROGRAM, upright(labels, orientations), remark, individuals, lines=lines)


def _in_whole_frames(file: LabelFile, table: Path, video: LabelledVideo) -> LabelFile:
    """Convert the predictions of a cropped or resized analysis, as the table of a study does."""
    metadata = pickles_beside(table).of(table)
    if not (metadata.size or metadata.crop):
        return file
    frames = video.with_size(metadata.size).frames
    size = None if frames is None else frames.size()
    grid = LabelGrid.of(file.labels)
    try:
        grid = metadata.in_video(grid, size, MIN_CONFIDENCE)
    except ValueError as error:
        raise ValueError(f"{table}: {error}") from error
    is_scaled = metadata.is_of_resized_copy(size)
    videos = [one._replace(size=size if is_scaled else metadata.size) for one in grid.videos]
    remark = _joined(
        "moved from a crop that starts at ({}, {})".format(*metadata.crop) if metadata.crop else "",
        "scaled from a copy of another size" if is_scaled else "",
    )
    return file._replace(labels=replace(grid, videos=videos), remark=remark)


def _with_guesses_marked(labels: list[Label], table: Path) -> list[Label]:
    """Mark the cells that are still as a program left them. Without its copy, a proposal has only such."""
    if not table.name.startswith(TABLE):
        return labels
    guessed: dict[str, list[Label]] = {}
    with suppress(ValueError, OSError):
        for guess in read_table(table.with_name(TRACKED)).labels:
            guessed.setdefault(stem_of(guess.image), []).append(guess)

    def is_guess(label: Label) -> bool:
        row = guessed.get(stem_of(label.image))
        if row is None:
            return not guessed and table.stem == f"{TABLE}_{SCORER}"
        # By position, since parts get renamed. Whoever deletes a guess has said nothing of their own label.
        distances = (dist((label.x, label.y), (guess.x, guess.y)) for guess in row)
        return not label.has_position or any(distance < MOVED_PX for distance in distances)

    return [label._replace(is_guess=True) if is_guess(label) else label for label in labels]


def _on_empty_likelihoods(sheet: Sheet, labels: list[Label]) -> str:
    """sleap-io converts predictions into this form, too, and drops their scores."""
    is_converted = any("sleap-io" in row for row in sheet.above)
    if is_converted and all(isnan(label.confidence) for label in labels):
        return "with any predictions of SLEAP taken as labels, for want of scores (give the .slp instead)"
    return ""


def _image_in(row: Row) -> str:
    """The path with which a row starts; empty if it starts with a frame's number."""
    cells = map(row.text, range(row.sheet.names.index("x")))
    image = "/".join(filter(None, map(unescape_formula, cells))).replace("\\", "/")
    return "" if image.isdecimal() else image


def _row(row: Row, columns: dict[tuple[str, str], dict[str, int]], *, is_of_one_folder: bool) -> list[Label]:
    table = Path(row.sheet.path)
    if image := _image_in(row):
        image, video = _located(image, table, may_have_moved=is_of_one_folder)
        extracted = EXTRACTED_FRAME.fullmatch(stem_of(image))
        if not extracted and table.with_name(LIGHTNING_PROJECT).is_file():
            extracted = LIGHTNING_FRAME.fullmatch(stem_of(image))
        frame = int(extracted[1]) if extracted else nan
    else:
        analysed = RESULT.match(normalize("NFC", table.name))
        number = "".join(map(row.text, range(row.sheet.names.index("x"))))
        frame, video = int(number) if number else nan, StoredVideo(analysed[1] if analysed else "")
    is_by_people = table.name.startswith(TABLE)  # it may have a likelihood, which is 1
    may_skip = is_by_people and not _has_guesses(table)

    labels = []
    for (individual, part), places in columns.items():
        x, y = (row.number(places[axis]) + PIXEL_CENTRE for axis in "xy")
        confidence = nan if is_by_people else row.number(places.get("likelihood"))
        is_empty = isnan(x) and isnan(y)
        visibility = row.number(places.get("visible"))
        if not isnan(confidence):
            provenance = Provenance.PREDICTED
        elif is_empty or visibility < SEEN:
            provenance = Provenance.HIDDEN
        else:
            provenance = Provenance.PLACED
        is_skipped = may_skip and is_empty and visibility != UNLABELLED
        labels.append(
            Label(part, frame, x, y, individual, provenance, confidence, video, image, is_skipped=is_skipped)
        )
    return labels


def _has_guesses(table: Path) -> bool:
    """Whether we wrote into it: a cell is then also empty where the detector or the tracker was unsure."""
    is_tracked = any(table.with_name(name).exists() for name in (TRACKED, TRACKED_SUMS))
    return is_tracked or table.stem == f"{TABLE}_{SCORER}"


def _located(image: str, table: Path, *, may_have_moved: bool) -> tuple[str, StoredVideo]:
    """Where an image is on this machine, and its video.

    A table's only folder may have been renamed. Otherwise an image of that name beside it is another video's.
    """
    folder, stored = _absolute(table).parent, PureWindowsPath(image)
    is_extracted = folder.parent.name == LABELED_DATA
    named = folder.parent / stored.parent.name / stored.name if is_extracted else folder / image
    found = existing_spelling(named)
    if found is None and may_have_moved and existing_spelling(named.parent) is None:
        found = existing_spelling(folder / stored.name)
    if found is None:
        return image, StoredVideo(folder_of(image))
    return str(found), StoredVideo(folder_of(str(found) if is_extracted else image))


def _by_image(labels: Iterable[Label]) -> list[list[Label]]:
    rows: dict[object, list[Label]] = {}
    for label in labels:
        rows.setdefault(label.image or label.frame, []).append(label)
    return list(rows.values())


def _each_image_once(rows: Iterable[list[Label]]) -> tuple[list[Label], str]:
    """The labels of each image's first row that has any, and a remark on the other rows."""
    chosen: dict[object, list[Label]] = {}
    twice = []
    for row in rows:
        first = row[0]
        image = PureWindowsPath(normalize("NFC", first.image))
        name = image.name or f"frame {first.frame:.0f}"
        key = first.video.name, image.parent.parent.name, name  # day1/cam is not day2/cam
        earlier = chosen.setdefault(key, row)
        if not any(label.has_position for label in earlier):
            chosen[key] = row
        elif earlier is not row and any(label.has_position for label in row):
            twice.append(name)
    remark = f"with only the first labels of images that are listed twice ({listed(twice)})" if twice else ""
    return [label for row in chosen.values() for label in row], remark


# Writing.


def write(path: Path, labels: Iterable[Label]) -> None:
    """A table as .csv or .h5: of labels that name their images, or else of predictions.

    Readers take row k of predictions for frame k, so frames that are missing get a row without positions.
    """
    grid = LabelGrid.of(labels)
    has_images = any(grid.images)
    points, cells = cells_of(grid, has_images=has_images)
    axes = ("x", "y") if has_images else ("x", "y", "likelihood")
    scorer = path.stem.partition(f"{TABLE}_")[2] or SCORER  # DeepLabCut wants the one of the file's name
    columns = [
        (scorer, *filter(None, [individual]), part, axis) for individual, part in points for axis in axes
    ]
    if has_images:
        images = ((LABELED_DATA, *PureWindowsPath(image).parts[-2:]) for image in grid.images)
        rows: Iterator = zip(images, (own[:, :2].ravel() for own in cells), strict=True)
    else:
        row_of = {int(t): row for row, t in enumerate(grid.frames)}
        last = max(row_of, default=-1)
        if row_of and not 0 <= min(row_of) <= last < MAX_ROWS:
            raise ValueError(f"expected frames from 0 to {MAX_ROWS - 1}, got {min(row_of)} to {last}")
        missing = np.tile(np.array([nan, nan, 0], np.float32), len(points))
        rows = (((t,), cells[row_of[t]].ravel() if t in row_of else missing) for t in range(last + 1))

    if path.suffix.lower() == ".h5":
        index, values = zip(*rows, strict=True)
        write_hdf(path, np.array(values), index, columns, levels_of(columns))
        return
    with replacing(path) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows(lines_of(columns, rows, 3 if has_images else 1))


FORMAT = LabelFormat(
    title="DeepLabCut and Lightning Pose",
    endings=(".csv", ".h5"),
    read=read,
    table_reader=table_reader,
    write=write,
    exports=(
        Export("deeplabcut", "_deeplabcut.csv", "DeepLabCut", only_confident=True),
        Export("h5", "_deeplabcut.h5", "DeepLabCut (.h5)", only_confident=True),
    ),
)
