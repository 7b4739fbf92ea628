"""The results below a folder that no video of its study has, and why they get no row."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from retracker.media.files import open_npz
from retracker.media.folders import folders_below
from retracker.media.series import natural_order
from retracker.study.project.saved_study import study_at
from retracker.study.results.following import ENDING, is_earlier, known_video
from retracker.study.results.output_names import located
from retracker.study.results.result_files import files_named
from retracker.study.results.result_folder import ResultFolder
from retracker.study.results.reviewed_files import UNREVIEWED

SAVE_NPZ = "track with --save npz"


class OtherResults:
    """Tells the results of some videos from all the others."""

    def __init__(self, results: ResultFolder, videos: Collection[Path]) -> None:
        self._out = results.folder.resolve()
        used = list(filter(None, map(results.of, videos)))
        self._by_place = {result.video.place: result.video for result in used}
        used += results.earlier_results(videos)
        self._used = {result.path.resolve() for result in used}
        self._samples = {result.video.sample for result in used} - {""}

    def below(self, folder: Path) -> dict[str, Path]:
        """List them by their paths within the folder."""
        files = (file for file in _results_below(folder) if file.resolve() not in self._used)
        return {file.relative_to(folder).as_posix(): file for file in files}

    def why_no_animal(self, file: Path) -> str:
        """Say why a result cannot be measured by itself; empty if it can."""
        if file.suffix != ".npz":
            return f"saved without an .npz; {SAVE_NPZ}"
        if is_earlier(file):
            return "replaced by a later result"
        if self._is_second(file):
            return "another result of the same video is measured"
        with suppress(ValueError):  # its project is damaged
            if (out := located(file)[0]).resolve() != self._out and (study := study_at(out)):
                return f"part of another study; measure {study.source.name} by itself"
        written = files_named(file.parent, file.name.removesuffix(ENDING)).written.get("npz")
        return "tracked only in part" if written and not written.contents.is_finished else ""

    def why_not_in_study(self, file: Path) -> str:
        """Say why a result is not in the table of a study that has videos."""
        if cause := self.why_no_animal(file):
            return cause
        if located(file)[0].resolve() == self._out and file.name.endswith(ENDING):
            return "not known to be of a video in the study"
        return f"only the files *{ENDING} in {self._out.name}/ are a study's results"

    def _is_second(self, file: Path) -> bool:
        video = known_video(file)
        if video.sample in self._samples:
            return True
        if (measured := self._by_place.get(video.place)) is None or measured.contradicts(video):
            return False
        # The path of a file that was copied in may lead to a namesake of its video.
        is_recorded = "npz" in files_named(file.parent, file.name.removesuffix(ENDING)).written
        return is_recorded or measured.num_bytes == video.num_bytes


def videos_of(files: Iterable[Path], videos: Iterable[Path]) -> set[Path]:
    """Find the videos that some .npz may be of. For one that is not among these, make up a path."""
    by_place = {}
    by_stem = defaultdict(list)
    for video in videos:
        by_place[str(video.resolve())] = video
        by_stem[video.stem].append(video)
    found = set()
    for file in files:
        stem = file.stem.removesuffix("_tracks")
        own = by_place.get(known_video(file).place)
        found.update([own] if own else by_stem.get(stem, [file.with_name(f"{stem}.mp4")]))
    return found


def _results_below(folder: Path) -> Iterator[Path]:
    """Yield each result's .npz, or its table if it has none."""
    files: list[Path] = []
    for parent in folders_below(folder):
        files += sorted([*parent.glob("[!.]*.npz"), *parent.glob("[!.]*_tracks.csv")], key=natural_order)
    with_arrays = {file.stem for file in files if file.suffix == ".npz"}
    for file in files:
        is_table = file.suffix == ".csv"
        is_unreviewed = file.parent.name == UNREVIEWED and (file.parent.parent / file.name).is_file()
        is_duplicate = file.stem in with_arrays if is_table else is_unreviewed
        if not is_duplicate and (file.stem.endswith("_tracks") or _may_hold_tracks(file)):
            yield file


def _may_hold_tracks(file: Path) -> bool:
    with suppress(OSError, ValueError), open_npz(file, "tracks") as arrays:
        return "tracks" in arrays
    return True  # its reader names the damage
