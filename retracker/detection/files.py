"""A detector's file: the net's tensors, and JSON with all else. Nothing in it can run code."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from operator import index
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save as serialise

from retracker.checkpoint import build_net, fill
from retracker.checkpoint.files import committing
from retracker.detection.body import Body, as_complex, as_xy
from retracker.detection.conditions import Conditions
from retracker.detection.postures import Postures
from retracker.detection.report import Report
from retracker.detection.settings import CropSettings, group_of, settings_of
from retracker.detection.skeleton import Skeleton
from retracker.media.files import existing_file
from retracker.models.detector import DetectorNet

FORMAT, VERSION = "retracker-detector", 4
MAX_CROP_SIDE = 4096  # px
LANDMARKS = "landmarks."  # before the names of their net's tensors
MISFIT = "its net, names and body do not fit together"

Fields = Mapping[str, Any]  # those of a ``Detector``


def write_fields(path: Path, bodies: Sequence[Fields], landmark_columns: Sequence[int] = ()) -> None:
    """Write the detector of the animals, and that of the landmarks if it follows."""
    about = _description(bodies[0])
    if len(bodies) > 1:
        about["landmarks"] = _description(bodies[1])
    # Earlier releases read all else, so they are refused only what they would misread.
    is_in_order = not landmark_columns or min(landmark_columns) >= len(about["names"])
    if not is_in_order:
        about["landmark_columns"] = landmark_columns
    has_window = any(fields["body"].is_window for fields in bodies)
    version = VERSION if has_window else 2 if is_in_order else 3
    text = json.dumps(about, default=lambda array: array.tolist())
    tensors = {
        prefix + name: x.detach().cpu().clone(memory_format=torch.contiguous_format)
        for prefix, fields in zip(("", LANDMARKS), bodies, strict=False)
        for name, x in fields["net"].state_dict().items()
    }
    with committing(path) as unfinished:
        metadata = {"format": FORMAT, "format_version": str(version), "detector": text}
        unfinished.write_bytes(_with_sorted_header(serialise(tensors, metadata)))


def _description(fields: Fields) -> dict[str, Any]:
    body = fields["body"]
    plain = "names", "parts", "individuals", "edges", "learnt_frames", "net_config"
    about = {name: fields[name] for name in plain}
    about["body"] = asdict(body) | {"shape": as_xy(body.shape), "turn": as_xy(np.array(body.turn))}
    about["body"]["place"] = None if body.place is None else as_xy(np.array(body.place))
    for name in ("skeleton", "postures", "report", "conditions", "settings"):
        about[name] = fields[name] and asdict(fields[name])
    return about


def _with_sorted_header(content: bytes) -> bytes:
    """safetensors orders its metadata by chance, but the same detector must have the same bytes."""
    end = 8 + int.from_bytes(content[:8], "little")
    header = json.dumps(json.loads(content[8:end]), sort_keys=True).encode()
    header += b" " * (-len(header) % 8)
    return len(header).to_bytes(8, "little") + header + content[end:]


def read_fields(path: Path, *, with_nets: bool = True) -> tuple[list[Fields], tuple[int, ...]]:
    """Read the detectors of the animals and of the landmarks, and the landmarks' places among the points.

    Raises ValueError if the file is damaged, is no detector, or is of a later version.
    """
    try:
        with safe_open(existing_file(path), framework="pt", device="cpu") as file:
            metadata = file.metadata() or {}
            tensors = {key: file.get_tensor(key) for key in file.keys()}
    except SafetensorError as error:
        raise ValueError(f"{path}: not a whole safetensors file ({error})") from error
    if metadata.get("format") != FORMAT:
        hint = "; a tracker's weights go with --ckpt" if metadata.get("format") == "retracker" else ""
        raise ValueError(f"{path}: expected a detector, as retracker learn writes it{hint}")
    version = metadata.get("format_version")
    if version not in [str(known) for known in range(1, VERSION + 1)]:
        raise ValueError(
            f"{path}: its format has version {version}, and this ReTracker reads 1 to {VERSION}: update it"
        )
    try:
        about = json.loads(metadata["detector"])
        bodies = [_fields(own) for own in ([about, about["landmarks"]] if "landmarks" in about else [about])]
        columns = _landmark_columns(about)
        if not with_nets:
            return bodies, columns
        bodies = [{**fields, "net": _net(fields)} for fields in bodies]
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError) as error:
        raise ValueError(f"{path}: the detector's description is damaged ({error})") from error
    for landmarks in bodies[1:]:
        keys = [key for key in tensors if key.startswith(LANDMARKS)]
        fill(landmarks["net"], {key.removeprefix(LANDMARKS): tensors.pop(key) for key in keys}, str(path))
    fill(bodies[0]["net"], tensors, str(path))
    return bodies, columns


def _landmark_columns(about: dict[str, Any]) -> tuple[int, ...]:
    if "landmark_columns" not in about:
        return ()
    columns, count = tuple(map(index, about["landmark_columns"])), len(about["landmarks"]["names"])
    if len(columns) != count or len(set(columns) & set(range(len(about["names"]) + count))) != count:
        raise ValueError("the places of its landmarks do not fit its names")
    return columns


def _fields(about: dict[str, Any]) -> Fields:
    names, parts, frames = (tuple(map(str, about[key])) for key in ("names", "parts", "learnt_frames"))
    individuals = tuple(map(str, about.get("individuals", ())))  # version 1 has none
    count, stored = len(parts), about["body"]
    height, width = map(int, stored["size"])
    low, high = _numbers(stored["scales"], 2).tolist()
    body = Body(
        shape=as_complex(_numbers(stored["shape"], count, 2)),
        rigidity=_numbers(stored["rigidity"], count),
        size=(height, width),
        length=float(_numbers(stored["length"])),
        turn=complex(*_numbers(stored["turn"], 2)),
        scales=(low, high),
        pose_error=float(_numbers(stored.get("pose_error", 0))),
        is_upright=stored.get("is_upright") is True,
        is_window=stored.get("is_window") is True,
        has_heading=stored.get("has_heading") is True,
        place=None if stored.get("place") is None else complex(*_numbers(stored["place"], 2)),
        settings=group_of("body", stored.get("settings", {}), CropSettings()),
    )
    stored = about["skeleton"]
    skeleton = Skeleton(
        links=_numbers(stored["links"], count - 1, 2).astype(int),
        offsets=_numbers(stored["offsets"], count - 1, 2),
        precisions=_numbers(stored["precisions"], count - 1, 2, 2),
    )
    is_sound = (
        names
        and len(names) % count == 0
        and len(individuals) in (0, len(names) // count)
        and 0 <= body.pose_error <= body.settings.large_error
        and max(body.size) <= MAX_CROP_SIDE
        and min(*body.size, body.length, abs(body.turn), low, high, *body.rigidity) > 0
        and np.isin(skeleton.links, range(count)).all()
    )
    if not is_sound:
        raise ValueError(MISFIT)
    report = about["report"] and Report(**{name: tuple(values) for name, values in about["report"].items()})
    ranges = {name: tuple(_numbers(x, 2).tolist()) for name, x in (about.get("conditions") or {}).items()}
    return {
        "names": names,
        "parts": parts,
        "individuals": individuals,
        "learnt_frames": frames,
        "report": report,
        "edges": tuple((str(one), str(other)) for one, other in about.get("edges", ())),
        "conditions": Conditions(**ranges) if ranges else None,
        "settings": settings_of(about.get("settings", {})),
        "net": None,
        "net_config": about["net_config"],
        "body": body,
        "skeleton": skeleton,
        "postures": about.get("postures") and _postures(about["postures"], count),
    }


def _postures(stored: dict[str, Any], count: int) -> Postures:
    noise = float(_numbers(stored["noise"]))
    if noise <= 0:
        raise ValueError(MISFIT)
    return Postures(
        mean=_numbers(stored["mean"], count, 2), modes=_numbers(stored["modes"], -1, count, 2), noise=noise
    )


def _net(fields: Fields) -> DetectorNet:
    with torch.random.fork_rng(devices=[]):
        net = build_net(fields["net_config"])
    if not isinstance(net, DetectorNet) or net.head.out_channels != len(fields["parts"]) + 1:
        raise ValueError(MISFIT)
    return net.eval().requires_grad_(requires_grad=False)


def _numbers(values: Any, *shape: int) -> np.ndarray:
    array = np.array(values, dtype=float).reshape(shape)
    if not np.isfinite(array).all():
        raise ValueError("a number is not finite")
    return array
