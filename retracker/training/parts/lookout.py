"""Train the lookout on small objects that leave places in the run's clips (``data/arena/departed.py``)."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import count
from math import log
from operator import itemgetter
from typing import NamedTuple

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Shaped
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.data.arena.departed import CENTRE, Departure, places, stage
from retracker.devices import net_device
from retracker.progress import with_progress
from retracker.stages.lookout.net import Lookout
from retracker.stages.lookout.step import is_suspect, read_rays
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.tracker import ReTracker
from retracker.training.parts.fitting import HELD_OUT_SHARE, Fitting, images_of
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import reconfigured, with_part
from retracker.types import TensorStruct

NEW_LOOKOUT = {"_target_": "retracker.stages.lookout.net.Lookout", "dim": 48}
PLACES_AT_ONCE = 450  # of one frame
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

    first: Shaped[Tensor, "B R P 3"]  # bytes, until they are ``varied``
    present: Shaped[Tensor, "B R P 3"]
    has_left: Bool[Tensor, " B"]
    thing: Float[Tensor, "B R P"]  # its opacity at the query, where 1 is its greatest


@dataclass(frozen=True, kw_only=True)
class LookoutFit:
    """The part of ``configs/part/lookout.yaml``, which explains the fields."""

    places: int
    batch_size: int
    loss: Callable[..., Tensor]
    training: Training

    def __call__(self, start: ReTracker, fitting: Fitting) -> ReTracker:
        """Raises ValueError if the tracker has no spotter, or the places give too few examples."""
        if start.spotter is None:
            raise ValueError("these weights have no spotter: `retracker weights spotter` adds one")
        torch.manual_seed(fitting.seed)
        config = start.tracking.spots
        num_places = min(self.places, self.batch_size * fitting.limited(self.training.steps))
        examples = make_examples(fitting, num_places, config)
        num_examples = len(examples.has_left)
        num_held_out = max(1, round(HELD_OUT_SHARE * num_examples))
        device = net_device(start)
        held_out = examples.map(lambda x: x[:num_held_out]).to(device)

        net = with_part(start, "lookout", NEW_LOOKOUT) if start.lookout is None else reconfigured(start, {})
        lookout = net.lookout
        assert lookout is not None

        def random_batch() -> Examples:
            chosen = torch.randint(num_held_out, num_examples, (self.batch_size,))
            return varied(examples.map(itemgetter(chosen)).to(device))

        objective = Objective(
            name="lookout",
            layers=[lookout],
            losses=lambda _: (self.loss(lookout, random_batch()) for _ in count()),
            validate=lambda: {"loss": float(self.loss(lookout, held_out))},
        )
        fitting.learn(objective, self.training)
        scores = score(lookout, held_out, config)
        fitting.report(
            f"lookout: in held-out places it notices {scores.noticed:.0%} of the things that have left, and "
            f"raises a false alarm in {scores.mistaken:.1%} of the others"
        )
        return net


def make_examples(fitting: Fitting, num_places: int, config: SpotConfig) -> Examples:
    """Clip by clip, those places about which tracking would ask the lookout."""
    rng = np.random.default_rng(fitting.seed)
    clips = fitting.clips()
    batches = []
    for done in with_progress(range(0, num_places, PLACES_AT_ONCE), "painting", unit="batches"):
        _, clip = next(clips)
        chosen = places(images_of(clip), min(num_places - done, PLACES_AT_ONCE), rng)
        with tracking_kernels():
            first, *others = (as_example(stage(place, rng)) for place in chosen)
        batch = first.map(lambda *parts: torch.cat(parts), *others)
        batches.append(batch.map(itemgetter(is_suspect(batch.first.float(), batch.present.float(), config))))
    examples = batches[0].map(lambda *parts: torch.cat(parts), *batches[1:])
    if len(examples.has_left) < 2:
        raise ValueError(f"{num_places} places give too few examples to train on")
    return examples


def as_example(departure: Departure) -> Examples:
    centre = torch.tensor(CENTRE[None], dtype=torch.float32)
    images = departure.first, departure.later, departure.opacity
    first, present, opacity = (read_rays(torch.from_numpy(image), centre) for image in images)
    thing = opacity[..., 0] / opacity.amax().clamp(min=1)
    has_left = torch.tensor([departure.has_left])
    return Examples(first=first.byte(), present=present.byte(), has_left=has_left, thing=thing)


def lookout_loss(lookout: Lookout, batch: Examples) -> Float[Tensor, ""]:
    """Cross-entropy of a thing's having left, and of its outline where it has."""
    has_left, thing = lookout(batch.first.float(), batch.present.float())
    of_event = F.binary_cross_entropy_with_logits(has_left, batch.has_left.float())
    of_thing = F.binary_cross_entropy_with_logits(thing, batch.thing, reduction="none").mean((1, 2))
    return of_event + THING_WEIGHT * (of_thing * batch.has_left).mean()


def varied(batch: Examples) -> Examples:
    """The rays in another light, and with noise."""
    gain = (GAIN_DEVIATION * torch.randn_like(batch.thing[:, :1, :1, None])).exp()
    noise = NOISE * torch.rand_like(gain) ** 3
    first = gain * batch.first + noise * torch.randn_like(batch.thing)[..., None]
    present = gain * batch.present + noise * torch.randn_like(batch.thing)[..., None]
    return replace(batch, first=first, present=present)


def score(lookout: Lookout, examples: Examples, config: SpotConfig) -> Scores:
    logit, _ = lookout(examples.first.float(), examples.present.float())
    is_sure = (logit > log(config.departure_odds)).float()
    noticed = is_sure[examples.has_left].mean().nan_to_num()
    mistaken = is_sure[~examples.has_left].mean().nan_to_num()
    return Scores(noticed.item(), mistaken.item())
