"""Still images on disk <-> RGB tensors, and short animations."""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path

import cv2
import numpy as np
import torch
from jaxtyping import Bool, UInt8
from PIL import Image, UnidentifiedImageError
from PIL.ImageFile import ImageFile
from torch import Tensor

from retracker.media.files import existing_file, replacing
from retracker.media.tiff import TiffPages, is_tiff

PNG_END = b"IEND\xaeB`\x82"
LARGEST = 2**29  # px: 32,768 x 16,384; a network needs some 20 bytes of memory for each
DEEP_GREY = frozenset("I I;16 I;16B I;16L F".split())  # PIL's modes of deep grey, which it would clip at 255
DEEP_COLOUR = re.compile(r";16|65535")  # in what PIL is to decode: it would keep the upper 8 bits alone
ORIENTATION = 0x0112  # EXIF's tag
TURNS = (
    0,
    0,
    0,
    2,
    2,
    1,
    3,
    3,
    1,
)  # counter-clockwise quarter turns, by orientation; some are mirrored first
MIRRORED = (2, 4, 5, 7)
RAW_ENDINGS = frozenset("3fr arw cr2 cr3 dng erf nef nrw orf pef raf rw2 srw x3f".split())
SAVE_AS = "save or export it as PNG or JPEG"
FOREIGN = (  # signatures of unsupported formats, and their messages
    (rb"....ftyp(hei|hev|mif1|msf1)", f"is a HEIC photo, a format that is not read; {SAVE_AS}"),
    (rb"....ftypavi", "is an AVIF picture, which Pillow reads from version 11.3 on (pip install -U pillow)"),
    (rb"\xff\x0a|....JXL ", f"is a JPEG XL picture, a format that is not read; {SAVE_AS}"),
    (rb"v/1\x01|#\?|PF\s", "is an EXR, HDR or PFM picture, which is not read; save it as TIFF or PNG"),
    (rb"%PDF", f"is a PDF document, not a picture; {SAVE_AS}"),
    (rb"\s*(<\?xml.*)?(<!--.*)?(<!DOCTYPE svg.*)?<svg", f"is an SVG drawing, which has no pixels; {SAVE_AS}"),
    (rb"\s*<(!doctype )?html", "is a web page, not a picture; download the picture itself"),
    (rb"version https://git-lfs", "is a Git LFS pointer, not the picture itself (git lfs pull fetches it)"),
    (rb"....ftyp|\x1a\x45\xdf\xa3|RIFF....AVI ", "is a video, not a picture"),
)


def read_image(path: str | Path) -> UInt8[Tensor, "3 H W"]:
    """Read an image as RGB with its EXIF orientation applied; of several pages, the first.

    Bit depths above 8 are scaled by ``value_range``; transparent pixels become grey.
    """
    pixels = read_pixels(path)
    return to_rgb(pixels if pixels.dtype == np.uint8 else to_bytes(pixels, value_range([pixels])))


def read_mask(path: str | Path) -> Bool[Tensor, "H W"]:
    """Pixels that are neither black nor transparent; the opaque ones, if all of those are black.

    Black is below 0.5, and in a JPEG below half the maximum, because of its compression artefacts.
    """
    colours, alpha = _split(read_pixels(path))
    with existing_file(path).open("rb") as file:
        lossy = file.read(2) == b"\xff\xd8"
    least = colours.max() / 2 if lossy else 0.5
    bright = (colours >= max(least, 0.5)).reshape(*colours.shape[:2], -1).any(-1)
    if alpha is not None:
        bright = bright & (alpha > 0) if (bright & (alpha > 0)).any() else alpha > 0
    return torch.from_numpy(bright)


def read_pixels(path: str | Path) -> np.ndarray:
    """An image, upright, of the type in which it is stored: (H, W) or (H, W, RGB), perhaps with alpha."""
    path = existing_file(path)
    if path.suffix.lower()[1:] in RAW_ENDINGS:  # PIL would read the thumbnail
        raise ValueError(f"{path}: is a camera's raw file, which is not read; {SAVE_AS}")
    return read_page(TiffPages(path), 0) if is_tiff(path) else _decode(path, str(path))


def read_page(pages: TiffPages, index: int) -> np.ndarray:
    """A page of a TIFF as ``read_pixels`` gives images."""
    where = f"{pages.path}, page {index}"
    planes = [
        _decode(BytesIO(plane), where) if isinstance(plane, bytes) else plane for plane in pages.planes(index)
    ]
    return _upright(planes[0] if len(planes) == 1 else np.stack(planes, axis=-1), pages.orientation)


