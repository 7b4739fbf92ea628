"""Where the videos and images of one source of labels are on this machine, and which of them are missing."""

import glob
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path, PureWindowsPath

from retracker.media.extracted_frames import VIDEOS
from retracker.media.files import open_npz
from retracker.media.folders import (
    is_picture,
    is_result,
    is_video,
    own_pictures_in,
    pictures_in,
    videos_below,
)
from retracker.media.image import TiffPages
from retracker.media.labels.moved import Match, SearchedFolder
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelledVideo,
    StoredVideo,
    folder_of,
    listed,
    other_length,
    stem_of,
)
from retracker.media.labels.videos import (
    are_of_one_series,
    beginnings,
    find_image,
    find_video,
    image_file,
    is_other_video,
    labels_of_video,
    namesakes,
    num_shared_folders,
    placed_labels,
    uneven_rate,
    video_named,
)
from retracker.media.stills import Stills
from retracker.media.track_files import is_npz

NO_VIDEO = LabelledVideo(None)
MAX_MISSING = 50  # files that a message names

ByVideo = dict[StoredVideo, list[list[Label]]]  # the labels of each frame
Videos = dict[StoredVideo, LabelledVideo]


class SourceMedia:
    """The search for the videos and images of a source. It keeps what users must be told of it."""

    def __init__(self, source: Path | None, given: LabelledVideo, *, is_alone: bool) -> None:
        """``source`` is None for labels in memory. ``given`` is a video, or a folder to look below."""
        folder = given.path if given.path is not None and given.path.is_dir() else None
        self.path = source or Path()
        self.folder = SearchedFolder(folder)
        given = NO_VIDEO if self._is_of_videos() else self._or_stills(given)
        self.given = NO_VIDEO if given.frames is None else given
        self.is_alone = is_alone
        self._guesses: dict[str, None] = {}
        self._doubts: dict[str, tuple[Path, ...]] = {}  # the namesakes of files that were not found
        self._missing: dict[str, None] = {}
        self._lacks_own_video = False
        self._tracked = tracked_video(self.path)
        # The video of labels that name none, and whether it is a guess.
        self.default, self._is_guessed = (self.given, False) if source is None else self._default_video()

    def videos(self, by_video: ByVideo, file: LabelFile) -> Videos:
        """Find each labelled video. Raises ValueError if the only one is not the one that was given."""
        if photograph := self._photograph(by_video):
            self._guesses[f"its labels are taken to be of {photograph}"] = None
            return dict.fromkeys(by_video, _stills(photograph))
        videos = {stored: self._video_nearby(stored, by_video, file) for stored in by_video}
        films = [stored for stored in videos if not stored.is_stills]
        if file.unpack_video is None:
            videos |= self._moved_videos({stored: videos[stored] for stored in films if stored.name})
        videos = {stored: self._or_stills(video) for stored, video in videos.items()}

        if len(videos) == len(films) == 1:
            [stored] = films
            if videos[stored] == NO_VIDEO and self._may_be_renamed(stored):
                labels = [label for labels in by_video[stored] for label in placed_labels(labels)]
                labels_of_video({stored: labels}, self.default, self.path)
                videos[stored] = self.default
                self._guesses[f"{_called(stored)} is taken to be {_name_of(self.default)}"] = None
            elif self._is_guessed and not stored.name and videos[stored] is self.default:
                origin = f" (they were made on {self._tracked.path})" if self._tracked.path else ""
                self._guesses[f"its labels are taken to be of {_name_of(self.default)}{origin}"] = None
        self._note_surprises(videos)
        self._note_unproven(videos, by_video)
        return videos

    def with_moved_images(self, by_video: ByVideo) -> ByVideo:
        """Give the labels whose images or packages lie below the folder the paths of these."""
        frames = [labels for of_video in by_video.values() for labels in of_video]
        first_labels = {image_file(labels[0]): labels[0] for labels in frames if image_file(labels[0])}
        nearby = {path: find_image(label, self.path) for path, label in first_labels.items()}
        matches = self.folder.files(nearby)
        nearby |= {
            path: None for path, file in nearby.items() if _fits_better(path, matches[path].file, file)
        }
        taken = {file.resolve() for file in nearby.values() if file is not None}
        found = self._accepted({path: matches[path] for path in nearby if nearby[path] is None}, taken)
        self._note_joined_folders({**nearby, **found})

        def moved(label: Label) -> Label:
            if (file := found.get(image_file(label))) is None:
                return label
            if label.video.package:
                return label._replace(video=label.video._replace(package=str(file.absolute())))
            return label._replace(image=str(file.absolute()))

        return {
            stored: [list(map(moved, labels)) for labels in of_video] for stored, of_video in by_video.items()
        }

    def note_missing(self, label: Label, video: LabelledVideo) -> bool:
        """Note the files for want of which a label's frame has no image. Returns whether there are any."""
        is_frame = video != NO_VIDEO and not (video.is_images and label.image)
        if is_frame or find_image(label, self.path) is not None:
            return False
        stored = label.video if label.video.name else self._tracked
        names = ["" if stored.is_stills or video != NO_VIDEO else _called(stored), image_file(label)]
        self._missing |= dict.fromkeys(filter(None, names))
        self._lacks_own_video |= not any(names)
        return True

    def remarks(self) -> list[str]:
        """Say what was guessed, and which files are missing."""
        remarks = list(self._guesses)
        if self._lacks_own_video:
            remedy = "name that file with --video" if self.is_alone else "give both the same name"
            remedy += "" if self.is_alone else ", in one folder or with the video's folder as --video"
            remarks.append(f"labels that do not say which video they are of are left out: {remedy}")
        if doubtful := [name for name in self._missing if name in self._doubts]:
            choices = [f"{name} may be {listed(map(str, self._doubts[name]))}" for name in doubtful]
            remedy = "keep each in a folder of its former name, or name a narrower folder with --video"
            remarks.append(f"frames are left out whose file has namesakes ({_each(choices)}): {remedy}")
        if absent := [name for name in self._missing if name not in self._doubts]:
            where = "" if self.folder.root is None else f", also below {self.folder.root}"
            problem = f"frames are left out whose image or video is missing{where} ({_each(absent)})"
            remarks.append(f"{problem}: name the folder that holds these with --video")
        return remarks

    def _note_surprises(self, videos: Videos) -> None:
        """Note videos of another length or with a rival, and a given file that others were preferred to."""
        used = [video.place for video in videos.values() if video.place]
        lengths = (other_length(*pair) or uneven_rate(*pair) for pair in videos.items())
        self._guesses |= dict.fromkeys(filter(None, lengths))
        for stored, video in videos.items():
            if video.is_stills and video.is_images and not stored.name:
                order = "photographs, as they are no single series; t counts them by name, capitals first"
                self._guesses[f"the images in {video.path} are taken as {order}"] = None
            if (rival := self._rival(stored, video)) and rival.resolve() not in used:
                self._guesses[f"its labels go to {video.path}, and not {rival}, which differs"] = None
        is_given_file = self.is_alone and self.given.place and not self.given.is_images
        if is_given_file and used and self.given.place not in used:
            own = listed(place.name for place in used)
            self._guesses[f"{self.given.path} is not used, as the labels have their own video ({own})"] = None

    def _note_joined_folders(self, files: dict[str, Path | None]) -> None:
        """Say where the images of several stored folders were all found in one."""
        stored: dict[Path, set[str]] = {}
        for path, file in files.items():
            if file is not None and is_picture(file):
                stored.setdefault(file.parent, set()).add(PureWindowsPath(path).parent.as_posix())
        for folder, own in stored.items():
            if len(own) > 1:
                remedy = "if these are different recordings, name a folder above all of them with --video"
                self._guesses[
                    f"the images of {listed(sorted(own))} are all taken from {folder}; {remedy}"
                ] = None

    def _note_unproven(self, videos: Videos, by_video: ByVideo) -> None:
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
            self._guesses[_each(pairs)] = None

    def _rival(self, stored: StoredVideo, video: LabelledVideo) -> Path | None:
        """Find another file of a video's name that has moved with the labels, while its path was reused."""
        if not stored.num_frames or video.place is None or video is self.given or video.is_images:
            return None
        near = (folder / video.place.name for folder in (self.path.parent, self.path.parent / VIDEOS))
        num_bytes = video.place.stat().st_size
        return next((file for file in near if file.is_file() and file.stat().st_size != num_bytes), None)

    def _or_stills(self, video: LabelledVideo) -> LabelledVideo:
        """Take a folder whose images are no series as photographs. A result finds its images by itself."""
        if video.path is None or not video.path.is_dir() or video.frames is not None or is_npz(self.path):
            return video
        has_videos = any(videos_below(video.path)) or (video.path / self.path.stem).is_dir()
        return _stills(video.path) if own_pictures_in(video.path) and not has_videos else video

    def _photograph(self, by_video: ByVideo) -> Path | None:
        """Find the image that a table of one frame is named after, in the given folder or beside it."""
        stem = stem_of(self.path.name)
        is_given_file = self.is_alone and self.given != NO_VIDEO and not self.given.is_images
        frames = self.default.frames if self.default.stem == stem else None
        has_video = frames is not None and frames.declared() != 1
        if not self.path.is_file() or self._tracked.name or is_given_file or has_video:
            return None
        first_labels = [labels[0] for of_video in by_video.values() for labels in of_video]
        places = {(one.frame, one.image, one.video.path, one.video.name or stem) for one in first_labels}
        if places != {(0, "", "", stem)}:
            return None
        folders = filter(None, [self.folder.root, self.path.parent])
        files = (
            file for folder in folders for file in sorted(folder.glob(f"{glob.escape(self.path.stem)}.*"))
        )
        return next((file for file in files if is_picture(file) and file.stem == self.path.stem), None)

    def _is_of_videos(self) -> bool:
        """Whether a folder was given that is no video of frames. One of videos may have their thumbnails."""
        if self.folder.root is None:
            return False
        images = pictures_in(self.folder.root)
        is_one_video = any(".ome." in image.name.lower() for image in images) or len(images) == 1
        if images and not is_one_video and all(map(_is_stack, images)):
            return True
        return not images or len(images) <= len(self.folder.video_files())

    def _default_video(self) -> tuple[LabelledVideo, bool]:
        """That of a file's labels that name none, and whether users must be told of the choice."""
        if self.given != NO_VIDEO and self.is_alone:
            is_named_otherwise = self._is_named_otherwise(self.given.stem)
            return self.given, is_named_otherwise or is_other_video(self._tracked, self.given)
        beside = video_named(self.path.stem, self.path.parent) or _folder_beside(self.path)
        beside = beside or (self.given.place and video_named(self.path.stem, self.given.place.parent))
        if beside is not None and not is_result(beside):  # else the tracks are drawn on it
            return self._or_stills(LabelledVideo(beside)), not self.is_alone or self._has_choice()
        if self._tracked.path and (tracked := self.path.parent / self._tracked.path).exists():
            return LabelledVideo(tracked), False

        wanted = self._tracked if self._tracked.name else StoredVideo(self.path.stem)
        match = self.folder.videos([wanted])[wanted]
        if match.namesakes:
            self._tracked = wanted
            self._doubts[_called(wanted)] = match.namesakes
            return NO_VIDEO, False
        if match.file is not None:
            return self._or_stills(LabelledVideo(match.file)), True
        likeliest = self._likeliest_video()
        return likeliest, likeliest != NO_VIDEO

    def _has_choice(self) -> bool:
        """Tell whether a folder was given, or several videos beside the source have its name."""
        named = [one for one in self.path.parent.iterdir() if stem_of(one.name) == stem_of(self.path.name)]
        videos = [one for one in named if is_video(one) or one.is_dir() or LabelledVideo(one).is_tiff]
        return self.folder.root is not None or len(videos) > 1

    def _likeliest_video(self) -> LabelledVideo:
        """Guess where labels belong if no video has their name."""
        is_of_other_video = self.given.path is not None and is_other_video(self._tracked, self.given)
        if self.given != NO_VIDEO and not (is_of_other_video or self._is_named_otherwise(self.given.stem)):
            return self.given
        films = [] if self._tracked.name else self.folder.video_files()
        if self.is_alone and len(films) == 1 and not self._is_named_otherwise(films[0].stem):
            return LabelledVideo(films[0])
        return NO_VIDEO

    def _is_named_otherwise(self, stem: str) -> bool:
        """Tell whether the source is named after another video of a series, as day2_fixed.csv is for day1."""
        return any(are_of_one_series(name, stem) for name in beginnings(self.path.stem))

    def _video_nearby(self, stored: StoredVideo, by_video: ByVideo, file: LabelFile) -> LabelledVideo:
        """A video that the source holds, that was given, or that lies where the source says or near it."""
        if stored.frames is not None:
            return LabelledVideo(None, in_memory=stored.frames)
        if file.unpack_video is not None:
            return LabelledVideo(file.unpack_video(stored))
        if stored.is_stills:
            return NO_VIDEO
        if not stored.name:
            return self.default if len(by_video) == 1 else NO_VIDEO
        is_given = stored in namesakes(by_video, self.given)
        found = find_video(stored, self.path)
        video = self.given if is_given and (self.is_alone or found is None) else LabelledVideo(found)
        # Of namesakes from several folders, at most one is the file that was found.
        rivals = {one.path for one in namesakes(by_video, video)}
        if not rivals <= {stored.path}:
            return NO_VIDEO
        if video is self.given and video.place and not self.is_alone:  # it may be another source's namesake
            if are_of_one_series(folder_of(stored.path), video.place.parent.name):
                return NO_VIDEO
            self._guesses[f"{_called(stored)} is taken to be {_name_of(video)}"] = None
        return video

    def _moved_videos(self, nearby: Videos) -> Videos:
        """Find those videos below the folder that are not near the source, or only as a namesake."""
        differing = [stored for stored, video in nearby.items() if _is_other_file(stored, video)]
        lost = [stored for stored, video in nearby.items() if video == NO_VIDEO] + differing
        matches = self.folder.videos(nearby)
        lost += [one for one in nearby if one not in lost and self._gives_way(one, nearby[one], matches[one])]
        taken = {video.place for video in nearby.values()}
        found = self._accepted({_called(stored): matches[stored] for stored in lost}, taken)
        for stored in differing:
            if _called(stored) not in found:
                problem = f"{nearby[stored].path} is used, but is not the file that was labelled"
                self._guesses[f"{problem}; if videos were renamed, first open their folder in the app"] = None
        return {stored: LabelledVideo(found[_called(stored)]) for stored in lost if _called(stored) in found}

    def _gives_way(self, stored: StoredVideo, video: LabelledVideo, match: Match) -> bool:
        """Tell whether a namesake below the folder fits the stored path better; else name the choice."""
        if video.place is None or match.file is None or match.file.resolve() == video.place:
            return False
        if (self.path.parent / stored.path).resolve() == video.place:  # it has not moved
            return False
        if _fits_better(stored.path, match.file, video.place):
            return True
        self._guesses[f"{_called(stored)} is taken to be {_name_of(video)}, and not {match.file}"] = None
        return False

    def _may_be_renamed(self, stored: StoredVideo) -> bool:
        """Whether the default may stand for the source's only video, which was not found."""
        if self.default == NO_VIDEO or _called(stored) in self._doubts:
            return False
        if self.default.is_stills and self.default.is_images:
            return False
        if self.default is self.given:
            return self.is_alone
        return self.folder.root is None or self.default.stem == self.path.stem

    def _accepted(self, matches: dict[str, Match], taken: Collection[Path | None]) -> dict[str, Path]:
        """The files that were found below the folder, unless other labels have ``taken`` them."""
        files = {name: match.file for name, match in matches.items() if match.file is not None}
        found = {name: file for name, file in files.items() if file.resolve() not in taken}
        self._doubts |= {name: one.namesakes for name, one in matches.items() if one.namesakes}
        if found:
            pairs = [f"{name} is {file}" for name, file in found.items()]
            self._guesses[f"found by name below {self.folder.root}: {listed(pairs)}"] = None
        return found


