"""Multi-page TIFFs of any bit depth, as microscopes write them."""

import struct
from contextlib import closing
from io import BytesIO
from itertools import accumulate
from math import prod
from pathlib import Path

import numpy as np
import tifffile
from PIL.TiffImagePlugin import ImageFileDirectory_v2

SIGNATURES = (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")  # in either order of bytes; + if it may pass 4 GB
UNPACKED = (1, 8, 32946)  # compressions that tifffile knows by itself: none and deflate
PLAIN = WHITE_IS_ZERO, BLACK_IS_ZERO, RGB = 0, 1, 2  # of the photometric interpretations
ALPHA = ((1,), (2,))  # what the first of the extra samples may be, to be alpha
UNREADABLE = (ValueError, OSError, LookupError, TypeError, struct.error)  # raised for damaged files
# Tags that say how a page's pixels are stored, but not where.
STORAGE = (256, 257, 258, 259, 262, 266, 277, 278, 284, 317, 320, 322, 323, 338, 339, 347, 530)
STRIP_OFFSETS, STRIP_SIZES, ORIENTATION = 273, 279, 274


def is_tiff(path: Path) -> bool:
    """Whether a file begins as a TIFF."""
    with path.open("rb") as file:
        return file.read(4) in SIGNATURES


class TiffPages:
    """The frames of a TIFF, read one at a time; the file is closed in between."""

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            with tifffile.TiffFile(path, _multifile=False) as self._file:  # a folder names its files itself
                self._series = self._file.series[0]
                self._key = self._series.keyframe
                tag = self._key.tags.get(ORIENTATION)
                self._file.filehandle.seek(self._file.pages.next_page_offset or 0)
                if any(
                    self._file.filehandle.read(self._file.tiff.offsetsize)
                ):  # there should be another page
                    raise ValueError(f"it ends too early, after page {len(self._file.pages) - 1}")
        except UNREADABLE as error:
            raise ValueError(f"{path}: cannot be read as a TIFF ({error})") from error
        self.orientation = 1 if tag is None else int(tag.value)
        sides = self._series.shape[: len(self._series.shape) - len(self._key.shape)]
        numbers = np.arange(prod(sides)).reshape(sides)
        colour = self._series.axes.find("C", 0, len(sides)) if len(sides) == 2 else -1
        if colour >= 0 and sides[colour] == 3:  # red, green and blue lie in pages of their own
            numbers = np.moveaxis(numbers, colour, -1)
        elif len(sides) > 1:
            axes = " x ".join(
                f"{side} ({axis})" for side, axis in zip(sides, self._series.axes, strict=False)
            )
            raise ValueError(f"{path}: holds {axes} pages, expected a film; save one channel, one slice deep")
        self._planes = numbers.reshape(-1, 3 if len(sides) == 2 else 1)

    def __len__(self) -> int:
        return len(self._planes)

    def planes(self, index: int) -> list[np.ndarray | bytes]:
        """A frame as one array (H, W) or (H, W, C), or as three colour planes.

        A page that tifffile cannot decompress is returned as the bytes of a single-page TIFF, for Pillow.
        """
        try:
            with closing(self._file.filehandle) as file:
                file.open()
                return [self._plane(number) for number in self._planes[index].tolist()]
        except UNREADABLE as error:
            raise ValueError(f"{self.path}: page {index} cannot be read ({error})") from error

    def _plane(self, number: int) -> np.ndarray | bytes:
        key, start = self._key, self._series.dataoffset
        plain = key.compression in UNPACKED and key.photometric in PLAIN and key.bitspersample >= 8
        if not plain and key.planarconfig == 1:
            return self._alone(self._page(number))
        if start is None or key.dtype is None:
            pixels = self._page(number).asarray()
        else:  # large videos of ImageJ have one page, and the pixels of all frames behind it
            stored = np.dtype(f"{self._file.byteorder}{key.dtype.char}")
            pixels = np.fromfile(self.path, stored, key.size, offset=start + number * key.nbytes)
            if len(pixels) < key.size:
                raise ValueError("the file ends too early")
            pixels = pixels.reshape(key.shape).astype(key.dtype, copy=False)
        if key.photometric == WHITE_IS_ZERO:
            pixels = pixels.max() - pixels if pixels.dtype.kind == "f" else ~pixels
        return self._colours(np.moveaxis(pixels, 0, -1) if key.axes == "SYX" else pixels)

    def _page(self, number: int) -> tifffile.TiffPage | tifffile.TiffFrame:
        page = self._series.pages[number]
        assert page is not None  # but in series of several files
        return page

    def _colours(self, pixels: np.ndarray) -> np.ndarray:
        """Without channels that are neither colours nor alpha, such as infrared."""
        if pixels.ndim == 2:
            return pixels
        known = 3 if self._key.photometric == RGB else 1
        others = self._key.extrasamples
        if known == 1 and others[:1] not in ALPHA:
            raise ValueError(f"it has {pixels.shape[-1]} channels, expected one, or RGB")
        return pixels[..., : known + (others[:1] in ALPHA)]

    def _alone(self, page: tifffile.TiffPage | tifffile.TiffFrame) -> bytes:
        """A page, still compressed, as a file of its own."""
        tags = ImageFileDirectory_v2(prefix=b"II" if self._file.byteorder == "<" else b"MM")
        for tag in page.aspage().tags:
            if tag.code in STORAGE:
                is_array = isinstance(tag.value, np.ndarray)
                tags[tag.code] = tuple(tag.value.ravel().tolist()) if is_array else tag.value
        tags[STRIP_SIZES] = page.databytecounts
        tags[STRIP_OFFSETS] = tuple(accumulate(page.databytecounts[:-1], initial=0))  # from the tags' end
        content = BytesIO()
        tags.save(content)
        for start, size in zip(page.dataoffsets, page.databytecounts, strict=True):
            self._file.filehandle.seek(start)
            content.write(self._file.filehandle.read(size))
        return content.getvalue()
