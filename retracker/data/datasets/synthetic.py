"""Rendered clips and posed pairs: the n-th is a pure function of seed and n, nothing is stored."""

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

from torch.utils.data import Dataset

from retracker.data.rays.rendering import Rendered
from retracker.data.recordings import Pairs, PosedView
from retracker.data.synthetic.clip import render_one
from retracker.data.synthetic.content import DIFFICULTIES, ClipSettings
from retracker.data.synthetic.posed import posed_view
from retracker.data.synthetic.seeds import training_seed
from retracker.types import VideoSample

CLIPS, QUICK_CLIPS = 8, 2  # of each group of the validation set
FIRST_SEED = 1_000_000  # of validation, below seeds.RESERVED; one million per group


class Synthetic(Rendered, Dataset[VideoSample]):
    """``length`` training clips of size x size px. ``options``: further fields of ClipSettings."""

    def __init__(
        self,
        length: int,
        difficulty: str,
        num_frames: int,
        num_points: int,
        size: int,
        seed: int,
        **options: Any,
    ) -> None:
        if length < 1:
            raise ValueError(f"a synthetic dataset needs a length of at least 1, got {length}")
        self.length, self.num_frames, self.seed = length, num_frames, seed
        self.settings = ClipSettings(difficulty, num_frames, num_points, size, size, **options)

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of a synthetic dataset of {self.length}")
        return render_one(training_seed(self.seed, index), self.settings, self.renderer)


class SyntheticVal(Dataset[VideoSample]):
    """Fixed clips that training never uses, group after group: 256 x 256, 48 frames, 64 queries."""

    def __init__(self, groups: Sequence[str], *, quick: bool) -> None:
        unknown = sorted(set(groups) - set(DIFFICULTIES))
        if unknown:
            raise ValueError(f"synthetic_val has the groups {', '.join(DIFFICULTIES)}; got {unknown}")
        clips = range(QUICK_CLIPS if quick else CLIPS)
        self.clips = [(group, index) for group in groups for index in clips]

    def __len__(self) -> int:
        return len(self.clips)

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < len(self):
            raise IndexError(f"clip {index} of synthetic_val's {len(self)}")
        return _validation_clip(*self.clips[index])


@lru_cache(maxsize=len(DIFFICULTIES) * CLIPS)
def _validation_clip(group: str, index: int) -> VideoSample:
    return replace(render_one(*validation_settings(group, index)), name=f"synthetic_val/{group}-{index}")


def validation_settings(group: str, index: int) -> tuple[int, ClipSettings]:
    """The seed of a validation clip, which is below every training seed, and its settings."""
    settings = ClipSettings(group, num_frames=48, num_points=64, height=256, width=256, strict=True)
    seed = FIRST_SEED * (1 + DIFFICULTIES.index(group)) + index
    return seed, replace(settings, first_frame_share=0.25, last_birth=0.6)


class SyntheticPosed(Rendered, Pairs):
    """``length`` pairs of size x size px, each of a scene of its own; ``difficulty``: as of ClipSettings."""

    def __init__(self, length: int, difficulty: str, size: int, seed: int) -> None:
        super().__init__(size)
        if length < 1 or difficulty not in (*DIFFICULTIES, "train"):
            raise ValueError(
                f"posed pairs need a length of at least 1 and a difficulty of {', '.join(DIFFICULTIES)} "
                f"or train, got {length} and {difficulty!r}"
            )
        self.length, self.difficulty, self.seed = length, difficulty, seed

    def __len__(self) -> int:
        return self.length

    def scene(self, index: int) -> str:
        return str(index)

    def name(self, index: int) -> str:
        return f"synthetic_posed/{self.difficulty}-{self.seed}-{index}"

    def view(self, index: int, side: int) -> PosedView:
        return posed_view(training_seed(self.seed, index), self.difficulty, self.size, side, self.renderer)
