"""Opening a file's video stream with FFmpeg, and what the file states of it."""

import warnings
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from fractions import Fraction
from itertools import islice
from pathlib import Path

import av
from av.container import InputContainer
from av.stream import Disposition

from retracker.media.dicom import is_dicom
from retracker.media.files import existing_file

STILL_IMAGE = Disposition.attached_pic | Disposition.timed_thumbnails
LOOK_AHEAD = 20  # packets that are read to tell video streams from cover images
UNTIMED_FORMATS = ("image2", "ser")  # FFmpeg does not mark them so
CLOCK_RATE = 1000  # per s: from here on, a stream's header names the ticks of a clock, not its frames
LARGEST_JPEG = 2**25  # bytes, of a frame
JPEG_HEADER = 24  # bytes at the start that the frames of a stream share, but a photograph's previews do not
FOREIGN_ENDINGS = {  # of stacks that are not read, and what to do about them
    **dict.fromkeys("czi ims lif nd2 oib oif oir vsi zvi".split(), "export it as TIFF, as Fiji can"),
    **dict.fromkeys(
        "h5 hdf5 mat npy npz".split(), "load the array in Python, and pass it to retracker.track"
    ),
}


@contextmanager
def open_stream(path: str | Path) -> Iterator[tuple[InputContainer, av.VideoStream]]:
    """A container and its video stream; FFmpeg's errors, also in the body, become ValueError."""
    # An absolute path: FFmpeg would read "12:" of 12:30.mp4 as a protocol.
    name = str(existing_file(path).resolve())
    try:
        form = "mjpeg" if _holds_several_jpegs(Path(name)) else None
        with av.open(name, format=form) as container:
            if reason := _why_misread(Path(name), container.format.name):
                raise ValueError(f"{path}: cannot be read as a video ({reason})")
            if not container.streams.video:
                raise ValueError(f"{path}: holds no video stream")
            videos = [stream for stream in container.streams.video if not stream.disposition & STILL_IMAGE]
            if not videos:
                raise ValueError(f"{path}: holds no video, only a still image (a cover or a thumbnail)")
            video = videos[0] if len(videos) == 1 else _main_stream(name, videos)
            if video.codec_context is None:
                raise ValueError(f"{path}: its video codec is not known")
            yield container, video
    except av.error.FFmpegError as error:
        reason = (error.strerror or type(error).__name__).lower()
        with open(name, "rb") as file:
            if file.read(8)[4:] == b"ftyp":  # MP4 and MOV, whose index is written last
                reason = "its index is missing or damaged, as when a recording or a download was cut off"
        reason = _why_foreign(Path(name)) or reason
        raise ValueError(f"{path}: cannot be read as a video ({reason})") from error


def _why_misread(path: Path, guessed_format: str) -> str:
    """Say why FFmpeg's guess of a file's format is wrong; empty if it is right."""
    if guessed_format == "tty":  # it would draw the letters
        return "it is text"
    if guessed_format == "mjpeg" and not _is_jpeg_stream(path):  # it would lose frames, and their rate
        advice = "export it as AVI or TIFF with the camera's program"
        return _why_foreign(path) or f"it holds JPEGs in a container that is not known; {advice}"
    return ""


def _why_foreign(path: Path) -> str:
    if is_dicom(path):
        return "it is DICOM, which retracker track and retracker.track read; or export it as AVI"
    return FOREIGN_ENDINGS.get(path.suffix.lower()[1:], "")


def _is_jpeg_stream(path: Path) -> bool:
    """Whether a file begins with a JPEG or with HTTP's lines before one, or is named as such a stream."""
    with path.open("rb") as file:
        start = file.read(JPEG_HEADER)
    is_named = path.suffix.lower() in (".mjpeg", ".mjpg") and not is_dicom(path)  # it may begin in mid-frame
    return is_named or start.lstrip().startswith((b"\xff\xd8", b"--", b"HTTP/", b"Content-"))


def _holds_several_jpegs(path: Path) -> bool:
    """Whether a file that FFmpeg would take for one photograph, by its name, is a stream of them."""
    if path.suffix.lower() not in (".jpg", ".jpeg"):
        return path.suffix.lower() == ".mpo"
    with path.open("rb") as file:
        content = file.read(LARGEST_JPEG)
    return b"\xff\xd9" + content[:JPEG_HEADER] in content  # one ends, and one like it begins


def _main_stream(name: str, streams: list[av.VideoStream]) -> av.VideoStream:
    """The stream that moves, if only one does; else that marked as default, or the largest."""
    with av.open(name) as ahead:
        packets = islice(ahead.demux(ahead.streams.video), LOOK_AHEAD)
        count = Counter(packet.stream_index for packet in packets if packet.size)

    def rank(stream: av.VideoStream) -> tuple[bool, bool, int]:
        is_default = bool(stream.disposition & Disposition.default)
        return count[stream.index] > 1, is_default, stream.codec_context.width * stream.codec_context.height

    main = max(streams, key=rank)
    if (num_moving := sum(count[stream.index] > 1 for stream in streams)) > 1:
        chosen = f"stream {main.index} ({main.codec_context.width} x {main.codec_context.height} px)"
        warnings.warn(f"{name}: holds {num_moving} videos; only {chosen} is read", stacklevel=1)
    return main


def is_bare(stream: av.VideoStream) -> bool:
    """Whether a file only strings frames together. FFmpeg makes up their times, at a rate of its own."""
    form = stream.container.format
    has_no_times = form.flags & av.format.Flags.no_timestamps.value  # type: ignore[operator]  # an int
    return bool(has_no_times) or form.name in UNTIMED_FORMATS or form.name.endswith("_pipe")


def stream_rate(stream: av.VideoStream) -> Fraction | None:
    """The frames per second that a file states; None if it states none."""
    rate, most = stream.average_rate, stream.base_rate
    if is_bare(stream):
        rate = stream.codec_context.framerate
        if rate and rate >= CLOCK_RATE:  # MPEG-4 then counts these ticks for each frame
            rate = most if stream.codec_context.name == "mpeg4" else rate
        return as_fraction(rate) if rate and rate < CLOCK_RATE else None
    if rate and most and rate >= 2 * most:  # DV's header counts ticks
        rate = most
    rate = rate or stream.guessed_rate
    return as_fraction(rate) if rate else None


def as_fraction(ratio: av.AVRational | Fraction) -> Fraction:
    return Fraction(ratio.numerator, ratio.denominator)
