"""Which result of DeepLabCut or SLEAP belongs to which video, and why the others get no row."""

import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from pathlib import Path, PureWindowsPath

from retracker.media.files import folded
from retracker.media.folders import folders_below, is_video
from retracker.media.labels.twins import DIFFERS, are_alike
from retracker.media.series import natural_order
from retracker.study.results.analyses import Analysis, analyses_in

PREDICTIONS = "predictions"  # the folder in which SLEAP keeps them
TRACKED = "ReTracker's own result of the same video comes first"
SECOND = "another analysis of the same video is measured; to choose one, move the others out of the folder"
PROOFREAD = "a proofread file of the same video comes first"
OTHER_CORRECTIONS = f"holds a person's corrections, but {SECOND}"
MIN_PROOFREAD_SHARE = (
    0.5  # of the analysed frames; a project for training has the predictions of a short clip
)
NO_VIDEO = "not known to be of a video in the study"
MAX_COMPARED = 2**12  # pairs of files; the app lists a study again for each table
NAMESAKES = "several videos have that name; keep it in a folder with only its own"


class ForeignResults:
    """Gives each video one of the analyses that lie below a folder or beside it."""

    def __init__(self, root: Path, videos: Iterable[Path], tracked: Collection[Path]) -> None:
        """``tracked`` are the videos that have a result of ReTracker, and so need none."""
        self._root = root.resolve()
        self._by_name: dict[str, list[Path]] = defaultdict(list)
        self._folders = {video: video.parent.resolve() for video in videos}
        self._video_folders = set(self._folders.values())
        for video in self._folders:
            self._by_name[folded(video.name)].append(video)
            self._by_name[folded(video.stem)].append(video)

        by_video: dict[Path, list[Analysis]] = defaultdict(list)
        self._without_video: list[Analysis] = []
        self._causes: dict[Analysis, str] = {}
        for analysis in _analyses(self._root, {self._folders[one] for one in self._folders.keys() - tracked}):
            candidates = self._videos_of(analysis)
            if len(candidates) == 1:
                by_video[candidates[0]].append(analysis)
            elif candidates:
                self._causes[analysis] = NAMESAKES
            elif analysis.file.is_relative_to(self._root):
                self._without_video.append(analysis)

        self._chosen: dict[Path, Analysis] = {}
        for video, analyses in by_video.items():
            if video in tracked:
                self._causes |= dict.fromkeys(analyses, TRACKED)
                continue
            chosen = self._chosen[video] = _ranked(self._nearest(analyses, video))[-1]
            self._causes |= {one: _why_second(one, chosen) for one in analyses if one != chosen}

    def of(self, video: Path) -> Analysis | None:
        """Return the analysis that is measured for a video."""
        return self._chosen.get(video)

    def without_video(self) -> dict[str, Analysis]:
        """Name one analysis of each video that is not there."""
        namesakes = defaultdict(list)
        for analysis in self._without_video:
            namesakes[_absent_video(analysis)].append(analysis)
        chosen: set[Analysis] = set()
        for analyses in map(_ranked, namesakes.values()):
            # Only SLEAP knows the folders by which videos of one name differ.
            by_folder = {PureWindowsPath(one.stored.path).parent.name: one for one in analyses}
            by_folder.pop("", None)
            chosen.update(by_folder.values() if len(by_folder) > 1 else analyses[-1:])
        return {self._name_of(one): one for one in self._without_video if one in chosen}

    def left_out(self, *, has_videos: bool) -> dict[str, str]:
        """Name the analyses that get no row, and say why. Beside videos, that is any without one."""
        measured = set() if has_videos else set(self.without_video().values())
        cause = NO_VIDEO if has_videos else SECOND
        causes = self._causes | {one: cause for one in self._without_video if one not in measured}
        return {
            self._name_of(one): one.damage.removeprefix(f"{one.file.name}: ") or cause
            for one, cause in causes.items()
        }

    def _name_of(self, analysis: Analysis) -> str:
        file = analysis.file
        name = file.relative_to(self._root).as_posix() if file.is_relative_to(self._root) else file.name
        return f"{name} ({analysis.entry})" if analysis.entry else name

    def _videos_of(self, analysis: Analysis) -> list[Path]:
        """Find the videos that fit an analysis best: those of its name, and of these the nearest."""
        folder = analysis.file.parent.resolve()
        folder = folder.parent if folder.name == PREDICTIONS and folder not in self._video_folders else folder
        stored = PureWindowsPath(analysis.stored.path)

        def may_be(video: Path) -> bool:
            """Among the videos of one day, it is not of a namesake from another day."""
            own = self._folders[video]
            is_in_line = own.is_relative_to(folder) or folder.is_relative_to(own)
            return is_in_line or folder not in self._video_folders or own.name == stored.parent.name

        def fit(video: Path) -> tuple:
            own = self._folders[video]
            like_stored = _num_shared(own.parts[::-1], stored.parent.parts[::-1])
            # The place of a file says little about its videos if it has several.
            first = like_stored if analysis.entry else 0
            return (
                first,
                self._nearness(analysis, video),
                like_stored,
                own == folder,
                video.name == stored.name,
            )

        namesakes = (
            list(filter(may_be, self._by_name.get(folded(name), ()))) for name in analysis.video_names
        )
        fits = {video: fit(video) for video in next(filter(None, namesakes), [])}
        best = max(fits.values(), default=())
        return [video for video in fits if fits[video] == best]

    def _nearest(self, analyses: list[Analysis], video: Path) -> list[Analysis]:
        """Keep those that lie nearest to a video, and the copies that were saved elsewhere."""
        nearness = {one: self._nearness(one, video) for one in analyses}
        best = max(nearness.values())
        paths = {one.stored.path for one in analyses if nearness[one] == best} - {""}
        return [
            one
            for one in analyses
            if nearness[one] == best or (one.num_corrected and one.stored.path in paths)
        ]

    def _nearness(self, analysis: Analysis, video: Path) -> tuple[int, int]:
        """Count the folders that lead to both, then those of one name, as in videos/day1 and out/day1."""
        folders = analysis.file.parent.resolve().parts
        own = self._folders[video].parts
        return _num_shared(folders, own), len({*folders} & {*own})


