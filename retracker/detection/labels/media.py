"""The candidates that ``learn`` has for the videos and images of a source, and what it says of the choice."""

import glob
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from math import isnan
from pathlib import Path
from typing import NamedTuple

from retracker.media.folders import is_picture
from retracker.media.labels.copies import are_copies
from retracker.media.labels.doubts import Doubt, Kind, plain
from retracker.media.labels.frame_rate import uneven_rate
from retracker.media.labels.moved import SearchedFolder
from retracker.media.labels.nearby import (
    find_image,
    image_file,
    other_namesake,
    videos_named,
    videos_near,
    wanted_image,
)
from retracker.media.labels.pairings import PAIR_THEM
from retracker.media.labels.records import (
    MAX_LISTED,
    NO_VIDEO,
    Label,
    LabelFile,
    LabelledVideo,
    StoredVideo,
    other_length,
    stem_of,
)
from retracker.media.labels.resolving import Evidence, Fit, Match, Wanted, resolve, resolve_all
from retracker.media.labels.tracked_video import knows_its_images, tracked_files, tracked_video
from retracker.media.labels.videos import is_other_recording, placed_labels, wanted_video
from retracker.media.stills import Stills
from retracker.media.track_files import is_npz

MAX_FILES = 50  # that a remark names
LEFT_OUT = "frames are left out"
MISSING = Kind(
    f"{LEFT_OUT} whose image or video is missing",
    f"name the folder that holds it with --video, or {PAIR_THEM}",
    is_loss=True,
    limit=MAX_FILES,
)
UNDECIDED = Kind(f"{LEFT_OUT} whose file is in doubt", PAIR_THEM, is_loss=True, limit=MAX_FILES)
NAMELESS = Kind(
    "labels that do not say which video they are of are left out",
    "give both the same name, or name that video with --video",
    is_loss=True,
)
GUESSED = Kind("a file had to be guessed", f"if that is wrong, {PAIR_THEM}", limit=MAX_FILES)
REPLACED = Kind("a video is used that is not the file that was labelled", f"if that is wrong, {PAIR_THEM}")
STILLS = Kind(
    "images that are no single series are taken as photographs", "t counts them by name, capitals first"
)

ByVideo = dict[StoredVideo, list[list[Label]]]  # the labels of each frame
Videos = dict[StoredVideo, LabelledVideo]


class Search(NamedTuple):
    """Where to look for the files of a source, beside the places that it names."""

    given: LabelledVideo  # as --video
    folder: SearchedFolder  # the same, if it is a folder
    earlier: Sequence[LabelledVideo]  # the videos of earlier sources, also those that are missing
    is_for_one: bool  # there is no other source for which --video may be meant


