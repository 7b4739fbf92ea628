"""Images on disk <-> RGB tensors: photos, masks, multi-page TIFFs, frames of data sets, and GIFs."""

import re
import struct
import warnings
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from itertools import accumulate
from operator import add
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import tifffile
import torch
from jaxtyping import Bool, UInt8
from PIL import Image, UnidentifiedImageError
from PIL.ImageFile import ImageFile
from PIL.TiffImagePlugin import STRIPBYTECOUNTS, STRIPOFFSETS, ImageFileDirectory_v2
from tifffile import COMPRESSION, PHOTOMETRIC
from torch import Tensor

from retracker.media.files import existing_file, replacing
from retracker.media.plates import is_plate, read_plate
from retracker.media.tiff import NoVideoError, Plane, find_video

SAMPLES = 16  # frames of a video from which its range of values is estimated
PNG_END = b"IEND\xaeB`\x82"
LARGEST = 2**29  # px: 32,768 x 16,384; a network needs some 20 bytes of memory for each
DEEP_GREY = frozenset("I I;16 I;16B I;16L F".split())  # PIL's modes of deep grey, which it would clip at 255
DEEP_COLOUR = re.compile(r";16|65535")  # in what PIL is to decode: it would keep the upper 8 bits alone
WIDTH, HEIGHT, ORIENTATION = 256, 257, 274  # the tags, in EXIF and TIFF
TURNS = {3: 2, 4: 2, 5: 1, 6: 3, 7: 3, 8: 1}  # counter-clockwise quarter turns, by orientation
MIRRORED = (2, 4, 5, 7)  # orientations that are mirrored before they are turned
RAW_ENDINGS = frozenset("3fr arw cr2 cr3 dng erf nef nrw orf pef raf rw2 srw x3f".split())
SAVE_AS = "save or export it as PNG or JPEG"
FOREIGN = (  # signatures of unsupported formats, and their messages
    (rb"....ftyp(hei|hev|mif1|msf1)", f"is a HEIC photo, a format that is not read; {SAVE_AS}"),
    (rb"....ftypavi", "is an AVIF image, which Pillow reads from version 11.3 on (pip install -U pillow)"),
    (rb"\xff\x0a|....JXL ", f"is a JPEG XL image, a format that is not read; {SAVE_AS}"),
    (rb"#\?|PF\s", "is an HDR or PFM image, which is not read; save it as TIFF or PNG"),
    (rb"%PDF", f"is a PDF document, not an image; {SAVE_AS}"),
    (rb"\s*(<\?xml.*)?(<!--.*)?(<!DOCTYPE svg.*)?<svg", f"is an SVG drawing, which has no pixels; {SAVE_AS}"),
    (rb"\s*<(!doctype )?html", "is a web page, not an image; download the image itself"),
    (rb"version https://git-lfs", "is a Git LFS pointer, not the image itself (git lfs pull fetches it)"),
    (rb"....ftyp|\x1a\x45\xdf\xa3|RIFF....AVI ", "is a video, not an image"),
)
TIFF_SIGNATURES = (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")  # in both byte orders; + is BigTIFF
DECODING_ERRORS = (  # what Pillow, tifffile and OpenCV raise for damaged files
    *(ValueError, OSError, LookupError, TypeError, ArithmeticError, AttributeError, AssertionError),
    *(RuntimeError, EOFError, SyntaxError, struct.error, zlib.error, cv2.error),
)
TIFFFILE_CODECS = (1, 8, 32946)  # compressions that tifffile decodes by itself: none and deflate
# Tags that say how a page's pixels are stored, but not where.
STORAGE_TAGS = (256, 257, 258, 259, 262, 266, 277, 278, 284, 317, 320, 322, 323, 338, 339, 347, 530)


def read_image(path: str | Path) -> UInt8[Tensor, "3 H W"]:
    """Read an image as RGB with its EXIF orientation applied; of several frames, the first, with a warning.

    Bit depths above 8 are scaled by ``value_range``; transparent pixels become grey.
    """
    pixels = _first_frame(path)
    return to_rgb(pixels if pixels.dtype == np.uint8 else to_bytes(pixels, value_range([pixels])))


def read_mask(path: str | Path) -> Bool[Tensor, "H W"]:
    """Pixels that are neither black nor transparent; the opaque ones, if all of those are black.

    Black is below 0.5, and in a JPEG below half the maximum, because of its compression artefacts.
    """
    colours, alpha = _split(_first_frame(path))
    with existing_file(path).open("rb") as file:
        lossy = file.read(2) == b"\xff\xd8"
    least = colours.max() / 2 if lossy else 0.5
    bright = (colours >= max(least, 0.5)).reshape(*colours.shape[:2], -1).any(-1)
    if alpha is not None:
        bright = bright & (alpha > 0) if (bright & (alpha > 0)).any() else alpha > 0
    return torch.from_numpy(bright)


def read_pixels(path: str | Path) -> np.ndarray:
    """An image, upright, in its stored dtype: (H, W) or (H, W, RGB), perhaps with alpha."""
    path = existing_file(path)
    if path.suffix.lower()[1:] in RAW_ENDINGS:  # PIL would read the thumbnail
        raise ValueError(f"{path}: is a camera's raw file, which is not read; {SAVE_AS}")
    if is_plate(path):
        return read_plate(path).pixels
    return TiffPages(path, as_image=True)[0] if is_tiff(path) else _decode(path, str(path))


def _first_frame(path: str | Path) -> np.ndarray:
    pixels = read_pixels(path)
    if (num_frames := count_pages(Path(path))) > 1:
        warnings.warn(f"{path}: holds {num_frames} frames; only the first is used", stacklevel=1)
    return pixels


def sample_frames(num_frames: int) -> list[int]:
    """The numbers of the frames of a video from which ``value_range`` is estimated."""
    return sorted({round(sample * (num_frames - 1) / (SAMPLES - 1)) for sample in range(SAMPLES)})


def value_range(frames: Iterable[np.ndarray]) -> tuple[float, float]:
    """Black and white levels for frames of more than 8 bits.

    The full range of the bit depth in use (8 to 16; [0, 1] for floats) if the frames cover half of it,
    else their own range. Percentiles ignore hot pixels.
    """
    frames = map(_without_alpha, frames)
    values = [frame[:: 1 + frame.shape[0] // 512, :: 1 + frame.shape[1] // 512].ravel() for frame in frames]
    together = np.concatenate(values).astype(np.float64)
    together = together[np.isfinite(together)]
    if not len(together):
        return 0.0, 1.0
    low, high = (float(bound) for bound in np.percentile(together, (0.01, 99.99)))
    shares = values[0].dtype.kind in "fb" and high <= 1
    top = 1.0 if shares else next((2.0**bits - 1 for bits in (8, 10, 12, 14, 16) if high < 2**bits), high)
    return (0.0, top) if low >= 0 and (high - low > top / 2 or high == low) else (low, high)


def _without_alpha(frame: np.ndarray) -> np.ndarray:
    if frame.ndim == 3 and frame.shape[-1] in (2, 4):
        return frame[..., :-1]
    return frame[:3] if frame.ndim == 3 and len(frame) == 4 else frame


def to_bytes(pixels: np.ndarray, span: tuple[float, float]) -> UInt8[np.ndarray, "..."]:
    """Scale ``span`` to 0..255 and clip."""
    if pixels.dtype.kind not in "buif":
        raise ValueError(f"expected pixels that are numbers, got {pixels.dtype}")
    low, high = span
    shares = np.subtract(pixels, low, dtype=np.result_type(pixels.dtype, np.float32))
    shares *= 255 / ((high - low) or 1)
    np.nan_to_num(shares, copy=False)
    return np.round(np.clip(shares, 0, 255, out=shares), out=shares).astype(np.uint8)


def to_rgb(pixels: UInt8[np.ndarray, "H W *C"]) -> UInt8[Tensor, "3 H W"]:
    """Convert to RGB; alpha is composited over grey, against which any colour stands out."""
    colours, alpha = _split(pixels)
    if alpha is not None and alpha.min() < 255:
        picture = Image.fromarray(np.dstack([np.broadcast_to(colours, (*alpha.shape, 3)), alpha]))
        backdrop = Image.new("RGBA", picture.size, (128, 128, 128, 255))
        colours = np.array(Image.alpha_composite(backdrop, picture).convert("RGB"))
    image = np.empty((3, *colours.shape[:2]), np.uint8)
    image[:] = np.moveaxis(colours, -1, 0)
    return torch.from_numpy(image)


def _split(pixels: np.ndarray) -> tuple[np.ndarray, np.ndarray | None]:
    """Colours (H, W, 1 or 3), and alpha (H, W) if there is one: a channel of zeros is not used."""
    pixels = pixels if pixels.ndim == 3 else pixels[..., None]
    if pixels.shape[-1] in (1, 3):
        return pixels, None
    alpha = pixels[..., -1]
    return pixels[..., :-1], alpha if alpha.any() else None


def stored_orientation(path: Path) -> tuple[int, tuple[int, int]] | None:
    """An image's EXIF orientation, with its height and width as it is stored; None if it is upright."""
    if is_plate(path):
        return None
    with _opened(path, str(path)) as image:
        if image.format == "PNG" and "exif" not in image.info:  # PIL would decode it to look further
            return None
        tags = image.getexif()
        width, height = (tags[WIDTH], tags[HEIGHT]) if image.format == "TIFF" else image.size
        orientation = tags.get(ORIENTATION, 1)
    return (orientation, (height, width)) if orientation in (*TURNS, *MIRRORED) else None


def upright_position(x: float, y: float, orientation: int, size: tuple[int, int]) -> tuple[float, float]:
    """Where a position in the stored pixels of an image lies in what ``read_image`` returns."""
    height, width = size
    if orientation in MIRRORED:
        x = width - x
    for _ in range(TURNS.get(orientation, 0)):
        x, y = y, width - x
        height, width = width, height
    return x, y


def _upright(pixels: np.ndarray, orientation: int) -> np.ndarray:
    """Apply an EXIF orientation."""
    mirrored = pixels[:, ::-1] if orientation in MIRRORED else pixels
    return np.rot90(mirrored, TURNS.get(orientation, 0))


def _decode(file: Path | BytesIO, where: str) -> np.ndarray:
    with _opened(file, where) as image:
        if image.mode not in DEEP_GREY and DEEP_COLOUR.search(str(image.tile)):
            bgr = _imdecode(file.read_bytes() if isinstance(file, Path) else file.getvalue())
            if bgr is None:
                raise ValueError("it ends too early")
            pixels = bgr[..., [2, 1, 0, 3][: bgr.shape[-1]]]
        else:
            pixels = pillow_pixels(image)
        with suppress(*DECODING_ERRORS):  # viewers, too, show a photograph whose EXIF is damaged
            pixels = _upright(pixels, image.getexif().get(ORIENTATION, 1))
        return pixels


@contextmanager
def _opened(file: Path | BytesIO, where: str) -> Iterator[ImageFile]:
    """PIL's image of a file; what PIL raises, also in the body, becomes a ValueError."""
    allowed = Image.MAX_IMAGE_PIXELS
    try:
        Image.MAX_IMAGE_PIXELS = LARGEST // 2  # PIL warns from there on, and refuses twice as many
        with _decoding(file, where), Image.open(file) as image:
            Image.MAX_IMAGE_PIXELS = allowed
            yield image
    finally:
        Image.MAX_IMAGE_PIXELS = allowed


@contextmanager
def _decoding(file: Path | BytesIO, where: str) -> Iterator[None]:
    """Turn what PIL raises into a ValueError that names the file and the cause."""
    try:
        yield
    except Image.DecompressionBombError as error:
        raise ValueError(f"{where}: is too large, the limit is {LARGEST // 10**6} megapixels") from error
    except UnidentifiedImageError as error:
        with file.open("rb") if isinstance(file, Path) else file as opened:
            start = opened.read(2000)
        known = (what for begins, what in FOREIGN if re.match(begins, start, re.DOTALL | re.IGNORECASE))
        reason = next(known, "cannot be read as an image (it is damaged, or of a format that is not read)")
        raise ValueError(f"{where}: {reason}") from error
    except DECODING_ERRORS as error:
        raise ValueError(f"{where}: cannot be read as an image ({error})") from error


def is_tiff(path: Path) -> bool:
    """Whether a file begins as a TIFF."""
    with path.open("rb") as file:
        return file.read(4) in TIFF_SIGNATURES


class TiffPages(Sequence):
    """The frames of a TIFF of any bit depth, as ``read_pixels`` gives images; closed between reads."""

    def __init__(self, path: Path, *, as_image: bool = False) -> None:
        self.path = path
        try:
            self.video = find_video(path, as_image=as_image)
        except NoVideoError as error:
            raise ValueError(f"{path}: {error}") from error
        except DECODING_ERRORS as error:
            raise ValueError(f"{path}: cannot be read as a TIFF ({error})") from error

    def __len__(self) -> int:
        return len(self.video.frames)

    def __getitem__(self, index: Any) -> Any:
        planes = self.video.frames[index]
        try:
            stored = [_read_plane(plane) for plane in planes]
            orientation = int(planes[0].key.tags.valueof(ORIENTATION, 1))
        except DECODING_ERRORS as error:
            raise ValueError(f"{self.path}: page {index} cannot be read ({error})") from error
        where = f"{self.path}, page {index}"
        pixels = [_decode(plane, where) if isinstance(plane, BytesIO) else plane for plane in stored]
        return _upright(pixels[0] if len(pixels) == 1 else np.stack(pixels, axis=-1), orientation)


def _read_plane(plane: Plane) -> np.ndarray | BytesIO:
    """Its pixels, or a file for Pillow if tifffile cannot decode them."""
    key = plane.key
    if not 0 < key.imagewidth * key.imagelength <= LARGEST:
        limit = f"the limit is {LARGEST // 10**6} megapixels"
        raise ValueError(f"it has {key.imagewidth} x {key.imagelength} px, and {limit}")
    plain = key.compression in TIFFFILE_CODECS and key.photometric <= PHOTOMETRIC.RGB
    by_tifffile = (plain and key.bitspersample >= 8) or key.planarconfig != 1
    with closing(key.parent.filehandle) as file:
        file.open()
        return _plane_pixels(plane) if by_tifffile else _single_page(plane.page)


def _plane_pixels(plane: Plane) -> np.ndarray:
    """A page, without channels that are neither colours nor alpha, such as infrared."""
    key = plane.key
    if plane.offset is None or key.dtype is None:
        if _is_cut_off(plane):  # tifffile would fill the rest with black
            raise ValueError("the file ends too early")
        pixels = plane.page.asarray()
    else:
        stored = np.dtype(f"{key.parent.byteorder}{key.dtype.char}")
        pixels = np.fromfile(key.parent.filehandle.path, stored, key.size, offset=plane.offset)
        if len(pixels) < key.size:
            raise ValueError("the file ends too early")
        pixels = pixels.reshape(key.shape).astype(key.dtype, copy=False)
    if plane.sample is not None:
        return pixels[plane.sample]
    if key.photometric == PHOTOMETRIC.MINISWHITE:
        pixels = pixels.max() - pixels if pixels.dtype.kind == "f" else ~pixels
    if pixels.ndim == 2:
        return pixels
    pixels = np.moveaxis(pixels, 0, -1) if key.axes == "SYX" else pixels
    is_rgb, has_alpha = key.photometric == PHOTOMETRIC.RGB, key.extrasamples[:1] in ((1,), (2,))
    if not is_rgb and not has_alpha:
        raise ValueError(f"it has {pixels.shape[-1]} channels, expected one, or RGB")
    return pixels[..., : (3 if is_rgb else 1) + has_alpha]


def _is_cut_off(plane: Plane) -> bool:
    """Whether some of a page's pixels would lie beyond the end of its file."""
    page, key = plane.page, plane.key
    end = max(map(add, page.dataoffsets, page.databytecounts, strict=True))
    # Some programs state the length of a whole strip for a shorter last one.
    is_plain = key.compression == COMPRESSION.NONE and not key.is_tiled
    surplus = max(0, sum(page.databytecounts) - key.nbytes) if is_plain else 0
    return end - surplus > page.parent.filehandle.size


def _single_page(page: tifffile.TiffPage | tifffile.TiffFrame) -> BytesIO:
    """A page, still compressed, as a TIFF of its own, for Pillow to decode."""
    file, content = page.parent.filehandle, BytesIO()
    tags = ImageFileDirectory_v2(prefix=b"II" if page.parent.byteorder == "<" else b"MM")
    for tag in page.aspage().tags:
        if tag.code in STORAGE_TAGS:
            is_array = isinstance(tag.value, np.ndarray)
            tags[tag.code] = tuple(tag.value.ravel().tolist()) if is_array else tag.value
    tags[STRIPBYTECOUNTS] = page.databytecounts
    tags[STRIPOFFSETS] = tuple(accumulate(page.databytecounts[:-1], initial=0))  # from the tags' end
    tags.save(content)
    for start, size in zip(page.dataoffsets, page.databytecounts, strict=True):
        file.seek(start)
        content.write(file.read(min(size, file.size)))
    return content


class AnimationFrames(Sequence):
    """The frames of an image that Pillow can seek in, as pairs of a time in seconds, or None, and pixels."""

    def __init__(self, image: Image.Image, where: str) -> None:
        self._image = image
        self._where = where

    @staticmethod
    def open(path: Path) -> AnimationFrames:
        """Holds the compressed file in memory, since each frame builds on the one before."""
        with _decoding(path, str(path)):
            return AnimationFrames(Image.open(BytesIO(path.read_bytes())), str(path))

    def __len__(self) -> int:
        return num_frames_of(self._image)

    def __getitem__(self, index: Any) -> Any:
        number = range(len(self))[index]
        with _decoding(BytesIO(), f"{self._where}, frame {number}"):
            self._image.seek(number)
            pixels = pillow_pixels(self._image)
        shown_ms = self._image.info.get("timestamp") if self._image.info.get("duration") else None
        return None if shown_ms is None else shown_ms / 1000, pixels


def count_pages(path: Path) -> int:
    """How many frames an image file holds."""
    if is_tiff(existing_file(path)):
        return len(TiffPages(path, as_image=True))
    if is_plate(path):
        return 1
    with _opened(path, str(path)) as image:
        return num_frames_of(image)


def num_frames_of(image: Image.Image) -> int:
    """How many frames Pillow's image has; the previews and depth maps in a photograph are none."""
    return 1 if image.format in ("MPO", "PSD") else getattr(image, "n_frames", 1)


def pillow_pixels(image: Image.Image) -> np.ndarray:
    """Pillow's image as ``read_pixels`` gives it, but as it is stored, not upright."""
    if image.mode in DEEP_GREY:
        return np.asarray(image)
    grey = "L" if image.mode in ("1", "L") else "RGB"
    mode = "RGBA" if image.has_transparency_data else grey
    return np.asarray(image if image.mode == mode else image.convert(mode))


def write_image(path: str | Path, image: UInt8[Tensor, "3 H W"]) -> None:
    """Write an RGB image; the suffix (.png, .jpg, ...) names the format."""
    check_image_name(path)
    with replacing(path) as partial:
        Image.fromarray(image.permute(1, 2, 0).cpu().numpy()).save(partial)


def check_image_name(path: str | Path) -> None:
    """Raise ValueError for a suffix that is no image format; call it before slow drawing."""
    path = Path(path)
    if path.suffix.lower() not in Image.registered_extensions():
        raise ValueError(f"{path}: expected the suffix of an image format, such as .png, got {path.suffix!r}")


def read_frame(path: str | Path) -> UInt8[np.ndarray, "H W 3"]:
    """Read a data set's frame as RGB. EXIF orientation is ignored, as it is in depth maps and labels."""
    return decode_frame(existing_file(path).read_bytes(), str(path))


def decode_frame(content: bytes | memoryview, where: str) -> UInt8[np.ndarray, "H W 3"]:
    """Decode a stored frame that is already in memory; ``where`` names it in messages."""
    bgr = decode_pixels(content, where, cv2.IMREAD_COLOR | cv2.IMREAD_IGNORE_ORIENTATION)
    return cv2.cvtColor(bgr, cv2.COLOR_BGR2RGB)


def decode_pixels(content: bytes | memoryview, where: str, flags: int) -> np.ndarray:
    """Decode with OpenCV; colours are BGR."""
    try:
        pixels = _imdecode(bytes(content), flags)
    except cv2.error as error:  # a header that asks for an absurd size
        raise ValueError(f"{where}: cannot be read as an image") from error
    if pixels is None:
        raise ValueError(f"{where}: cannot be read as an image, or ends too early")
    return pixels


def _imdecode(content: bytes, flags: int = cv2.IMREAD_UNCHANGED) -> np.ndarray | None:
    """cv2.imdecode, but None for a truncated PNG, about which libpng would write to stderr."""
    whole = PNG_END in content if content.startswith(b"\x89PNG") else len(content) > 0
    return cv2.imdecode(np.frombuffer(content, np.uint8), flags) if whole else None


def as_video(frames: Sequence[np.ndarray]) -> UInt8[Tensor, "T 3 H W"]:
    """A video of frames (H,W,3) of one size."""
    video = np.empty((len(frames), 3, *frames[0].shape[:2]), np.uint8)
    for frame, channels in zip(frames, video, strict=True):
        cv2.split(frame, list(channels))  # a third of the time of numpy's copy
    return torch.from_numpy(video)


def resize_lanczos(image: UInt8[np.ndarray, "H W 3"], size: tuple[int, int]) -> UInt8[np.ndarray, "h w 3"]:
    """Resize to (height, width) with the filter that benchmarks prescribe: PIL's Lanczos, on bytes."""
    if image.shape[:2] == size:
        return image
    return np.asarray(Image.fromarray(image).resize(size[::-1], Image.Resampling.LANCZOS))


def image_size(path: str | Path) -> tuple[int, int]:
    """Height and width of an image as it is stored, if possible from its header alone."""
    if is_plate(file := existing_file(path)):
        height, width, *_ = read_plate(file).pixels.shape
        return height, width
    with _opened(file, str(path)) as image:
        return image.height, image.width


def animate(frames: Iterable[UInt8[Tensor, "3 H W"]], fps: float) -> bytes:
    """An animated GIF that loops for ever; in memory it takes a byte per pixel."""
    pictures = (Image.fromarray(frame.permute(1, 2, 0).contiguous().cpu().numpy()) for frame in frames)
    file, options = BytesIO(), {"duration": round(1000 / fps), "loop": 0}
    next(pictures).save(file, format="GIF", save_all=True, append_images=pictures, **options)
    return file.getvalue()


def write_animation(path: Path, frames: Iterable[UInt8[Tensor, "3 H W"]], fps: float) -> None:
    """Write frames, taken one by one, as an animated GIF."""
    with replacing(path) as partial:
        partial.write_bytes(animate(frames, fps))