def value_range(frames: Iterable[np.ndarray]) -> tuple[float, float]:
    """Black and white levels for frames of more than 8 bits.

    The full range of the bit depth in use (8 to 16; [0, 1] for floats) if the frames cover half of it,
    else their own range. Percentiles ignore hot pixels.
    """
    values = [frame[:: 1 + frame.shape[0] // 512, :: 1 + frame.shape[1] // 512].ravel() for frame in frames]
    together = np.concatenate(values).astype(np.float64)
    together = together[np.isfinite(together)]
    if not len(together):
        return 0.0, 1.0
    low, high = (float(bound) for bound in np.percentile(together, (0.01, 99.99)))
    shares = values[0].dtype.kind in "fb" and high <= 1
    top = 1.0 if shares else next((2.0**bits - 1 for bits in (8, 10, 12, 14, 16) if high < 2**bits), high)
    return (0.0, top) if low >= 0 and (high - low > top / 2 or high == low) else (low, high)


def to_bytes(pixels: np.ndarray, span: tuple[float, float]) -> UInt8[np.ndarray, "..."]:
    """Scale ``span`` to 0..255 and clip."""
    if pixels.dtype == np.uint8:
        return pixels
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


def _upright(pixels: np.ndarray, orientation: int) -> np.ndarray:
    """Apply an EXIF orientation."""
    mirrored = pixels[:, ::-1] if orientation in MIRRORED else pixels
    return np.rot90(mirrored, TURNS[orientation] if 0 < orientation < len(TURNS) else 0)


def _decode(file: Path | BytesIO, where: str) -> np.ndarray:
    with _opened(file, where) as image:
        if image.mode in DEEP_GREY:
            pixels = np.asarray(image)
        elif DEEP_COLOUR.search(str(image.tile)):
            bgr = _imdecode(file.read_bytes() if isinstance(file, Path) else file.getvalue())
            if bgr is None:
                raise ValueError("it ends too early")
            pixels = bgr[..., [2, 1, 0, 3][: bgr.shape[-1]]]
        else:
            grey = "L" if image.mode in ("1", "L") else "RGB"
            pixels = np.asarray(image.convert("RGBA" if image.has_transparency_data else grey))
        return _upright(pixels, image.getexif().get(ORIENTATION, 1))


@contextmanager
def _opened(file: Path | BytesIO, where: str) -> Iterator[ImageFile]:
    """PIL's image of a file; what PIL raises, also in the body, becomes a ValueError."""
    allowed = Image.MAX_IMAGE_PIXELS
    try:
        Image.MAX_IMAGE_PIXELS = LARGEST // 2  # PIL warns from there on, and refuses twice as many
        with Image.open(file) as image:
            Image.MAX_IMAGE_PIXELS = allowed
            yield image
    except Image.DecompressionBombError as error:
        raise ValueError(f"{where}: is too large, the limit is {LARGEST // 10**6} megapixels") from error
    except UnidentifiedImageError as error:
        with file.open("rb") if isinstance(file, Path) else file as opened:
            start = opened.read(2000)
        known = (what for begins, what in FOREIGN if re.match(begins, start, re.DOTALL | re.IGNORECASE))
        reason = next(known, "cannot be read as an image (it is damaged, or of a format that is not read)")
        raise ValueError(f"{where}: {reason}") from error
    except (OSError, SyntaxError, ValueError, cv2.error) as error:
        raise ValueError(f"{where}: cannot be read as an image ({error})") from error
    finally:
        Image.MAX_IMAGE_PIXELS = allowed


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
    return cv2.cvtColor(
        decode_pixels(content, where, cv2.IMREAD_COLOR | cv2.IMREAD_IGNORE_ORIENTATION), cv2.COLOR_BGR2RGB
    )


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


def resize_lanczos(
    image: UInt8[np.ndarray, "H W 3"], size: tuple[int, int]
) -> UInt8[np.ndarray, "height width 3"]:
    """An image at another (height, width), by the filter that benchmarks prescribe: PIL's Lanczos, on bytes.

    One that has that size already is returned as it is.
    """
    if image.shape[:2] == size:
        return image
    height, width = size
    return np.asarray(Image.fromarray(image).resize((width, height), Image.Resampling.LANCZOS))


def image_size(path: str | Path) -> tuple[int, int]:
    """Height and width of an image as it lies in the file, from its header alone."""
    with _opened(existing_file(path), str(path)) as image:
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
