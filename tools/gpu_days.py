"""How long a training would take on A100s, estimated from what its network computes. preflight.py prints it.

``retracker/training/cost.py`` counts operators, floating-point operations and bytes, with the run's batch and
activation checkpointing. A clip takes as long as the GPU and its host need for those, or as the data workers
need to make it, whichever is more. The range is that of the assumed rates; ``run_a100.sh --pilot`` measures.
"""

from typing import NamedTuple

from omegaconf import DictConfig

from retracker.launch.memory import Clips as Clips
from retracker.launch.memory import Mixture, launch_of
from retracker.launch.memory import clips_of as clips_of
from retracker.training.cost import FAST, SLOW

# Core-seconds to make a million pixels of clips: measured for the recipes base and small.
LOADER_SECONDS = (2.7 / (64 * 512**2 / 1e6), 1.3 / (24 * 384**2 / 1e6))
DAY = 86400


class Estimate(NamedTuple):
    """What a training would cost."""

    least_days: float  # of all GPUs together
    most_days: float
    memory_gib: float  # of each
    waits_for_data: bool  # at one end of the range, at least


def estimate(cfg: DictConfig, clips_per_step: int) -> Estimate:
    """Of ``cfg.total_steps`` steps of a tracker."""
    mixture = Mixture(cfg)
    launch = launch_of(cfg)
    megapixels = mixture.mean([x.num_frames * x.size[0] * x.size[1] / 1e6 for x in mixture.clips])
    days = []
    waits_for_data = False
    for rates, loader_seconds in zip((FAST, SLOW), LOADER_SECONDS, strict=True):
        computing = mixture.seconds(launch, rates)
        loading = loader_seconds * megapixels / max(1, cfg.data.num_workers)
        seconds = max(computing, loading) if cfg.data.num_workers else computing + loading
        waits_for_data |= seconds > computing
        days.append(cfg.total_steps * clips_per_step * seconds / DAY)
    return Estimate(min(days), max(days), mixture.peak_gib(launch), waits_for_data)


def gpu_days(cfg: DictConfig, clips_per_step: int) -> float:
    """The middle of the estimated range."""
    days = estimate(cfg, clips_per_step)
    return (days.least_days + days.most_days) / 2
