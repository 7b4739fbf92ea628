"""Write one frame of the network as a graph, for ONNX and ``torch.export``; ``runtime.py`` runs it."""

import json
from collections.abc import Iterator
from dataclasses import fields, replace
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor, nn

from retracker.media.files import replacing
from retracker.stages.tracker import ReTracker
from retracker.tracking.snapshot import digest
from retracker.types import TensorStruct, TrackState

FORMAT = 1  # of the graph's inputs and outputs, and of track.json
INPUTS = ("frame", "xy", "born")  # then the state, as "state_<field>"
OUTPUTS = ("tracks", "visible", "confidence")  # then the next state, as "next_<field>"
MAX_EMBEDDED_BYTES = 2**30  # of weights inside the .onnx file, which may not exceed 2 GiB
MIN_SIDE = 32  # pixels
RECORDED_PACKAGES = ("retracker", "torch", "onnx", "onnxscript")


def export(net: ReTracker, folder: str | Path, height: int, width: int, points: int) -> dict[str, Any]:
    """Write ``track.onnx``, ``track.pt2`` (for ``torch.export.load``) and ``track.json``, which is returned.

    ``net`` is on the CPU and in eval mode. Raises ValueError for frames that are too small, or no points.
    """
    check_size(height, width, points)
    step = FrameStep(net, height, width, points).eval()
    state = step.start()
    inputs = dict(zip(INPUTS, step.example(), strict=True))
    inputs |= {f"state_{name}": tensor for name, tensor in state.items()}
    outputs = [*OUTPUTS, *(f"next_{name}" for name in state)]
    with torch.no_grad():
        program = torch.export.export(step, tuple(inputs.values()), strict=False)
        graph = torch.onnx.export(
            program, dynamo=True, verbose=False, input_names=list(inputs), output_names=outputs
        )
    assert graph is not None  # only the exporter without dynamo returns None

    folder = Path(folder)
    with replacing(folder / "track.pt2") as path:
        torch.export.save(program, path)
    if sum(weight.nbytes for weight in net.state_dict().values()) < MAX_EMBEDDED_BYTES:
        with replacing(folder / "track.onnx") as path:
            graph.save(path)
    else:  # under its final name: the graph holds the name of the file with its weights
        graph.save(folder / "track.onnx", external_data=True)
    description = _describe(step, inputs, outputs)
    with replacing(folder / "track.json") as path:
        path.write_text(json.dumps(description, indent=2) + "\n", encoding="utf-8")
    return description


def check_size(height: int, width: int, points: int) -> None:
    """Raise ValueError unless a graph can track this many points in frames of this size."""
    limits = (("height", height, MIN_SIDE), ("width", width, MIN_SIDE), ("points", points, 1))
    for name, value, minimum in limits:
        if value < minimum:
            raise ValueError(f"{name}: expected at least {minimum}, got {value}")


class FrameStep(nn.Module):
    """One frame for a fixed number of slots, as a function of plain tensors without a batch axis.

    A slot that is ``born`` starts at ``xy`` and forgets its past. The state of free slots is all zeros.
    To remove a point, clear its ``state_alive``.
    """

    def __init__(self, net: ReTracker, height: int, width: int, points: int) -> None:
        super().__init__()
        self.net: ReTracker = net
        self.height, self.width = height, width
        self.points = points
        frame, _, _ = self.example()
        with torch.no_grad():
            features = net.encode(frame[None])
            self._empty = net.empty_state(features, torch.zeros(1, points, 2)).map(torch.zeros_like)

    def forward(
        self,
        frame: UInt8[Tensor, "3 H W"],
        xy: Float[Tensor, "N 2"],
        born: Bool[Tensor, " N"],
        *state: Tensor,
    ) -> tuple[Tensor, ...]:
        """Positions (pixels), visibility and confidence of all slots, then the state for the next frame.

        The outputs of free slots mean nothing.
        """
        features = self.net.encode(frame[None])
        xy = xy[None]
        born = born[None]
        tensors = iter(state)
        previous = self._empty.map(lambda _: next(tensors)[None])  # in the order of ``named``
        fresh = replace(self.net.empty_state(features, xy), alive=torch.ones_like(born))

        def where_born(new: Tensor, old: Tensor) -> Tensor:
            """Like ``types.where``, but onnxruntime's Where does not take booleans."""
            mask = born.reshape(*born.shape, *[1] * (new.ndim - born.ndim))
            return (mask & new) | (~mask & old) if new.dtype == torch.bool else torch.where(mask, new, old)

        current = fresh.map(where_born, previous)
        prediction, following = self.net.follow(features, current, xy, born, None, None)
        outputs = (prediction.xy, prediction.visible, prediction.confidence, *named(following).values())
        return tuple(output[0] for output in outputs)

    def example(self) -> tuple[UInt8[Tensor, "3 H W"], Float[Tensor, "N 2"], Bool[Tensor, " N"]]:
        """A frame, positions and births to trace with."""
        generator = torch.Generator().manual_seed(0)
        frame = torch.randint(0, 256, (3, self.height, self.width), dtype=torch.uint8, generator=generator)
        xy = torch.rand(self.points, 2, generator=generator) * torch.tensor([self.width, self.height])
        return frame, xy, torch.ones(self.points, dtype=torch.bool)

    def start(self) -> dict[str, Tensor]:
        """The state before the first frame, by name."""
        return {name: tensor[0].clone() for name, tensor in named(self._empty).items()}


def named(state: TrackState) -> dict[str, Tensor]:
    """The tensors of a state, by the path to each: ``memory_keys``, ``templates_0``."""

    def walk(value: Any, path: str) -> Iterator[tuple[str, Tensor]]:
        if isinstance(value, Tensor):
            yield path.removeprefix("_"), value
        elif isinstance(value, TensorStruct):
            for field in fields(value):
                yield from walk(getattr(value, field.name), f"{path}_{field.name}")
        else:
            for index, part in enumerate(value):
                yield from walk(part, f"{path}_{index}")

    return dict(walk(state, ""))


def _describe(step: FrameStep, inputs: dict[str, Tensor], outputs: list[str]) -> dict[str, Any]:
    """The content of ``track.json``."""
    net = step.net
    return {
        "format": FORMAT,
        "height": step.height,
        "width": step.width,
        "points": step.points,
        "inputs": [
            {"name": name, "dtype": str(tensor.dtype).removeprefix("torch."), "shape": list(tensor.shape)}
            for name, tensor in inputs.items()
        ],
        "outputs": outputs,
        "state": "all zeros before the first frame; next_<name> becomes state_<name> of the next frame",
        "coordinates": "(x, y) px of the frame; (0, 0) is the upper-left corner of the upper-left pixel",
        "visible_threshold": net.visible_threshold,
        "confidence_scale": net.confidence_scale,
        "confidence_shift": net.confidence_shift,
        "image_size": net.image_size,
        "weights": digest(net),
        "versions": {package: _installed_version(package) for package in RECORDED_PACKAGES},
    }


def _installed_version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "not installed"
