"""Reading videos as RGB tensors, frame by frame or whole, through FFmpeg's libraries (PyAV)."""

import warnings
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from itertools import chain, dropwhile, groupby, islice, pairwise, takewhile
from math import inf
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np
import torch
from av.container import InputContainer
from av.video.frame import PictureType
from av.video.reformatter import VideoReformatter
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.cropping import Crop, Uncropped, stated_crop
from retracker.media.image import sample_frames, to_bytes, value_range
from retracker.media.layout import as_frame, planar
from retracker.media.seeking import SeekTable, has_joint, known_video
from retracker.media.timing import ANDROID_TAG, UNKNOWN_FPS, Clock, stored_slowdown, usual_rate
from retracker.media.video_pixels import deep_pixels, is_deep, orientation, rgb_pixels
from retracker.media.video_streams import as_fraction, is_bare, open_stream, stream_rate

SQUARE = Fraction(1)  # the width of a pixel by its height
SEEK_BEHIND = 30  # frames: decoding up to so many is faster than seeking past them
MAX_REORDERED = 16  # frames that may be decoded before one that is shown earlier, in H.264 and H.265
CHECKED_FRAMES = 5  # from a key frame on: enough to meet a B-frame, if a video has them
SPARE_PACKETS = 1000  # are read beyond a window's end, as those before frame 0 do not count
# Not VP8, which hides frames, nor MPEG-4, which packs two in one.
ONE_FRAME_A_PACKET = tuple("apng av1 ffv1 h264 hevc libdav1d mjpeg mpeg1video mpeg2video prores vp9".split())
RATE_PACKETS = 120  # that are read to find the usual step between frames
COMPARED_PACKETS = 10
LONGEST_GAP = 10.0  # s: in formats that allow discontinuities, FFmpeg takes a longer gap for one

Decoded = tuple[av.VideoStream, av.VideoFrame, bool]  # the bool: whether it replaces a lost frame
Stamped = tuple[av.VideoStream, float | None, av.VideoFrame | None]  # with its time in the file, s
Numbered = tuple[int, UInt8[Tensor, "3 H W"]]


@dataclass(frozen=True, kw_only=True)
class VideoInfo:
    """A video's metadata."""

    height: int  # px, upright and cropped
    width: int
    fps: float | None  # of playback; None: the file does not state it
    num_frames: int | None  # as its index declares (if fragmented: of the first fragment); None without one
    pixel_aspect: Fraction  # a pixel's width by its height, upright
    slowdown: float = 1.0  # seconds of playback for a real second: 8 for slow motion, below 1 for time-lapse
    is_bare: bool = False  # the file has no timestamps; up to release 0.8, its rate was taken to be 25

    @property
    def capture_fps(self) -> float | None:
        """The rate at which the frames were taken, as far as the file tells."""
        return self.fps and self.fps * self.slowdown

    @property
    def playback_fps(self) -> float:
        """The rate at which to play the video, also if it states none."""
        return self.fps or UNKNOWN_FPS


def read_video(
    path: str | Path, max_frames: int | None = None
) -> tuple[UInt8[Tensor, "T 3 H W"], float | None]:
    """Read a whole video into memory, or its first ``max_frames`` frames; also its rate, if it states one."""
    return torch.stack(list(islice(iterate_video(path), max_frames))), probe(path).fps