def _num_shared(names: Sequence[str], others: Sequence[str]) -> int:
    return len(os.path.commonprefix([list(names), list(others)]))


def _analyses(root: Path, video_folders: set[Path]) -> list[Analysis]:
    """List those below a folder, and those beside the videos that a project keeps elsewhere."""
    below = list(folders_below(root))
    elsewhere = video_folders - {folder.resolve() for folder in below}
    return [one for folder in [*below, *sorted(elsewhere)] for one in _each_once(analyses_in(folder))]


def _each_once(analyses: list[Analysis]) -> list[Analysis]:
    """Of an .h5 and the .csv beside it, leave one to be measured."""
    arrays = {one.file.stem: one for one in analyses if one.file.suffix.lower() == ".h5" and not one.damage}
    kept = list(analyses)
    for text in analyses:
        twin = arrays.get(text.file.stem)
        if twin and text.file.suffix.lower() == ".csv" and not text.damage:
            states = (one.file.stat() for one in (twin, text))
            version = tuple((state.st_size, state.st_mtime_ns) for state in states)
            kept = [one for one in kept if one not in (twin, text)] + list(_compared(twin, text, version))
    return sorted(kept, key=lambda one: natural_order(one.file))


@lru_cache(maxsize=MAX_COMPARED)
def _compared(arrays: Analysis, text: Analysis, _version: tuple) -> tuple[Analysis, ...]:
    """Drop a .csv that is a mere copy. If the two differ, neither is measured."""
    grids, damaged = [], []
    for analysis in (arrays, text):
        try:
            grids.append(analysis.read()[0])
        except (ValueError, OSError) as error:
            damaged.append(
                analysis._replace(damage=str(error).replace(f"{analysis.file.parent}{os.sep}", ""))
            )
    if not grids or (not damaged and are_alike(*grids)):
        return (arrays,)
    if damaged:
        return text if damaged[0].file == arrays.file else arrays, damaged[0]
    return (arrays._replace(damage=f"{arrays.file.name}: {DIFFERS}"),)


def _ranked(analyses: list[Analysis]) -> list[Analysis]:
    """Put the one to measure last. Contents and names decide, since times change when a study is copied."""
    videos = [one.sleap_video for one in analyses if one.sleap_video]
    longest = max((video.num_analysed for video in videos), default=0)

    def preference(analysis: Analysis) -> tuple:
        stem, video = analysis.file.stem, analysis.sleap_video
        is_clip = video is not None and 0 < video.num_analysed < MIN_PROOFREAD_SHARE * longest
        has_tracks = video is None or not video.lacks_tracks
        is_refined = stem.endswith(("filtered", ".analysis"))
        # Mended tracks leave no mark in a file, but a person has saved it under a name of their own.
        is_raw = stem.endswith(PREDICTIONS)
        order = natural_order(analysis.file.with_suffix(""))
        return (
            not analysis.damage or analysis.damage.endswith(DIFFERS),  # no other one stands in for an edit
            not is_clip,
            analysis.num_corrected,
            has_tracks,
            is_refined,
            not is_raw,
            order,
        )

    return sorted(analyses, key=preference)


def _why_second(analysis: Analysis, chosen: Analysis) -> str:
    if analysis.num_corrected:
        return SECOND if analysis.num_corrected == chosen.num_corrected else OTHER_CORRECTIONS
    return PROOFREAD if chosen.num_corrected else SECOND


def _absent_video(analysis: Analysis) -> tuple[Path, str]:
    """Give the folder and the name that the analyses of one video share."""
    folder = analysis.file.parent
    folder = folder.parent if folder.name == PREDICTIONS else folder
    name = Path(analysis.stored.name or min(analysis.video_names, key=len, default=analysis.entry))
    return folder, folded(name.stem if is_video(name) else name.name)
