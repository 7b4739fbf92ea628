"""The frames of a DICOM file, such as an ultrasound loop, through pydicom."""

import importlib
import importlib.util
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from fractions import Fraction
from itertools import accumulate
from math import inf
from pathlib import Path
from typing import Any

import numpy as np

from retracker.media.image import DECODING_ERRORS

PREAMBLE = 128  # bytes before the signature
PIXEL_TAGS = ("PixelData", "FloatPixelData", "DoubleFloatPixelData")
DEFERRED = "64 KB"  # longer values stay on disk


def is_dicom(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(PREAMBLE + 4)[PREAMBLE:] == b"DICM"


class DicomFrames(Sequence):
    """Its frames in their stored depth, grey or RGB, read one at a time. Raises ValueError if it has none."""

    def __init__(self, path: Path) -> None:
        if importlib.util.find_spec("pydicom") is None:
            raise ValueError(f"{path}: is a DICOM file, which needs pydicom (pip install 'retracker[dicom]')")
        self._path = path
        self._pydicom = importlib.import_module("pydicom")
        with self._reading():
            self._header = self._pydicom.dcmread(path, defer_size=DEFERRED)
            if not any(tag in self._header for tag in PIXEL_TAGS):
                raise ValueError("it holds no image")
            self._length = int(self._header.get("NumberOfFrames") or 1)
            self._is_deflated = self._header.file_meta.TransferSyntaxUID.is_deflated
            self.times = _frame_times(self._header, self._length)
            height, width = self._header.get("PixelAspectRatio") or (1, 1)
            self.pixel_aspect = Fraction(int(width), int(height)) if height > 0 < width else Fraction(1)
        self.fps = (len(self.times) - 1) / self.times[-1] if self.times else None

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: Any) -> Any:
        number, header = range(len(self))[index], self._header
        with self._reading():
            source = header if self._is_deflated else self._path  # a deflated file is in memory as a whole
            pixels = self._pydicom.pixels.pixel_array(source, index=number)
            if header.PhotometricInterpretation == "PALETTE COLOR":
                return self._pydicom.pixels.apply_color_lut(pixels, header)
            if header.PhotometricInterpretation == "MONOCHROME1":  # 0 is white
                return 2**header.BitsStored - 1 - pixels if pixels.dtype.kind == "u" else -1 - pixels
            return pixels

    @contextmanager
    def _reading(self) -> Iterator[None]:
        errors = self._pydicom.errors
        try:
            yield
        except (
            *DECODING_ERRORS,
            StopIteration,
            errors.InvalidDicomError,
            errors.BytesLengthException,
        ) as error:
            cause = " ".join(str(error).split()) or "it ends too early"
            raise ValueError(f"{self._path}: cannot be read as DICOM ({cause})") from error


def _frame_times(header: Any, num_frames: int) -> list[float] | None:
    """When each frame was taken, in s; None if the file does not say, or only how fast to play them."""
    listed_ms = np.ravel(header.get("FrameTimeVector") or ())[1:].tolist()  # the first is always 0
    rate = float(header.get("CineRate") or 0)
    step_ms = float(header.get("FrameTime") or 0) or (rate and 1000 / rate)
    for steps_ms in (listed_ms, [step_ms] * (num_frames - 1)):
        if len(steps_ms) == num_frames - 1 > 0 and all(0 < ms < inf for ms in steps_ms):
            return [ms / 1000 for ms in accumulate(steps_ms, initial=0.0)]
    return None