def read_frames(path: str | Path, frames: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
    """Read some frames of a video, in the order given: those that ``read_video`` has under these numbers."""
    found = {t: planar(frame) for t, frame in iterate_frames(path, frames)}
    return torch.stack([found[t] for t in frames])


def iterate_frames(path: str | Path, frames: Iterable[int]) -> Iterator[Numbered]:
    """Yield some frames with their numbers, in ascending order and in one pass through the video.

    Seeks past long gaps if the file numbers its frames reliably, or if they were decoded before. Else it
    decodes from the start. Raises ValueError if the video ends before the last of them.
    """
    missing = set(frames)
    has_gap = any(later - earlier > SEEK_BEHIND for earlier, later in pairwise([0, *sorted(missing)]))
    for read in (_frames_from_keys, _frames_from_start) if has_gap else (_frames_from_start,):
        for t, frame in read(path, sorted(missing)) if missing else ():
            missing.remove(t)
            yield t, frame
    if missing:
        raise ValueError(f"{path}: ends before frame {max(missing)}")


def iterate_video(path: str | Path) -> Iterator[UInt8[Tensor, "3 H W"]]:
    """Decode a video frame by frame, upright and in presentation order."""
    return (planar(frame) for _, frame in iterate_timed(path))


def iterate_timed(
    path: str | Path, start: int = 0, end: int | None = None, stride: int = 1
) -> Iterator[tuple[float, UInt8[Tensor, "3 H W"]]]:
    """Yield (timestamp in s, frame); timestamps increase strictly, also if the file's are missing or jump.

    They are those of playback, so they say nothing of the recording if the file states no rate.
    Seeks to ``start`` if the file numbers its frames reliably; either way, frames and times are the same.
    Unlike those of ``iterate_video``, the frames keep their channels interleaved in memory.
    """
    # PyAV's shared reformatter has threads, and would hang in a forked process.
    colours = VideoReformatter()
    clock = None
    for t, (stream, stamp, frame) in enumerate(islice(_stamped(path, start, end), end)):
        clock = clock or _clock(stream)
        time = clock.advance(stamp)
        if t >= start and (t - start) % stride == 0:
            assert frame is not None
            yield time, _to_tensor(frame, stream, colours, path)


def probe(path: str | Path) -> VideoInfo:
    """Look at a video's header and first frame."""
    with closing(_decode(path)) as frames:
        stream, first, _ = next(frames)
        height, width = first.height, first.width
        aspect = as_fraction(stream.sample_aspect_ratio or SQUARE)
        if orientation(first)[0]:
            height, width, aspect = width, height, 1 / aspect
        if crop := _crop(path, stream, first):
            height, width = crop.size
        count = stream.frames or None
        fps, slowdown = _playback(Path(path), stream)
        return VideoInfo(
            height=height,
            width=width,
            fps=fps,
            num_frames=count,
            pixel_aspect=aspect,
            slowdown=slowdown,
            is_bare=is_bare(stream),
        )


def read_comment(path: str | Path) -> str:
    """A video's comment; empty if it has none or cannot be opened."""
    with suppress(ValueError, OSError), open_stream(path) as (container, _):
        return container.metadata.get("comment", "")
    return ""


def count_frames(path: str | Path) -> int:
    """The number of frames, without decoding more than the first."""
    return scan_packets(path)[0]


def estimate_frames(path: str | Path) -> int:
    """Estimate the number of frames from the duration, which also files without an index state; else 0."""
    with open_stream(path) as (container, stream):
        return round((container.duration or 0) / av.time_base * (stream_rate(stream) or 0))


def scan_packets(path: str | Path) -> tuple[int, list[float] | None]:
    """The number of frames and their presentation times (s), which are None if packets do not have them."""
    with open_stream(path) as (container, stream):
        packets = _packets(container.demux(stream))
        times = _presentation_times(stream, packets)
        skipped = _num_skipped(path, times)
        if not stream.time_base or is_bare(stream) or container.format.name == "avi":  # only the order
            return len(packets) - skipped, None
        return len(packets) - skipped, [float(ticks * stream.time_base) for ticks in times[skipped:]] or None


def key_frames(path: str | Path, shares: Iterable[float]) -> Iterator[UInt8[Tensor, "3 H W"]]:
    """Yield the distinct key frames before some shares of a video's duration, as far as they can be found.

    Frames of given numbers would cost a pass through the whole file, and hundreds of other frames each.
    """
    colours = VideoReformatter()
    seen = set()
    with open_stream(path) as (container, stream):
        for share in shares:
            time = (container.start_time or 0) + share * (container.duration or 0)
            with suppress(av.error.FFmpegError, StopIteration):
                container.seek(int(time / av.time_base / float(stream.time_base or 1)), stream=stream)
                frame = next(container.decode(stream))
                if frame.pts not in seen:
                    seen.add(frame.pts)
                    yield _to_tensor(frame, stream, colours, path)


def last_frame(path: str | Path) -> UInt8[Tensor, "3 H W"]:
    """Read the last frame without a pass through the whole file, if its format can seek."""
    with open_stream(path) as (container, stream), suppress(av.error.FFmpegError, IndexError):
        time = (container.start_time or 0) + (container.duration or 0)
        container.seek(int(time / av.time_base / float(stream.time_base or 1)), stream=stream)
        return _to_tensor(deque(container.decode(stream), maxlen=1)[0], stream, VideoReformatter(), path)
    return read_frames(path, [count_frames(path) - 1])[0]


def has_packets_of_one_size(path: str | Path) -> bool:
    """Tell whether its first frames take the same room, whatever they show, as uncompressed ones do."""
    with open_stream(path) as (container, stream):
        sizes = [packet.size for packet in islice(container.demux(stream), COMPARED_PACKETS) if packet.size]
    return len(set(sizes)) < 2


class _Packet(NamedTuple):
    """The metadata of a frame's packet."""

    pts: int | None  # when the frame is shown
    dts: int | None  # when it is decoded
    is_key: bool
    is_cut: bool  # the file ends, or has a gap, within it


def _packets(packets: Iterable[av.Packet], limit: int | None = None) -> list[_Packet]:
    """The packets of shown frames: without the empty last one, and those that an edit list discards."""
    shown = (packet for packet in packets if packet.size and not packet.is_discard)
    return [_Packet(one.pts, one.dts, one.is_keyframe, one.is_corrupt) for one in islice(shown, limit)]


def _presentation_times(stream: av.VideoStream, packets: Sequence[_Packet]) -> list[int]:
    """The sorted PTS; empty if packets do not map to frames one to one."""
    pts = [packet.pts for packet in packets if packet.pts is not None]
    dts = [packet.dts for packet in packets if packet.dts is not None]
    known = (
        stream.codec_context.name in ONE_FRAME_A_PACKET
        and len(set(pts)) == len(packets)
        and dts == sorted(dts)  # else another recording begins
        and not _stores_only_order(stream)
    )
    return sorted(pts) if known else []


def _num_undecodable(times: list[int], first: av.VideoFrame) -> int:
    """How many frames come before the first that can be decoded, in a recording cut out of a stream."""
    return bisect_left(times, first.pts) if times and first.pts is not None else 0


def _num_skipped(path: str | Path, times: list[int]) -> int:
    """How many of these times come before the video's frame 0."""
    with closing(_decode(path)) as frames:
        lost, first = next((t, frame) for t, (_, frame, repeated) in enumerate(frames) if not repeated)
    return max(0, _num_undecodable(times, first) - lost)


def _clock(stream: av.VideoStream) -> Clock:
    may_restart = stream.container.format.flags & av.format.Flags.ts_discont.value  # type: ignore[operator]
    return Clock(1 / float(stream_rate(stream) or UNKNOWN_FPS), LONGEST_GAP if may_restart else inf)


def _stamped(path: str | Path, start: int, end: int | None) -> Iterator[Stamped]:
    """All frames from 0 on, of which those before ``start`` may be None."""
    count = 0
    if start > SEEK_BEHIND:
        count, is_whole = yield from _stamped_from_key(path, start, end)
        if is_whole:
            return
    for stream, frame, repeated in islice(_decode(path), count, None):
        yield stream, None if repeated else _stamp(stream, frame), frame


def _stamped_from_key(
    path: str | Path, start: int, end: int | None
) -> Generator[Stamped, None, tuple[int, bool]]:
    """As ``_stamped``, while the numbers are certain. Return their count, and whether that is all."""
    count = 0
    with open_stream(path) as (container, stream), suppress(av.error.FFmpegError):
        stream.codec_context.thread_type = "AUTO"
        limit = end and end + SPARE_PACKETS
        packets = _packets(container.demux(stream), limit)
        table = _table_of_packets(path, stream, packets)
        num_certain = len(table.times) - (MAX_REORDERED if len(packets) == limit else 0)
        if not (key := table.key_before(min(start, num_certain))) or not stream.time_base or is_bare(stream):
            return 0, False
        decoded = islice(_decode_from_key(container, stream, table, key), num_certain - key)
        # A bare stream that was copied into a container has its times in the order of decoding.
        checked = list(islice(decoded, CHECKED_FRAMES))
        if len(checked) < min(CHECKED_FRAMES, num_certain - key):
            return 0, False
        for ticks in table.times[:key]:
            yield stream, float(ticks * stream.time_base), None
        count = key
        for _, frame in chain(checked, decoded):
            yield stream, _stamp(stream, frame), frame
            count += 1
        is_cut = any(packet.is_cut for packet in packets)  # decoding from the start says so
        return count, count == len(table.times) and not is_cut
    return count, False


def _stamp(stream: av.VideoStream, frame: av.VideoFrame) -> float | None:
    """The time in s that the file gives a frame."""
    ticks = frame.dts if stream.container.format.name == "avi" else frame.pts  # AVI has only the order
    return None if ticks is None or is_bare(stream) or not frame.time_base else float(ticks * frame.time_base)


def _frames_from_keys(path: str | Path, wanted: list[int]) -> Iterator[Numbered]:
    """Decode the wanted frames from the key frames before them, for as long as their numbers are certain."""
    colours = VideoReformatter()
    with open_stream(path) as (container, stream), suppress(av.error.FFmpegError):
        stream.codec_context.thread_type = "AUTO"
        known = known_video(Path(path))
        table = known.table or _table_of_packets(path, stream, _packets(container.demux(stream)))
        known.learn(table)
        for n, t in enumerate(wanted):
            key = table.key_before(t)
            if t >= len(table.times) or key is None:
                return
            if n == 0 or key - wanted[n - 1] > SEEK_BEHIND:
                decoded = _decode_from_key(container, stream, table, key)
            frame = next((frame for number, frame in decoded if number == t), None)
            if frame is None:
                return
            yield t, _to_tensor(frame, stream, colours, path)


def _decode_from_key(
    container: InputContainer, stream: av.VideoStream, table: SeekTable, key: int
) -> Iterator[tuple[int, av.VideoFrame]]:
    """Seek to a key frame, and yield numbered frames until one is not the one that the table expects."""
    times = table.times
    if key and stream.codec_context.name == "h264":
        # The first packet names the encoder, by which FFmpeg makes up for the faults of old versions of x264.
        with suppress(av.error.FFmpegError, StopIteration):
            container.seek(times[0], stream=stream)
            next(container.demux(stream)).decode()
    # Aim earlier: a file without an index is searched by the times of decoding, and not for a key frame.
    container.seek(times[max(0, key - MAX_REORDERED - 1)], stream=stream)
    packets = dropwhile(lambda one: one.pts != times[key] or one.is_discard, container.demux(stream))
    decoded = (
        frame for packet in takewhile(lambda one: not one.is_corrupt, packets) for frame in packet.decode()
    )
    later = (frame for frame in decoded if frame.pts is None or frame.pts >= times[key])
    for t, frame in zip(range(key, len(times)), later, strict=False):
        # Else frames do not correspond to packets, or the stream uses intra refresh.
        whole = t > key or frame.pict_type == PictureType.I
        if frame.pts != times[t] or frame.is_corrupt or not whole:
            return
        yield t, frame


def _table_of_packets(path: str | Path, stream: av.VideoStream, packets: Sequence[_Packet]) -> SeekTable:
    times = _presentation_times(stream, packets)
    if has_joint([(packet.pts, packet.is_key) for packet in packets if packet.pts is not None]):
        return SeekTable()
    if times and (packets[0].pts != times[0] or not packets[0].is_key):  # it was trimmed, or cut out
        times = times[_num_skipped(path, times) :]
    keys = {packet.pts for packet in packets if packet.is_key}
    return SeekTable.of([(time, time in keys) for time in times])


def _frames_from_start(path: str | Path, wanted: list[int]) -> Iterator[Numbered]:
    """Decode the wanted frames that the video has, and remember the key frames on the way."""
    numbers = set(wanted)
    colours = VideoReformatter()
    passed: list[tuple[int | None, bool]] = []
    for t, (stream, frame, repeated) in enumerate(islice(_decode(path), max(wanted) + 1)):
        is_timed = not (repeated or frame.is_corrupt or _stores_only_order(stream))
        passed.append((frame.pts if is_timed else None, frame.key_frame))
        if t in numbers:
            yield t, _to_tensor(frame, stream, colours, path)
    known = known_video(Path(path))
    if known.table is not None:  # else the packets, which tell of the whole video, are asked first
        known.learn(SeekTable.of(passed))


def _stores_only_order(stream: av.VideoStream) -> bool:
    """Whether frames are shown in another order than the file's, which does not say when."""
    return stream.container.format.name == "avi" and bool(stream.codec_context.has_b_frames)


def _decode(path: str | Path) -> Generator[Decoded]:
    """Frames in presentation order."""
    first, count, packets = None, 0, []
    with open_stream(path) as (container, stream), suppress(av.error.FFmpegError):
        stream.codec_context.thread_type = "AUTO"
        for packet in container.demux(stream):
            if packet.has_sidedata("encryption_info"):
                raise ValueError(f"{path}: is encrypted")
            frames = packet.decode()
            if packet.is_corrupt or any(frame.is_corrupt for frame in frames):
                break
            packets += _packets([packet])
            for frame in frames:
                first = first or frame
                yield stream, frame, False
                count += 1
        else:
            times = _presentation_times(stream, packets)
            if first and count + _num_undecodable(times, first) >= len(times):
                return
    # Something is damaged. Threads lose frames around it, and do not say which packet it was.
    yield from islice(_decode_damaged(path), count, None)


def _decode_damaged(path: str | Path) -> Iterator[Decoded]:
    """Decode a damaged file; a lost frame is replaced by the previous one."""
    with open_stream(path) as (container, stream):
        packets = _packets(container.demux(stream))
        times = _presentation_times(stream, packets)
    number: dict[int | None, int] = {time: t for t, time in enumerate(times)}
    last, start, count = None, 0, 0
    damaged: list[int] = []
    try:
        with open_stream(path) as (container, stream):
            for frame, failed in _decode_packets(container, stream):
                last = last or frame
                if last is None:
                    why = "it is cut off" if packets and packets[-1].is_cut else "no frame can be decoded"
                    raise ValueError(f"{path}: cannot be read as a video ({why})")
                t = count + failed  # if packets have no usable timestamps
                if times:
                    t = max(count, number.get(frame.pts, count) if frame else len(times))
                if last is frame and not failed:  # a recording that begins in mid-stream
                    start = count = t
                damaged += range(count - start, t - start)
                yield from (t - count) * [(stream, last, True)]
                count = t
                if frame:
                    damaged += [t - start] if frame.is_corrupt else []
                    yield stream, frame, False
                    last, count = frame, t + 1
    finally:
        _warn_of_damage(path, damaged)
    if packets[-1].is_cut:
        warnings.warn(f"{path}: is cut off: it ends after {count - start} frames", stacklevel=1)


def _warn_of_damage(path: str | Path, damaged: list[int]) -> None:
    runs = [[t for _, t in run] for _, run in groupby(enumerate(damaged), lambda pair: pair[1] - pair[0])]
    named = ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
    if damaged:
        what = "for one that cannot be decoded, the one before it is repeated"
        warnings.warn(f"{path}: damaged frames: {named}; {what}", stacklevel=1)


def _decode_packets(
    container: InputContainer, stream: av.VideoStream
) -> Iterator[tuple[av.VideoFrame | None, int]]:
    """Yield each frame, and finally None, with the number of packets that failed since the previous one."""
    stream.codec_context.thread_count, failed = 1, 0
    for packet in container.demux(stream):
        try:
            frames = packet.decode()
        except av.error.FFmpegError:
            failed += len(_packets([packet]))
            continue
        for frame in frames:
            yield frame, failed
            failed = 0
    yield None, failed


def _playback(path: Path, stream: av.VideoStream) -> tuple[float | None, float]:
    """The rate at which a video plays, and how many times slower than real time that is."""
    if (rate := stream_rate(stream)) is None:
        return None, 1.0
    average = fps = float(rate)
    tags = stream.container.metadata | stream.metadata
    if ANDROID_TAG in tags:  # its rate counts the frames that were dropped, unlike the average
        with open_stream(path) as (container, same), suppress(av.error.FFmpegError):
            packets = _packets(islice(container.demux(same), RATE_PACKETS))
            times = [float(ticks * (same.time_base or 0)) for ticks in _presentation_times(same, packets)]
            fps = usual_rate(times, float(stream.base_rate or average))
    slowdown = stored_slowdown(path, tags, fps, has_sound=bool(stream.container.streams.audio))
    return average if slowdown == 1 else fps, slowdown


def _crop(path: str | Path, stream: av.VideoStream, frame: av.VideoFrame) -> Crop | None:
    return None if isinstance(path, Uncropped) else stated_crop(stream, frame)


def _to_tensor(
    frame: av.VideoFrame, stream: av.VideoStream, colours: VideoReformatter, path: str | Path
) -> UInt8[Tensor, "3 H W"]:
    """A frame of the video at ``path``, upright, cropped and in RGB."""
    try:
        if is_deep(frame.format):
            state = Path(path).stat()
            levels = _levels(Path(path).resolve(), (state.st_size, state.st_mtime_ns))
            pixels = to_bytes(deep_pixels(frame, colours), levels)
            pixels = pixels if pixels.ndim == 3 else np.dstack([pixels] * 3)
        else:
            pixels = rgb_pixels(frame, colours)
    except av.error.FFmpegError as error:
        raise ValueError(f"{path}: its pixels ({frame.format.name}) cannot be converted to RGB") from error
    sideways, down, right = orientation(frame)
    upright = (pixels.swapaxes(0, 1) if sideways else pixels)[::down, ::right]
    if crop := _crop(path, stream, frame):
        height, width = crop.size
        upright = upright[crop.top : crop.top + height, crop.left : crop.left + width]
    is_shared = frame.format.name == "rgb24"  # with the decoder, which may build the next frame on it
    return as_frame(upright.copy() if is_shared else np.ascontiguousarray(upright))


@lru_cache(maxsize=64)
def _levels(path: Path, _state: tuple[int, int]) -> tuple[float, float]:
    """Black and white levels of a deep video, kept as long as its size and time (``_state``) stay."""
    return value_range(_samples(path))


def _samples(path: Path) -> Iterator[np.ndarray]:
    """The stored values of frames all over a video; only they and what they build on are decoded."""
    with open_stream(path) as (container, stream):
        is_key = [packet.is_keyframe for packet in container.demux(stream) if packet.size]
    keys = [0, *(t for t, key in enumerate(is_key) if key)]
    wanted = sample_frames(len(is_key))
    needed = {t for last in wanted for t in range(keys[bisect_right(keys, last) - 1], last + 1)}

    colours, num_samples = VideoReformatter(), 0
    with open_stream(path) as (container, stream):
        is_due = False  # a decoder may hold frames back
        for t, packet in enumerate(packet for packet in container.demux(stream) if packet.size):
            is_due = is_due or t in wanted
            with suppress(av.error.FFmpegError):  # told when that frame is read
                frames = packet.decode() if t in needed else []
                frames += stream.decode(None) if t == wanted[-1] else []
                if is_due and frames:
                    yield deep_pixels(frames[-1], colours)
                    is_due = False
                    num_samples += 1
    if not num_samples:
        raise ValueError(f"{path}: cannot be read as a video (no frame can be decoded)")
