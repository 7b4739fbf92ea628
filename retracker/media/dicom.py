"""The frames of a DICOM file, such as an ultrasound loop, or of a series of such files, through pydicom."""

import importlib
import importlib.util
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from fractions import Fraction
from itertools import accumulate, pairwise
from math import inf
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np

from retracker.media.image import DECODING_ERRORS

PREAMBLE = 128  # bytes before the signature
PIXEL_TAGS = ("PixelData", "FloatPixelData", "DoubleFloatPixelData")
DEFERRED = "64 KB"  # longer values stay on disk
PER_FRAME = "PerFrameFunctionalGroupsSequence"

# Each states the height of a pixel and then its width.
PIXEL_SIDES = ("PixelSpacing", "ImagerPixelSpacing", "NominalScannedPixelSpacing", "PixelAspectRatio")
CENTIMETRES = 3  # the code of that unit in a region of an ultrasound image
LARGEST_DENOMINATOR = 1000  # of an aspect: spacings are decimals that the scanner has rounded

SAME_IN_A_VIDEO = {  # and what several values of each mean
    "SeriesInstanceUID": "series",
    "StackID": "stacks of slices",
    "EchoNumbers": "echoes",
    "EffectiveEchoTime": "echoes",
    "ImageType": "kinds of images",
    "ComplexImageComponent": "kinds of images",
    "Rows": "sizes of images",
    "Columns": "sizes of images",
}
PLACES = (  # of a frame's plane: in mm, as cosines, or counted
    *("ImagePositionPatient", "ImagePositionVolume", "SliceLocation"),
    *("ImageOrientationPatient", "InStackPositionNumber"),
)
PLACES_OF_ALL = ("SliceVector", "SliceLocationVector", "GridFrameOffsetVector")  # a value for each frame
SAME_PLACE = 0.1  # scanners round the place of one slice differently from frame to frame

COUNTERS = ("TemporalPositionIndex", "TemporalPositionIdentifier")
CLOCKS = ("FrameAcquisitionDateTime", "AcquisitionDateTime", "AcquisitionTime")
# After a heartbeat or a start, in ms. Unlike the clocks, they start over if a series spans several beats.
DELAYS = ("NominalCardiacTriggerDelayTime", "TriggerTime", "FrameReferenceTime")
OFFSET = "TemporalPositionTimeOffset"  # s

Tags = dict[str, Any]  # what is stated of one frame, by DICOM's keywords


