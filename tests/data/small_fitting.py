"""The parts of ``configs/part``, and a ``Fitting`` of a few given clips."""

from retracker.configuration import compose_config
from retracker.data.stream import ClipSource, TrainingStream
from retracker.finishing import build_parts
from retracker.training.parts.fitting import Fitting


def part_of(name, *values):
    """The part, with values such as "training.steps=3"."""
    overrides = [f"part=[{name}]", *(f"part.{name}.{value}" for value in values)]
    return build_parts(compose_config("train", overrides))[name]


def fitting_on(clips, folder, val=None, report=lambda _: None):
    stream = TrainingStream({"clips": ClipSource(clips)}, {}, None, seed=0, block=1, distinct=None)
    options = {"limit": None, "seed": 0, "make_logger": lambda _: None, "report": report}
    return Fitting(stream=stream, val=clips if val is None else val, folder=folder, **options)
