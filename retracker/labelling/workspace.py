"""The files of self-training: which videos there are, what is labelled, and how far a run has come."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from retracker import checkpoint
from retracker.configuration import quoted
from retracker.labelling.labeller import folder_name, read_json
from retracker.media.listing import videos_of


def films_in(given: Sequence[str], part: str, out: Path) -> list[Path]:
    """A ``part``, such as 3/16, of the videos below the given paths, without copies and clips in ``out``."""
    clips = [(out / split).resolve() for split in ("train", "held_out")]
    found = (video for path in map(Path, given) for video in (videos_of(path) if path.is_dir() else [path]))
    videos = _each_once([video for video in found if not any(map(video.resolve().is_relative_to, clips))])
    if not videos:
        raise ValueError(f"{', '.join(given)}: holds no video and no folder of frames")
    number, _, total = part.partition("/")
    if not (number.isdecimal() and total.isdecimal() and 1 <= int(number) <= int(total)):
        raise ValueError(f"--part: expected a share such as 3/16, got {part!r}")
    return videos[int(number) - 1 :: int(total)]


def _each_once(videos: list[Path]) -> list[Path]:
    """Drop copies. Only the videos that share their name and size with another are read."""
    if missing := [video for video in videos if not video.exists()]:
        raise FileNotFoundError(f"{missing[0]}: no such file or folder")
    keys = {video: (video.stem, video.is_file() and video.stat().st_size) for video in videos}
    counts = Counter(keys.values())
    distinct = {folder_name(video) if counts[key] > 1 else video: video for video, key in keys.items()}
    return list(distinct.values())


@dataclass(frozen=True, kw_only=True)
class LabelCounts:
    """The statistics of the clips in ``train`` or ``held_out``."""

    outcomes: Counter[str]  # clips that were kept, or rejected for a reason
    verdicts: Counter[str]  # positions (points x frames), by the labeller's VERDICTS
    num_points: int
    num_kept_points: int


def count_labels(folder: Path) -> LabelCounts:
    """Add up the records of all clips below a folder, those of earlier runs included."""
    records = [read_json(path) for path in folder.rglob("*.json")]
    verdicts: Counter[str] = Counter()
    for record in records:
        verdicts.update(record.get("places", {}))
    return LabelCounts(
        outcomes=Counter(record["outcome"] for record in records),
        verdicts=verdicts,
        num_points=sum(record.get("points", 0) for record in records),
        num_kept_points=sum(record.get("kept points", 0) for record in records),
    )


def count_finished_videos(labels: Path) -> int:
    """How many videos are labelled to their end."""
    return len([read_json(path) for path in labels.glob("films/*.json")])  # reading finds damaged records


class Workspace:
    """The folder of a whole run: ``labels/``, ``training/`` and ``results.json``."""

    def __init__(self, root: Path) -> None:
        self.labels = root / "labels"
        self.training = root / "training"
        self.last_checkpoint = self.training / "checkpoints" / "last.ckpt"
        self.results = root / "results.json"

    def has_clips(self, split: str) -> bool:
        """Whether ``train`` or ``held_out`` has a labelled clip."""
        return any(self.labels.glob(f"{split}/*/*.npz"))

    def is_trained(self, steps: int) -> bool:
        """Whether the training has come this far."""
        if checkpoint.newest_valid(self.last_checkpoint.parent) != self.last_checkpoint:
            return False
        content = cast(dict, checkpoint.read_torch(self.last_checkpoint, mmap=True))
        return content["global_step"] >= steps

    def is_compared(self) -> bool:
        """Whether there are results of the last checkpoint."""
        if not self.results.exists():
            return False
        return self.results.stat().st_mtime_ns > self.last_checkpoint.stat().st_mtime_ns

    def training_overrides(self, ckpt: str, steps: int, seed: int) -> list[str]:
        """The arguments of ``retracker train`` that fine-tune ``ckpt`` on the labels, or resume doing so."""
        return [
            "+experiment=self_training",
            f"labels={quoted(self.labels)}",
            f"ckpt={quoted(ckpt)}",
            f"total_steps={steps}",
            f"seed={seed}",
            f"paths.output_dir={quoted(self.training)}",
            "resume=auto",
            "finish=false",  # the checkpoint keeps the parts of ``ckpt``, and is what is compared
        ]
