"""Rendered clips and posed pairs: the n-th is a pure function of seed and n, nothing is stored."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, replace
from functools import lru_cache

from torch.utils.data import Dataset

from retracker.data.recordings import Pairs, PosedView
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.clip import render_one
from retracker.data.synthetic.content import DIFFICULTIES
from retracker.data.synthetic.posed import GROUPS, posed_view
from retracker.data.synthetic.seeds import RESERVED, training_seed
from retracker.data.synthetic.textures import PHOTO_SHARE
from retracker.types import VideoSample

CLIPS, QUICK_CLIPS = 8, 2  # of each group of the validation set
FIRST_SEED = 1_000_000  # of the range below RESERVED that is the validation set's; one million per group
VALIDATION = {
    group: ClipSettings(
        difficulty=group,
        num_frames=48,
        num_points=64,
        height=256,
        width=256,
        first_frame_share=0.25,
        last_birth=0.6,
        strict=True,
    )
    for group in DIFFICULTIES
}


@dataclass(eq=False)
class Synthetic(Dataset[VideoSample]):
    """``length`` unbatched training clips, as many as one likes. More fields: ClipSettings."""

    length: int
    difficulty: str
    num_frames: int
    num_points: int
    size: int
    seed: int
    _: KW_ONLY
    frame_stride: float = 1.0
    dense_flow: bool = False
    rim_share: float | int = 0.0
    photometric: bool = True
    spare_held_out: bool = False
    photo_share: float | int = PHOTO_SHARE
    shaded: float | int = 0.0
    grey: float | int = 0.0
    locked: float | int = 0.0
    weak: float | int | None = None
    weak_walls: float | int = 0.4

    def __post_init__(self) -> None:
        if self.length < 1:
            raise ValueError(f"a synthetic dataset needs a length of at least 1, got {self.length}")
        own = {name: value for name, value in vars(self).items() if name not in ("length", "size", "seed")}
        self.settings = ClipSettings(height=self.size, width=self.size, **own)

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of a synthetic dataset of {self.length}")
        return render_one(training_seed(self.seed, index), self.settings)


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


def clip_seed(group: str, index: int) -> int:
    """The fixed seed of one validation clip, below every training seed."""
    seed = FIRST_SEED * (1 + DIFFICULTIES.index(group)) + index
    assert seed < RESERVED
    return seed


@lru_cache(maxsize=len(DIFFICULTIES) * CLIPS)
def _validation_clip(group: str, index: int) -> VideoSample:
    sample = render_one(clip_seed(group, index), VALIDATION[group])
    return replace(sample, name=f"synthetic_val/{group}-{index}")


class SyntheticPosed(Pairs):
    """``length`` pairs of views, each of a scene of its own, size x size px.

    ``difficulty``: easy, medium, hard, or train for a mixture of the three.
    """

    def __init__(self, length: int, difficulty: str, size: int, seed: int) -> None:
        super().__init__(size)
        if length < 1 or difficulty not in (*GROUPS, "train"):
            raise ValueError(
                f"posed pairs need a length of at least 1 and a difficulty of {', '.join(GROUPS)} or train, "
                f"got {length} and {difficulty!r}"
            )
        self.length, self.difficulty, self.seed = length, difficulty, seed

    def __len__(self) -> int:
        return self.length

    def scene(self, index: int) -> str:
        return str(index)

    def name(self, index: int) -> str:
        return f"synthetic_posed/{self.difficulty}-{self.seed}-{index}"

    def view(self, index: int, side: int) -> PosedView:
        return posed_view(training_seed(self.seed, index), self.difficulty, self.size, side)