def is_dicom(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(PREAMBLE + 4)[PREAMBLE:] == b"DICM"


def count_dicom_frames(path: Path) -> int:
    """How many frames a file states; 0 for a report or an index. Raises ValueError if it is damaged."""
    with _reading(path) as pydicom:
        header = pydicom.dcmread(path, stop_before_pixels=True, specific_tags=["NumberOfFrames", "Rows"])
        if "Rows" in header:
            return int(header.get("NumberOfFrames") or 1)
        if "Image Storage" in header.file_meta.MediaStorageSOPClassUID.name:
            raise ValueError("it ends too early")
        return 0


class DicomFrames(Sequence):
    """The frames of some files in the order of time, in their stored depth, grey or RGB, read one at a time.

    Raises a ValueError that starts with ``where`` if they are not the moments of one plane.
    """

    def __init__(self, paths: Sequence[Path], where: str) -> None:
        files = [_File(path) for path in paths]
        if len(files) > 1 and (loops := [file for file in files if len(file.frames) > 1]):
            raise ValueError(f"{loops[0].path}: is a video by itself, not a frame of a series")
        tags = [frame for file in files for frame in file.frames]
        with _reading(where):
            mixture = _mixture(tags)
            order = _order(tags, is_one_file=len(files) == 1)
            self.pixel_aspect = _pixel_aspect(tags[0])
            stated = _loop_times(files[0].header, len(tags)) if len(files) == 1 else None
            self.times = stated or _frame_times([tags[index] for index in order])
        if mixture:
            remedy = "export one" if len(files) == 1 else "name the files of one, or give each its own folder"
            raise ValueError(f"{where}: holds {mixture}, expected the moments of one slice; {remedy}")
        if not order:
            raise ValueError(f"{where}: the DICOM frames state no order in time, or a moment twice")
        frames = [(file, number) for file in files for number in range(len(file.frames))]
        self._frames = [frames[index] for index in order]
        self._is_rescaled = len({frame.get("RescaleSlope") for frame in tags}) > 1 and len(files) > 1
        self.files = list(dict.fromkeys(file.path for file, _ in self._frames))
        self.has_groups = PER_FRAME in files[0].header
        self.fps = (len(self.times) - 1) / self.times[-1] if self.times else None

    def __len__(self) -> int:
        return len(self._frames)

    def __getitem__(self, index: Any) -> Any:
        file, number = self._frames[index]
        return file.pixels(number, is_rescaled=self._is_rescaled)


class _File:
    """One file, with the tags of each of its frames."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with _reading(path) as pydicom:
            self.header = header = pydicom.dcmread(path, defer_size=DEFERRED)
            if not any(tag in header for tag in PIXEL_TAGS):
                raise ValueError("it holds no image")
            num_frames = int(header.get("NumberOfFrames") or 1)
            shared = _tags(header) | _grouped_tags(header.get("SharedFunctionalGroupsSequence") or ())
            own = [_grouped_tags([groups]) for groups in header.get(PER_FRAME) or ()]
            self.frames = [shared | tags for tags in (own if len(own) == num_frames else [{}] * num_frames)]

    def pixels(self, number: int, *, is_rescaled: bool) -> np.ndarray:
        header = self.header
        with _reading(self.path) as pydicom:
            is_in_memory = header.file_meta.TransferSyntaxUID.is_deflated  # as a whole
            pixels = pydicom.pixels.pixel_array(header if is_in_memory else self.path, index=number)
            if header.PhotometricInterpretation == "PALETTE COLOR":
                return pydicom.pixels.apply_color_lut(pixels, header)
            if is_rescaled:
                pixels = pydicom.pixels.apply_modality_lut(pixels, header)
            if header.PhotometricInterpretation == "MONOCHROME1":  # 0 is white
                return 2**header.BitsStored - 1 - pixels if pixels.dtype.kind == "u" else -1 - pixels
            return pixels


@contextmanager
def _reading(where: str | Path) -> Iterator[ModuleType]:
    """Yield pydicom; what it raises in the body becomes a ValueError that names the file."""
    if importlib.util.find_spec("pydicom") is None:
        raise ValueError(f"{where}: is DICOM, which needs pydicom (pip install 'retracker[dicom]')")
    pydicom = importlib.import_module("pydicom")
    errors = pydicom.errors
    try:
        yield pydicom
    except (*DECODING_ERRORS, StopIteration, errors.InvalidDicomError, errors.BytesLengthException) as error:
        cause = " ".join(str(error).split()) or "it ends too early"
        raise ValueError(f"{where}: cannot be read as DICOM ({cause})") from error


def _tags(dataset: Any) -> Tags:
    """Those that matter here, and are not empty. Others are not parsed, as they often break the standard."""
    keywords = (
        *(*PIXEL_SIDES, "SequenceOfUltrasoundRegions", "RescaleSlope"),
        *(*SAME_IN_A_VIDEO, *PLACES, *PLACES_OF_ALL),
        *(*COUNTERS, *CLOCKS, *DELAYS, OFFSET, "AcquisitionDate", "InstanceNumber"),
    )
    return {key: dataset[key].value for key in keywords if key in dataset and not dataset[key].is_empty}


def _grouped_tags(items: Sequence[Any]) -> Tags:
    """The tags in the functional groups of an enhanced file."""
    groups = (group for item in items for group in item if group.VR == "SQ" and not group.is_private)
    return {key: value for group in groups for one in group.value for key, value in _tags(one).items()}


def _pixel_aspect(tags: Tags) -> Fraction:
    """A pixel's width by its height."""
    sides = [np.ravel(tags[key]).tolist() for key in PIXEL_SIDES if key in tags]
    for region in tags.get("SequenceOfUltrasoundRegions", ()):  # others show a signal over time
        if region.get("PhysicalUnitsXDirection") == region.get("PhysicalUnitsYDirection") == CENTIMETRES:
            sides.append([abs(region.get(f"PhysicalDelta{axis}") or 0) for axis in "YX"])
    valid = (pair for pair in sides if len(pair) == 2 and all(0 < side < inf for side in pair))
    height, width = next(valid, (1, 1))
    return Fraction(width / height).limit_denominator(LARGEST_DENOMINATOR)


def _mixture(frames: list[Tags]) -> str:
    """What varies among the frames beside time, such as "2 slices"; empty if nothing does."""
    for key, meaning in SAME_IN_A_VIDEO.items():
        if (count := len({str(frame[key]) for frame in frames if key in frame})) > 1:
            return f"{count} {meaning}"
    places = [[np.ravel(frame[key]) for frame in frames if key in frame] for key in PLACES]
    places += [list(np.reshape(frames[0][key], (-1, 1))) for key in PLACES_OF_ALL if key in frames[0]]
    for values in places:
        if values and np.ptp(values, axis=0).max() > SAME_PLACE:
            return f"{len(np.unique(np.round(np.divide(values, SAME_PLACE)), axis=0))} slices"
    return ""


def _order(frames: list[Tags], *, is_one_file: bool) -> list[int]:
    """The indices of the frames in the order of time; none if that is not known."""
    columns = {key: _moments(frames, key) for key in (*COUNTERS, OFFSET, *CLOCKS, *DELAYS)}
    num_moments = {key: len(set(values)) for key, values in columns.items()}
    ranks = next((columns[key] for key, count in num_moments.items() if count == len(frames)), None)
    if ranks is None:
        if any(num_moments[key] > 1 for key in columns if key not in CLOCKS):  # clocks may be too coarse
            return []
        ranks = list(range(len(frames))) if is_one_file else _moments(frames, "InstanceNumber")
    return sorted(range(len(frames)), key=ranks.__getitem__) if len(set(ranks)) == len(frames) else []


def _moments(frames: list[Tags], key: str) -> list[float]:
    """A tag of each frame, in s if it is a time; none unless all frames have it."""
    if not all(key in frame for frame in frames):
        return []
    if key not in CLOCKS:
        return [float(frame[key]) / (1000 if key in DELAYS else 1) for frame in frames]
    texts = [str(frame[key]) for frame in frames]
    if key == "AcquisitionTime":  # of the day
        days = [frame.get("AcquisitionDate", "20000101") for frame in frames]
        texts = [f"{day}{text}" for day, text in zip(days, texts, strict=True)]
    try:
        dates = list(map(importlib.import_module("pydicom.valuerep").DT, texts))
    except ValueError:  # anonymisers write anything here
        return []
    return [(date - dates[0]).total_seconds() for date in dates]


def _frame_times(frames: list[Tags]) -> list[float] | None:
    """When each of the ordered frames was taken, in s from the first; None if they do not say."""
    for key in (OFFSET, *DELAYS, *CLOCKS):
        times = _moments(frames, key)
        if len(times) > 1 and all(earlier < later for earlier, later in pairwise(times)):
            return [time - times[0] for time in times]
    return None


def _loop_times(header: Any, num_frames: int) -> list[float] | None:
    """When each frame was taken, in s; None if the file does not say, or only how fast to play them."""
    listed_ms = np.ravel(header.get("FrameTimeVector") or ())[1:].tolist()  # the first is always 0
    rate = float(header.get("CineRate") or 0)
    step_ms = float(header.get("FrameTime") or 0) or (rate and 1000 / rate)
    for steps_ms in (listed_ms, [step_ms] * (num_frames - 1)):
        if len(steps_ms) == num_frames - 1 > 0 and all(0 < ms < inf for ms in steps_ms):
            return [ms / 1000 for ms in accumulate(steps_ms, initial=0.0)]
    return None
