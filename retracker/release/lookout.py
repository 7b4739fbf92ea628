"""Train ``models/lookout.py`` on things that leave places in videos (``data/arena/departed.py``)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import ceil, log
from operator import itemgetter
from typing import NamedTuple

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from numpy.random import Generator
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.data.arena.departed import CENTRE, Departure, places, stage
from retracker.data.arena.thrown import Image
from retracker.devices import net_device
from retracker.legacy.lookout.net import Lookout, Rays
from retracker.legacy.lookout.step import is_suspect, read_rays
from retracker.media.sources import videos_in
from retracker.release.files import reconfigured, with_part
from retracker.release.fitting import HELD_OUT_SHARE, first_frames, minimise
from retracker.release.held_out import progress
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.tracker import ReTracker
from retracker.types import TensorStruct

SEED = 66016181
NEW_LOOKOUT = {"_target_": "retracker.legacy.lookout.net.Lookout", "dim": 48}
PLACES_AT_ONCE = 450  # of one frame
BATCH_SIZE = 128
LEARNING_RATE = 4e-3
THING_WEIGHT = 4.0  # of the loss on the thing's outline, most of whose samples are easy
GAIN_DEVIATION = 0.25  # of the logarithm of the light
NOISE = 5.0  # grey levels that are added to the rays, at most


class Scores(NamedTuple):
    """The shares of examples in which the lookout says that a thing has left."""

    noticed: float  # where one has
    mistaken: float  # where none has


@dataclass(frozen=True, kw_only=True)
class Examples(TensorStruct):
    """The rays around queries and their tracked positions, and what has happened between them."""

    first: UInt8[Tensor, "B R P 3"]
    present: UInt8[Tensor, "B R P 3"]
    has_left: Bool[Tensor, " B"]
    thing: Float[Tensor, "B R P"]  # its opacity at the query, where 1 is its greatest


def train_lookout(start: ReTracker, films: str, num_places: int, steps: int) -> tuple[ReTracker, Scores]:
    """A copy of a tracker whose lookout is new or trained further, and its scores on held-out examples.

    Raises ValueError if it has no spotter, ``films`` holds no video, or the places give too few examples.
    """
    if start.spotter is None:
        raise ValueError("these weights have no spotter: `retracker weights spotter` adds one")
    torch.manual_seed(SEED)
    examples = make_examples(films, num_places, start.tracking.spots, np.random.default_rng(SEED))
    net = with_part(start, "lookout", NEW_LOOKOUT) if start.lookout is None else reconfigured(start, {})
    assert net.lookout is not None
    num_held_out = max(1, round(HELD_OUT_SHARE * len(examples.has_left)))
    fit(net.lookout, examples.map(lambda x: x[num_held_out:]), steps)
    return net, score(net.lookout, examples.map(lambda x: x[:num_held_out]), net.tracking.spots)


def make_examples(films: str, num_places: int, config: SpotConfig, rng: Generator) -> Examples:
    """Video by video, those places about which tracking would ask the lookout."""
    paths = videos_in(films)
    batches: list[Examples] = []
    for path in progress(paths, "painting"):
        frames = first_frames(path)
        if len(frames) >= 2:
            batches += batches_of(frames, ceil(num_places / len(paths)), config, rng)
    if not batches:
        raise ValueError(f"{films}: holds no video to paint small things into")
    examples = batches[0].map(lambda *parts: torch.cat(parts), *batches[1:])
    if len(examples.has_left) < 2:
        raise ValueError(f"{num_places} places give too few examples to train on")
    return examples


def batches_of(frames: Sequence[Image], count: int, config: SpotConfig, rng: Generator) -> Iterator[Examples]:
    """The examples of so many places in one video."""
    for done in range(0, count, PLACES_AT_ONCE):
        chosen = places(frames, min(count - done, PLACES_AT_ONCE), rng)
        with tracking_kernels():
            first, *others = (as_example(stage(place, rng)) for place in chosen)
        batch = first.map(lambda *parts: torch.cat(parts), *others)
        asked = is_suspect(batch.first.float(), batch.present.float(), config)
        yield batch.map(itemgetter(asked))


def as_example(departure: Departure) -> Examples:
    centre = torch.tensor(CENTRE[None], dtype=torch.float32)
    images = departure.first, departure.later, departure.opacity
    first, present, opacity = (read_rays(torch.from_numpy(image), centre) for image in images)
    thing = opacity[..., 0] / opacity.amax().clamp(min=1)
    has_left = torch.tensor([departure.has_left])
    return Examples(first=first.byte(), present=present.byte(), has_left=has_left, thing=thing)


def fit(lookout: Lookout, examples: Examples, steps: int) -> None:
    def loss() -> Tensor:
        chosen = torch.randint(len(examples.has_left), (BATCH_SIZE,))
        batch = examples.map(itemgetter(chosen)).to(net_device(lookout))
        has_left, thing = lookout(*varied(batch))
        of_event = F.binary_cross_entropy_with_logits(has_left, batch.has_left.float())
        of_thing = F.binary_cross_entropy_with_logits(thing, batch.thing, reduction="none").mean((1, 2))
        return of_event + THING_WEIGHT * (of_thing * batch.has_left).mean()

    minimise(lookout, loss, steps, LEARNING_RATE)


def varied(batch: Examples) -> tuple[Rays, Rays]:
    """The rays in another light, and with noise."""
    gain = (GAIN_DEVIATION * torch.randn_like(batch.thing[:, :1, :1, None])).exp()
    noise = NOISE * torch.rand_like(gain) ** 3
    first = gain * batch.first + noise * torch.randn_like(batch.thing)[..., None]
    present = gain * batch.present + noise * torch.randn_like(batch.thing)[..., None]
    return first, present


def score(lookout: Lookout, examples: Examples, config: SpotConfig) -> Scores:
    examples = examples.to(net_device(lookout))
    logit, _ = lookout(examples.first.float(), examples.present.float())
    is_sure = (logit > log(config.departure_odds)).float()
    noticed = is_sure[examples.has_left].mean().nan_to_num()
    mistaken = is_sure[~examples.has_left].mean().nan_to_num()
    return Scores(noticed.item(), mistaken.item())
