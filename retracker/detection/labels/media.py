"""Where the videos and images of one source of labels are on this machine, and which of them are missing."""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from retracker.detection.labels.default_video import DefaultVideo
from retracker.detection.labels.search_notes import ByVideo, SearchNotes, Videos
from retracker.media.extracted_frames import VIDEOS
from retracker.media.labels.copies import are_copies
from retracker.media.labels.frame_rate import uneven_rate
from retracker.media.labels.moved import Match, SearchedFolder
from retracker.media.labels.nearby import find_image, find_video, image_file
from retracker.media.labels.records import (
    NO_VIDEO,
    Label,
    LabelFile,
    LabelledVideo,
    StoredVideo,
    folder_of,
    listed,
    other_length,
)
from retracker.media.labels.tracked_video import knows_its_images
from retracker.media.labels.video_names import are_of_one_series, namesakes, num_shared_folders
from retracker.media.labels.videos import labels_of_video, placed_labels


class SourceMedia:
    """The search for the videos and images of a source. It keeps what users must be told of it."""

    def __init__(
        self, source: Path | None, given: LabelledVideo, folder: SearchedFolder, *, is_alone: bool
    ) -> None:
        """``source`` is None for labels in memory."""
        self.path = source or Path()
        self.folder = folder
        self.is_alone = is_alone
        self.notes = SearchNotes(self.path, folder.root, is_alone=is_alone)
        self._choice = DefaultVideo(self.path, given, self.folder, self.notes, is_alone=is_alone)
        self.given = self._choice.given
        self.default, self._is_guessed = (self.given, False) if source is None else self._choice.choose()
        self._tracked = self._choice.tracked

    def default_with_search(self) -> LabelledVideo:
        """Give the video that the source is read for, and let a result find its images below the folder."""
        may_search = self.folder.root is not None and knows_its_images(self.path)
        return replace(self.default, search=self.folder.image) if may_search else self.default

    def videos(self, by_video: ByVideo, file: LabelFile) -> Videos:
        """Find each labelled video. Raises ValueError if the only one is not the one that was given."""
        if photograph := self._choice.photograph(by_video, self.default):
            self.notes.add(f"its labels are taken to be of {photograph.path}")
            return dict.fromkeys(by_video, photograph)
        videos = {stored: self._video_nearby(stored, by_video, file) for stored in by_video}
        films = [stored for stored in videos if not stored.is_stills]
        if file.unpack_video is None:
            videos |= self._moved_videos(
                {stored: videos[stored] for stored in films if stored.name}, by_video
            )
        videos = {stored: self._choice.or_stills(video) for stored, video in videos.items()}

        if len(videos) == len(films) == 1:
            [stored] = films
            if videos[stored] == NO_VIDEO and self._may_be_renamed(stored):
                labels = [label for labels in by_video[stored] for label in placed_labels(labels)]
                labels_of_video({stored: labels}, self.default, self.path)
                videos[stored] = self.default
                self.notes.add(f"{stored.title} is taken to be {self.default.title}")
            elif self._is_guessed and not stored.name and videos[stored] is self.default:
                origin = f" (they were made on {self._tracked.path})" if self._tracked.path else ""
                self.notes.add(f"its labels are taken to be of {self.default.title}{origin}")
        self._note_surprises(videos, file.program)
        self.notes.add_unproven(videos, by_video)
        return videos

    def with_moved_images(self, by_video: ByVideo) -> ByVideo:
        """Give the labels whose images or packages lie below the folder the paths of these."""
        frames = [labels for of_video in by_video.values() for labels in of_video]
        first_labels = {image_file(labels[0]): labels[0] for labels in frames if image_file(labels[0])}
        nearby = {path: find_image(label, self.path) for path, label in first_labels.items()}
        matches = self.folder.files(nearby)
        # The folder may also be meant for the videos from which the images were extracted.
        prefers_folder = all(nearby.values()) and all(one.is_stills or one.is_listed for one in by_video)
        for path, file in nearby.items():
            if file is not None and self._gives_way(path, file, matches[path], prefers_folder=prefers_folder):
                nearby[path] = None
        taken = {file.resolve() for file in nearby.values() if file is not None}
        found = self._accepted({path: matches[path] for path in nearby if nearby[path] is None}, taken)
        self.notes.add_joined_folders({**nearby, **found})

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
        wanted = self._choice.wanted if self._choice.wanted.title in self.notes.doubts else self._tracked
        stored = label.video if label.video.name else wanted
        names = ["" if stored.is_stills or video != NO_VIDEO else stored.title, image_file(label)]
        self.notes.add_missing(list(filter(None, names)))
        return True

    def _note_surprises(self, videos: Videos, program: str) -> None:
        """Note videos of another length or with a rival."""
        used = [video.place for video in videos.values() if video.place]
        lengths = (other_length(*pair) or uneven_rate(program, *pair) for pair in videos.items())
        self.notes.add(*lengths)
        for stored, video in videos.items():
            if video.is_stills and video.is_images and not stored.name:
                order = "photographs, as they are no single series; t counts them by name, capitals first"
                self.notes.add(f"the images in {video.path} are taken as {order}")
            if video.path and self._tracked.is_other_file(video.path):
                remedy = "if it is another recording, name the folder of the right one with --video"
                self.notes.add(f"{video.path} is used, but is not the file that was tracked; {remedy}")
            if video.path and (rival := self._rival(stored, video)) and rival.resolve() not in used:
                self.notes.add_choice(video.path, rival)

    def _rival(self, stored: StoredVideo, video: LabelledVideo) -> Path | None:
        """Find another file of a video's name that has moved with the labels, while its path was reused."""
        if not (stored.num_frames or stored.is_listed) or video.place is None or video is self.given:
            return None
        near = (folder / video.place.name for folder in (self.path.parent, self.path.parent / VIDEOS))
        return next((file for file in near if file.exists() and not are_copies(file, video.place)), None)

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
            self.notes.add(f"{stored.title} is taken to be {video.title}")
        return video

    def _moved_videos(self, nearby: Videos, by_video: ByVideo) -> Videos:
        """Find those videos below the folder that are not near the source, or only as a namesake."""
        differing = [stored for stored, video in nearby.items() if stored.is_other_file(video.path)]
        lost = [stored for stored, video in nearby.items() if video == NO_VIDEO] + differing
        matches = self.folder.videos(nearby)
        has_all = not lost
        for stored, video in nearby.items():
            is_settled = stored.num_bytes is not None or video is self.given
            if video.path is None or is_settled:
                continue
            has_proof = not stored.is_listed and find_image(by_video[stored][0][0], self.path) is not None
            prefers_folder = has_all and not has_proof
            if self._gives_way(stored.path, video.path, matches[stored], prefers_folder=prefers_folder):
                lost.append(stored)
        taken = {video.place for video in nearby.values()}
        found = self._accepted({stored.title: matches[stored] for stored in lost}, taken)
        for stored in differing:
            if stored.title not in found:
                problem = f"{nearby[stored].path} is used, but is not the file that was labelled"
                self.notes.add(f"{problem}; if videos were renamed, first open their folder in the app")
        return {stored: LabelledVideo(found[stored.title]) for stored in lost if stored.title in found}

    def _gives_way(self, stored: str, file: Path, match: Match, *, prefers_folder: bool) -> bool:
        """Tell whether a namesake below the folder is taken instead of a file; else name the choice.

        It is if it fits the stored path better, or if the folder can have been given for nothing else.
        """
        is_outside = not self.folder.holds(file)
        if match.file is None:
            if is_outside and match.namesakes:
                self.notes.add_choice(file, match.namesakes[0])
            return False
        if match.file.resolve() == file.resolve():
            return False
        has_moved = (self.path.parent / stored).resolve() != file.resolve()
        fits_better = has_moved and num_shared_folders(stored, match.file) > num_shared_folders(stored, file)
        if fits_better:
            return True
        if prefers_folder and self.is_alone and self.folder.may_replace(file, match.file):
            self.notes.add_choice(match.file, file)
            return True
        self.notes.add_choice(file, match.file)
        return False

    def _may_be_renamed(self, stored: StoredVideo) -> bool:
        """Whether the default may stand for the source's only video, which was not found."""
        if self.default == NO_VIDEO or stored.title in self.notes.doubts:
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
        self.notes.doubts |= {name: one.namesakes for name, one in matches.items() if one.namesakes}
        if found:
            pairs = [f"{name} is {file}" for name, file in found.items()]
            self.notes.add(f"found by name below {self.folder.root}: {listed(pairs)}")
        return found
