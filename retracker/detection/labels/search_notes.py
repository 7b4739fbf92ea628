"""What users are told of the search for the videos and images of their labels."""

import os
from pathlib import Path, PureWindowsPath

from retracker.media.folders import is_picture
from retracker.media.labels.copies import are_copies
from retracker.media.labels.nearby import find_image
from retracker.media.labels.records import MAX_LISTED, Label, LabelledVideo, StoredVideo, listed

MAX_MISSING = 50  # files that a message names

ByVideo = dict[StoredVideo, list[list[Label]]]  # the labels of each frame
Videos = dict[StoredVideo, LabelledVideo]


class SearchNotes:
    """The guesses that were made for one source of labels, and the files that it lacks."""

    def __init__(self, path: Path, root: Path | None, *, is_alone: bool) -> None:
        """``root`` is the folder that was searched, if any."""
        self.path = path
        self.root = root
        self.is_alone = is_alone
        self.doubts: dict[str, tuple[Path, ...]] = {}  # the namesakes of files that were not found
        self._guesses: dict[str, None] = {}
        self._choices: dict[str, None] = {}
        self._missing: dict[str, None] = {}
        self._lacks_own_video = False

    def add(self, *guesses: str) -> None:
        """Note each guess once, unless it is empty."""
        self._guesses |= dict.fromkeys(filter(None, guesses))

    def add_choice(self, taken: Path, other: Path) -> None:
        """Note that a file was preferred to its namesake, unless that is a copy."""
        if not are_copies(taken, other):
            self._choices[f"{os.path.abspath(taken)}, and not {os.path.abspath(other)}"] = None

    def add_missing(self, names: list[str]) -> None:
        """Note the files that a frame lacks. There are none if its labels name no video."""
        self._missing |= dict.fromkeys(names)
        self._lacks_own_video |= not names

    def remarks(self) -> list[str]:
        """Say what was guessed, and which files are missing."""
        remarks = list(self._guesses)
        if self._choices:
            remedy = (
                "if the other was labelled, move the former away and name the other's folder with --video"
            )
            remarks.append(f"its labels go to {_each(list(self._choices), MAX_LISTED)}; {remedy}")
        if self._lacks_own_video:
            remedy = "name that file with --video" if self.is_alone else "give both the same name"
            remedy += "" if self.is_alone else ", in one folder or with the video's folder as --video"
            remarks.append(f"labels that do not say which video they are of are left out: {remedy}")
        if doubtful := [name for name in self._missing if name in self.doubts]:
            choices = [f"{name} may be {listed(map(str, self.doubts[name]))}" for name in doubtful]
            remedy = "keep each in a folder of its former name, or name a narrower folder with --video"
            remarks.append(f"frames are left out whose file has namesakes ({_each(choices)}): {remedy}")
        if absent := [name for name in self._missing if name not in self.doubts]:
            where = "" if self.root is None else f", also below {self.root}"
            problem = f"frames are left out whose image or video is missing{where} ({_each(absent)})"
            remarks.append(f"{problem}: name the folder that holds these with --video")
        return remarks

    def add_joined_folders(self, files: dict[str, Path | None]) -> None:
        """Say where the images of several stored folders were all found in one."""
        stored: dict[Path, set[str]] = {}
        for path, file in files.items():
            if file is not None and is_picture(file):
                stored.setdefault(file.parent, set()).add(PureWindowsPath(path).parent.as_posix())
        for folder, own in stored.items():
            if len(own) > 1:
                remedy = "if these are different recordings, name a folder above all of them with --video"
                self.add(f"the images of {listed(sorted(own))} are all taken from {folder}; {remedy}")

    def add_unproven(self, videos: Videos, by_video: ByVideo) -> None:
        """Name the videos that are not where the labels say, unless a size or an image can prove them."""
        said = " ".join(self._guesses)
        pairs = []
        for stored, video in videos.items():
            first = by_video[stored][0][0]
            # A missing image has its own remark.
            has_proof = stored.num_bytes is not None or first.image or find_image(first, self.path)
            has_moved = stored.path and video.place not in (None, (self.path.parent / stored.path).resolve())
            if has_moved and not has_proof and f"{stored.path} is " not in said:
                pairs.append(f"{stored.path} is taken to be {video.path}")
        if pairs:
            self.add(_each(pairs))


def _each(names: list[str], limit: int = MAX_MISSING) -> str:
    further = f"; and {len(names) - limit} more" if len(names) > limit else ""
    return "; ".join(names[:limit]) + further
