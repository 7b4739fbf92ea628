"""Convert Kubric's MOVi from a TensorFlow dataset to frames and tracks, which are read without TensorFlow.

<out>/<split>/00000/000.png ...  the frames of a clip
<out>/<split>/00000.npz          its tracks; written last, so it marks the clip as finished
"""

import importlib
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import numpy as np
import torch

from retracker.data.prepare.movi_tracks import Scene, label_centre
from retracker.media.files import replacing
from retracker.media.image import write_image

CHUNK = 16  # clips that one process takes at a time
FEATURES = {  # what is decoded of an example of T frames and O objects; quaternions are w x y z, to the world
    "video": True,  # T H W 3
    "segmentations": True,  # T H W 1; 0: background, i + 1: object i
    "depth": True,  # T H W 1, uint16 over depth_range: distance from the camera's centre, not z
    "normal": True,  # T H W 3, uint16 over [-1, 1], in the world
    "object_coordinates": True,  # T H W 3, uint16 over the object's box
    "metadata": {"depth_range": True},
    # positions T 3, quaternions T 4; the camera looks along its -z, y is up
    "camera": {"focal_length": True, "sensor_width": True, "positions": True, "quaternions": True},
    "instances": {"bboxes_3d": True, "quaternions": True},  # O T 8 3, corners in the world; O T 4
}


@dataclass(frozen=True, kw_only=True)
class Conversion:
    """Which split of which dataset is converted, and how."""

    name: str  # such as movi_e/256x256
    source: str  # the folder or bucket that holds it
    split: str
    out: Path
    points: int  # maximum in each clip
    seed: int
    workers: int  # processes; 0: this one

    def __post_init__(self) -> None:
        if self.workers < 0 or self.seed < 0:
            raise ValueError(f"expected workers and a seed of 0 or more, got {self.workers} and {self.seed}")


def count_clips(conversion: Conversion) -> int:
    """The number of clips in the split. Raises ValueError if there is no such dataset or split."""
    with open_builder(conversion) as (_, builder):
        splits = builder.info.splits
    if conversion.split not in splits:
        known = ", ".join(splits) or "none"
        raise ValueError(f"{conversion.name}: has no split {conversion.split!r}, only {known}")
    return splits[conversion.split].num_examples


def missing_chunks(folder: Path, num_clips: int) -> list[range]:
    """Runs of at most CHUNK consecutive clips that have no labels yet."""
    finished = {path.stem for path in folder.glob("*.npz")}
    missing = [index for index in range(num_clips) if f"{index:05d}" not in finished]
    chunks: list[range] = []
    for index in missing:
        extends_last = chunks and chunks[-1].stop == index and len(chunks[-1]) < CHUNK
        start = chunks.pop().start if extends_last else index
        chunks.append(range(start, index + 1))
    return chunks


def convert_all(conversion: Conversion, chunks: Sequence[range]) -> Iterator[list[int]]:
    """Convert the chunks, and yield the result of ``convert`` for each as it is completed."""
    if not conversion.workers:
        yield from (convert(conversion, chunk) for chunk in chunks)
        return
    with ProcessPoolExecutor(conversion.workers, mp_context=get_context("spawn")) as pool:
        futures = [pool.submit(convert, conversion, chunk) for chunk in chunks]
        try:
            yield from (future.result() for future in as_completed(futures))
        finally:
            pool.shutdown(cancel_futures=True)


def convert(conversion: Conversion, chunk: range) -> list[int]:
    """Write the clips of a chunk; returns the number of points of each."""
    point_counts = []
    with open_builder(conversion) as (tfds, builder):
        examples = builder.as_dataset(
            split=f"{conversion.split}[{chunk.start}:{chunk.stop}]",
            shuffle_files=False,
            decoders=tfds.decode.PartialDecoding(FEATURES),
            # One file after the other: the n-th clip is the same one in every run.
            read_config=tfds.ReadConfig(interleave_cycle_length=1, try_autocache=False),
        )
        for index, example in enumerate(tfds.as_numpy(examples), start=chunk.start):
            video = example["video"]
            scene = Scene(example, label_centre(conversion.name, width=video.shape[2]))
            # Seeded by the clip's number: neither workers nor restarts change its points.
            rng = np.random.default_rng((conversion.seed, index))
            tracks, visible = scene.tracks(conversion.points, rng)
            write_clip(conversion.out / conversion.split / f"{index:05d}", video, tracks, visible)
            point_counts.append(tracks.shape[1])
    return point_counts


@contextmanager
def open_builder(conversion: Conversion) -> Iterator[tuple[Any, Any]]:
    """tensorflow_datasets and its builder of the dataset; their errors become one-line ValueErrors."""
    try:
        tfds = importlib.import_module("tensorflow_datasets")
        tensorflow = importlib.import_module("tensorflow")
    except ImportError as error:
        raise ValueError(f'needs TensorFlow ({error}): pip install "retracker[movi]"') from error
    try:
        yield tfds, tfds.builder(conversion.name, data_dir=conversion.source)
    except tfds.core.DatasetNotFoundError as error:
        raise ValueError(f"{conversion.source}: has no dataset {conversion.name}/<version>") from error
    except tensorflow.errors.OpError as error:
        reason = error.message.splitlines()[0]
        raise ValueError(f"{conversion.source}/{conversion.name}: cannot be read: {reason}") from error


def write_clip(path: Path, video: np.ndarray, tracks: np.ndarray, visible: np.ndarray) -> None:
    """Write a folder of frames, then the labels, which mark the clip as finished."""
    for index, frame in enumerate(video):
        write_image(path / f"{index:03d}.png", torch.from_numpy(frame).permute(2, 0, 1))
    with replacing(path.with_suffix(".npz")) as partial:
        np.savez(partial, tracks=tracks, visible=visible)
