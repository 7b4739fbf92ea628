"""Choosing the video of a table or a result, whose labels name none."""

import glob
from pathlib import Path

from retracker.detection.labels.search_notes import ByVideo, SearchNotes
from retracker.media.folders import is_picture, is_result, is_video
from retracker.media.labels.moved import Match, SearchedFolder
from retracker.media.labels.nearby import video_named
from retracker.media.labels.records import NO_VIDEO, LabelledVideo, StoredVideo, stem_of
from retracker.media.labels.tracked_video import knows_its_images, tracked_files, tracked_video
from retracker.media.labels.video_names import are_of_one_series, beginnings, is_other_video
from retracker.media.stills import Stills
from retracker.media.track_files import is_npz


class DefaultVideo:
    """The choice among the video that was given, those of the source's name, and the one that was tracked."""

    def __init__(
        self, path: Path, given: LabelledVideo, folder: SearchedFolder, notes: SearchNotes, *, is_alone: bool
    ) -> None:
        self.path = path
        self.folder = folder
        self.notes = notes
        self.is_alone = is_alone
        given = NO_VIDEO if folder.is_of_videos else self.or_stills(given)
        self.given = NO_VIDEO if given.frames is None else given
        self.tracked = tracked_video(path)
        self.wanted = self.tracked if self.tracked.name else StoredVideo(path.stem)

    def choose(self) -> tuple[LabelledVideo, bool]:
        """Return the video, and whether users must be told of the choice."""
        if self.given != NO_VIDEO and self.is_alone:
            is_named_otherwise = self._is_named_otherwise(self.given.stem)
            return self.given, is_named_otherwise or is_other_video(self.tracked, self.given)
        beside = self._beside()
        tracked = tracked_files(self.path)
        nearby = list(filter(None, [beside, *tracked]))
        is_found = any(self.folder.holds(file) and not self.tracked.is_other_file(file) for file in nearby)
        match = Match(None) if is_found else self._below_folder(self.wanted)
        if files := list(filter(None, [*nearby, match.file])):
            file = self._best(files, match)
            is_plain = file in tracked or (file == beside and self.is_alone and not self._has_choice())
            return self.or_stills(LabelledVideo(file)), not is_plain
        if match.namesakes:
            self.notes.doubts[self.wanted.title] = match.namesakes
            return NO_VIDEO, False
        likeliest = self._likeliest_video()
        return likeliest, likeliest != NO_VIDEO

    def or_stills(self, video: LabelledVideo) -> LabelledVideo:
        """Take a folder whose images are no series as photographs. A result finds its images by itself."""
        if video.path is None or not video.path.is_dir() or video.frames is not None or is_npz(self.path):
            return video
        if (video.path / self.path.stem).is_dir():
            return video
        folder = self.folder if video.path == self.folder.root else SearchedFolder(video.path)
        return folder.photographs or video

    def photograph(self, by_video: ByVideo, default: LabelledVideo) -> LabelledVideo | None:
        """Find the image that a table of one frame is named after, in the given folder or beside it."""
        stem = stem_of(self.path.name)
        is_given_file = self.is_alone and self.given != NO_VIDEO and not self.given.is_images
        frames = default.frames if default.stem == stem else None
        has_video = frames is not None and frames.declared() != 1
        if not self.path.is_file() or self.tracked.name or is_given_file or has_video:
            return None
        first_labels = [labels[0] for of_video in by_video.values() for labels in of_video]
        places = {(one.frame, one.image, one.video.path, one.video.name or stem) for one in first_labels}
        if places != {(0, "", "", stem)}:
            return None
        folders = filter(None, [self.folder.root, self.path.parent])
        files = (
            file for folder in folders for file in sorted(folder.glob(f"{glob.escape(self.path.stem)}.*"))
        )
        return next(
            (_stills(file) for file in files if is_picture(file) and file.stem == self.path.stem), None
        )

    def _below_folder(self, wanted: StoredVideo) -> Match:
        """Search for the very file, or else for one that was encoded again."""
        [match] = self.folder.videos([wanted._replace(num_bytes=None)]).values()
        if match.file is not None and not wanted.is_other_file(match.file):
            return match
        [exact] = self.folder.videos([wanted]).values()
        return exact if exact.file is not None and not wanted.is_other_file(exact.file) else match

    def _beside(self) -> Path | None:
        """Find the video of the source's name, beside it or beside the given one."""
        beside = video_named(self.path.stem, self.path.parent) or _folder_beside(self.path)
        beside = beside or (self.given.place and video_named(self.path.stem, self.given.place.parent))
        return None if beside is None or is_result(beside) else beside  # that has the tracks drawn on it

    def _best(self, files: list[Path], match: Match) -> Path:
        """Prefer a file of the tracked size, then one below a folder that is given for this source alone."""
        fitting = [file for file in files if not self.tracked.is_other_file(file)] or files
        best = fitting[0]
        if self.is_alone:
            below = (file for file in fitting if self.folder.holds(file))
            best = next((file for file in below if self.folder.may_replace(best, file)), best)
        if best.is_dir() and knows_its_images(self.path):  # these decide, whichever folder is taken
            return best
        rivals = [file for file in match.namesakes if not self.tracked.is_other_file(file)]
        for other in fitting + rivals[:1]:
            self.notes.add_choice(best, other)
        return best

    def _has_choice(self) -> bool:
        """Tell whether a folder was given, or several videos beside the source have its name."""
        named = [one for one in self.path.parent.iterdir() if stem_of(one.name) == stem_of(self.path.name)]
        videos = [one for one in named if is_video(one) or one.is_dir() or LabelledVideo(one).is_tiff]
        return self.folder.root is not None or len(videos) > 1

    def _likeliest_video(self) -> LabelledVideo:
        """Guess where labels belong if no video has their name."""
        is_of_other_video = self.given.path is not None and is_other_video(self.tracked, self.given)
        if self.given != NO_VIDEO and not (is_of_other_video or self._is_named_otherwise(self.given.stem)):
            return self.given
        films = [] if self.tracked.name else self.folder.video_files
        if self.is_alone and len(films) == 1 and not self._is_named_otherwise(films[0].stem):
            return LabelledVideo(films[0])
        return NO_VIDEO

    def _is_named_otherwise(self, stem: str) -> bool:
        """Tell whether the source is named after another video of a series, as day2_fixed.csv is for day1."""
        return any(are_of_one_series(name, stem) for name in beginnings(self.path.stem))


def _stills(path: Path) -> LabelledVideo:
    return LabelledVideo(path, in_memory=Stills(path))


def _folder_beside(source: Path) -> Path | None:
    folder = source.parent / source.stem
    return folder if source.is_file() and folder.is_dir() else None