def _is_other_file(stored: StoredVideo, video: LabelledVideo) -> bool:
    """Whether the source knows the size of its video's file, and this one has another."""
    if stored.num_bytes is None or video.path is None or not video.path.is_file():
        return False
    return video.path.stat().st_size != stored.num_bytes


def _fits_better(stored: str, file: Path | None, other: Path | None) -> bool:
    """Tell whether a file has more of a stored path's folders than another has."""
    if file is None or other is None or file.resolve() == other.resolve():
        return False
    return num_shared_folders(stored, file) > num_shared_folders(stored, other)


def _is_stack(image: Path) -> bool:
    with suppress(ValueError, OSError):
        return LabelledVideo(image).is_tiff and len(TiffPages(image, as_image=True)) > 1
    return False


def _stills(path: Path) -> LabelledVideo:
    return LabelledVideo(path, in_memory=Stills(path))


def _folder_beside(source: Path) -> Path | None:
    folder = source.parent / source.stem
    return folder if source.is_file() and folder.is_dir() else None


def tracked_video(source: Path) -> StoredVideo:
    """The video that a result was tracked in, as seen from the result; nameless for another source.

    A download of the browser app knows only what the video was called there.
    """
    if not (is_npz(source) and source.is_file()):
        return StoredVideo()
    with open_npz(source, "tracks") as stored:
        is_tracked = "confidence" in stored  # labels may hold their frames under "video"
        paths = [str(stored[key]) for key in ("source", "video") if key in stored and is_tracked]
    return StoredVideo.at(next(filter(None, paths), ""))


def _called(stored: StoredVideo) -> str:
    return stored.path or stored.name


def _name_of(video: LabelledVideo) -> str:
    return str(video.path or "the video that was given")


def _each(names: list[str]) -> str:
    further = f"; and {len(names) - MAX_MISSING} more" if len(names) > MAX_MISSING else ""
    return "; ".join(names[:MAX_MISSING]) + further
