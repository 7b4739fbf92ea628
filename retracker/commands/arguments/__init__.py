"""Argument parsers of all commands. This package does not import torch, so typos are reported at once."""

from retracker.commands.arguments.compare import parse_compare
from retracker.commands.arguments.data import parse_data
from retracker.commands.arguments.example import parse_example
from retracker.commands.arguments.export import parse_export
from retracker.commands.arguments.inference import *  # noqa: F403  # with the defaults that commands read
from retracker.commands.arguments.inference import (
    parse_boost,
    parse_demo,
    parse_match,
    parse_track,
    parse_visualize,
)
from retracker.commands.arguments.learn import parse_learn, parse_propose
from retracker.commands.arguments.measure import parse_measure
from retracker.commands.arguments.self_train import parse_self_train
from retracker.commands.arguments.weights import parse_weights
from retracker.options import OneLineParser as OneLineParser
from retracker.options import did_you_mean as did_you_mean

PARSE = {
    "track": parse_track,
    "learn": parse_learn,
    "propose": parse_propose,
    "example": parse_example,
    "visualize": parse_visualize,
    "measure": parse_measure,
    "match": parse_match,
    "boost": parse_boost,
    "demo": parse_demo,
    "data": parse_data,
    "compare": parse_compare,
    "self-train": parse_self_train,
    "export": parse_export,
    "weights": parse_weights,
}