class SourceMedia:
    """The search for the videos and images of a source."""

    def __init__(self, source: Path | None, search: Search) -> None:
        """``source`` is None for labels in memory."""
        self.path = source or Path()
        self.folder = search.folder
        self.doubts: list[Doubt] = []
        self._is_for_one = search.is_for_one
        self._earlier = search.earlier
        given = NO_VIDEO if self.folder.is_of_videos else self._or_stills(search.given)
        self._given = NO_VIDEO if given.frames is None else given
        self._undecided: dict[str, tuple[LabelledVideo, ...]] = {}  # the candidates, by the stored path
        # The video of labels that name none: the one that a result was tracked in, or a table's namesake.
        self._tracked = tracked_video(self.path)
        own = self._tracked if self._tracked.name else StoredVideo(stem_of(self.path.name), self.path.name)
        self._own = wanted_video(own, [], self.path)
        self._own_match = Match(self._given, Evidence.STATED) if source is None else self._own_video()
        self.default = self._or_stills(self._own_match.video)

    def default_with_search(self) -> LabelledVideo:
        """Give the video that the source is read for, and let a result find its images below the folder."""
        may_search = self.folder.root is not None and knows_its_images(self.path)
        return replace(self.default, search=self.folder.image) if may_search else self.default

    def videos(self, by_video: ByVideo, file: LabelFile) -> Videos:
        """Find each labelled video. Raises ValueError if the only one is not the one that was given."""
        if photograph := self._photograph(by_video):
            self.doubts.append(GUESSED.of(f"its labels are taken to be of {photograph.path}"))
            return dict.fromkeys(by_video, photograph)
        videos = dict.fromkeys(by_video, NO_VIDEO)
        named = {}
        for stored, frames in by_video.items():
            if stored.frames is not None:
                videos[stored] = LabelledVideo(None, in_memory=stored.frames)
            elif file.unpack_video is not None:
                videos[stored] = LabelledVideo(file.unpack_video(stored))
            elif stored.name and not stored.is_stills:
                labels = [label for labels in frames for label in placed_labels(labels)]
                named[stored] = wanted_video(stored, labels, self.path)
            elif len(by_video) == 1 and not stored.is_stills:
                videos[stored] = self._default_for([labels[0] for labels in frames])
        matches = self._named_videos(list(named.values()), may_be_renamed=len(by_video) == 1)
        videos |= {stored: self._or_stills(matches[wanted].video) for stored, wanted in named.items()}
        self._note_surprises(videos, file.program)
        return videos

    def with_moved_images(self, by_video: ByVideo) -> ByVideo:
        """Give the labels whose images or packages lie below the folder the paths of these."""
        paths = dict.fromkeys(image_file(labels[0]) for frames in by_video.values() for labels in frames)
        nearby = dict(wanted_image(path, self.path) for path in paths if path)
        below = {wanted: self.folder.files(wanted.stored.path) for wanted in nearby}
        # The folder may also be meant for the videos from which the images were extracted.
        has_videos = not all(one.is_stills or one.is_listed for one in by_video)
        matches = self._resolved(nearby, below, may_prefer=not has_videos)
        moved = {wanted: match for wanted, match in matches.items() if match.video not in nearby[wanted]}
        self._note(moved)
        files = {wanted.stored.path: match.video.path for wanted, match in moved.items() if match.video.path}
        # The file that lies nearby is another label's, or only one of several.
        lost = {one.stored.path: None for one, match in moved.items() if nearby[one] and not match.evidence}
        self.doubts += map(self._on_missing, lost)

        def at_its_place(label: Label) -> Label:
            if (file := files.get(image_file(label))) is None:
                return label
            if label.video.package:
                return label._replace(video=label.video._replace(package=str(file.absolute())))
            return label._replace(image=str(file.absolute()))

        kept = {
            stored: [
                list(map(at_its_place, labels)) for labels in frames if image_file(labels[0]) not in lost
            ]
            for stored, frames in by_video.items()
        }
        return {stored: frames for stored, frames in kept.items() if frames}

    def note_missing(self, label: Label, video: LabelledVideo) -> bool:
        """Note the files for want of which a label's frame has no image. Returns whether there are any."""
        is_frame = video != NO_VIDEO and not (video.is_images and label.image)
        if is_frame or find_image(label, self.path) is not None:
            return False
        stored = label.video if label.video.name else self._tracked
        names = ["" if stored.is_stills or video != NO_VIDEO else stored.title]
        if label.video.name or video != NO_VIDEO or isnan(label.frame):  # else any video may give the frame
            names.append(image_file(label))
        if not any(names) and self._own.stored.title in self._undecided:
            names = [self._own.stored.title]
        self.doubts += [self._on_missing(name) for name in names if name] or [NAMELESS.of()]
        return True

    def _default_for(self, labels: Sequence[Label]) -> LabelledVideo:
        """Give labels that name no video the default one, unless it was guessed and lacks their images."""
        is_guessed = self._own_match.evidence is not Evidence.STATED
        if is_guessed and is_other_recording(labels, self.default, self.path):
            return NO_VIDEO
        self._note({self._own: self._own_match})
        return self.default

    def _own_video(self) -> Match:
        """Choose among the video that was given, the one that was tracked, and those of the source's name."""
        wanted, given = self._own, self._given
        if self._is_for_one and given != NO_VIDEO and wanted.stated is None:
            if self._tracked.name:
                match = resolve(wanted, [given])
                return match if match.evidence else Match(given, Evidence.ONLY)
            return Match(given, Evidence.ONLY if other_namesake(self.path, given) else Evidence.STATED)

        nearby = [*map(LabelledVideo, tracked_files(self.path)), *self._named_like_source()]
        nearby += videos_near(wanted) if self._tracked.name else []
        nearby += [*filter(wanted.is_namesake, [given]), *self._of_earlier_sources(wanted)]
        below = self.folder.videos(wanted.stored.name)
        if nearby or below or self._tracked.name or wanted.stated:
            return self._resolved({wanted: nearby}, {wanted: below}, may_prefer=True)[wanted]
        others = [*self._earlier, *map(LabelledVideo, self.folder.video_files)]
        others = others if given == NO_VIDEO else [given]
        match = resolve(
            wanted, [*others, *filter(None, (other_namesake(self.path, one) for one in others[:1]))]
        )
        return Match() if match.evidence and match.video.frames is None else match

    def _of_earlier_sources(self, wanted: Wanted) -> list[LabelledVideo]:
        """Another source has a claim to these, so a namesake counts only if its whole path fits."""
        return [video for video in self._earlier if wanted.is_end_of(video) and video.frames is not None]

    def _named_like_source(self) -> list[LabelledVideo]:
        """List the videos and the folder of frames that lie beside the source, or beside the given video."""
        videos = videos_named(self.path.stem, self.path.parent)
        if self.path.is_file() and self.path.with_suffix("").is_dir():
            videos.append(LabelledVideo(self.path.with_suffix("")))
        return videos or (videos_named(self.path.stem, self._given.place.parent) if self._given.place else [])

    def _named_videos(self, named: Sequence[Wanted], *, may_be_renamed: bool) -> dict[Wanted, Match]:
        """Resolve the videos that the labels name. The only one may be the default under another name."""
        nearby = {wanted: videos_near(wanted) or self._of_earlier_sources(wanted) for wanted in named}
        given = {
            wanted: [*filter(wanted.is_namesake, [self._given]), *self.folder.videos(wanted.stored.name)]
            for wanted in named
        }
        matches = self._resolved(nearby, given, may_prefer=True)

        is_given = self._is_for_one and self.default is self._given
        is_photographs = self.default.is_stills and self.default.is_images
        has_default = self.default != NO_VIDEO and (is_given or self.default.stem == self.path.stem)
        if may_be_renamed and has_default and not is_photographs:
            for wanted in (one for one in named if matches[one] == Match()):
                matches[wanted] = resolve(wanted, [self.default])
                if is_given and not matches[wanted].evidence:
                    mismatch = f"holds the labels of {wanted.stored.title}, not of {self.default.title}"
                    raise ValueError(f"{self.path}: {mismatch}; if it is that, {PAIR_THEM}")
        self._note(matches)
        return matches

    def _resolved(
        self,
        nearby: Mapping[Wanted, Sequence[LabelledVideo]],
        given: Mapping[Wanted, Sequence[LabelledVideo]],
        *,
        may_prefer: bool,
    ) -> dict[Wanted, Match]:
        """Resolve among the files nearby and those of --video.

        If that option would be of no use to the only source, it was given to overrule the files nearby.
        """
        matches = resolve_all({wanted: [*nearby[wanted], *given[wanted]] for wanted in nearby})
        is_needed = any(match == Match() or self.folder.holds(match.video) for match in matches.values())
        is_file = self._given != NO_VIDEO and not self._given.is_images
        if self._is_for_one and may_prefer and (is_file or not is_needed):
            for wanted, match in resolve_all(given).items():
                matches[wanted] = self._overruled(wanted, matches[wanted], match)
        return matches

    def _overruled(self, wanted: Wanted, former: Match, given: Match) -> Match:
        """Prefer a file of --video, unless its contents fit worse, or it is a mere copy in that folder."""
        if not given.evidence or given.video.place == former.video.place:
            return former
        if not former.evidence:
            return given._replace(others=former.others)
        if wanted.fit(given.video) < wanted.fit(former.video):
            return former
        if given.video is self._given:
            return Match(given.video, Evidence.STATED)
        return given._replace(others=(former.video,)) if self._is_rival(former.video, given.video) else former

    def _note(self, matches: Mapping[Wanted, Match]) -> None:
        """Say which files were guessed, and keep the candidates of those that are in doubt."""
        taken = {video.place for video in (*self._earlier, *(match.video for match in matches.values()))}
        for wanted, match in matches.items():
            if match.evidence not in (Evidence.NONE, Evidence.STATED):
                free = (other for other in match.others if other.place not in taken)
                rivals = (other for other in free if self._is_rival(other, match.video))
                self.doubts += self._on_choice(wanted, match, next(rivals, None))
            elif match.others:
                self._undecided[wanted.stored.title] = match.others

    def _on_choice(self, wanted: Wanted, match: Match, rival: LabelledVideo | None) -> Iterator[Doubt]:
        """Name a file unless its contents prove it, or it fits all that the labels say and has no rival."""
        stored, video = wanted.stored, match.video
        if stored.is_other_file(video.path):
            yield REPLACED.of(video.title)
        is_table = wanted is self._own and not self._tracked.name
        has_only_name = is_table or not stored.path
        if rival is None and match.evidence >= (Evidence.NAME if has_only_name else Evidence.PATH):
            return
        if match.evidence < Evidence.NAME or wanted.fit(video) is not Fit.SAME:
            claim = "its labels are taken to be of" if is_table else f"{stored.title} is taken to be"
            yield GUESSED.of(f"{claim} {video.title}" + (f" and not {rival.title}" if rival else ""))

    def _note_surprises(self, videos: Videos, program: str) -> None:
        for stored, video in videos.items():
            self.doubts += plain(other_length(stored, video) or uneven_rate(program, stored, video))
            if video.is_stills and video.is_images and not stored.name:
                self.doubts.append(STILLS.of(video.title))

    def _is_rival(self, other: LabelledVideo, video: LabelledVideo) -> bool:
        """A copy is none, and neither are the many namesakes that one folder of recordings may have."""
        if other.place is None or video.place is None or are_copies(other.place, video.place):
            return False
        return not (self.folder.holds(video) and self.folder.holds(other))

    def _on_missing(self, name: str) -> Doubt:
        if name not in self._undecided:
            return MISSING.of(name)
        titles = [video.title for video in self._undecided[name]]
        further = " or another" if len(titles) > MAX_LISTED else ""
        return UNDECIDED.of(f"{name} may be {' or '.join(titles[:MAX_LISTED])}{further}")

    def _or_stills(self, video: LabelledVideo) -> LabelledVideo:
        """Take a folder whose images are no series as photographs. A result finds its images by itself."""
        if video.path is None or not video.path.is_dir() or video.frames is not None or is_npz(self.path):
            return video
        if (video.path / self.path.stem).is_dir():
            return video
        folder = self.folder if video.path == self.folder.root else SearchedFolder(video.path)
        return folder.photographs or video

    def _photograph(self, by_video: ByVideo) -> LabelledVideo | None:
        """Find the image that a table of one frame is named after, in the given folder or beside it."""
        stem = stem_of(self.path.name)
        is_stated = self._own_match.evidence is Evidence.STATED and not self.default.is_images
        frames = self.default.frames if self.default.stem == stem else None
        has_video = frames is not None and frames.declared() != 1
        if not self.path.is_file() or self._tracked.name or is_stated or has_video:
            return None
        first_labels = [labels[0] for of_video in by_video.values() for labels in of_video]
        places = {(one.frame, one.image, one.video.path, one.video.name or stem) for one in first_labels}
        if places != {(0, "", "", stem)}:
            return None
        for folder in filter(None, [self.folder.root, self.path.parent]):
            for file in sorted(folder.glob(f"{glob.escape(self.path.stem)}.*")):
                if is_picture(file) and file.stem == self.path.stem:
                    return LabelledVideo(file, in_memory=Stills(file))
        return None
