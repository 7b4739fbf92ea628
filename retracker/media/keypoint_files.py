"""Reading and writing keypoints and descriptors in .npz files, including those of other detectors."""

from collections.abc import Mapping
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.media.files import BROKEN_ARCHIVE, existing_file, write_npz
from retracker.types import LocalFeatures

CENTRE = 0.5  # the centre of the upper-left pixel; detectors that report pixel indices put it at 0
OUTSIDE = 1.0  # by how many pixels a keypoint may lie outside its image


def read_features(path: str | Path, size: tuple[int, int], pixel_centre: float | int) -> LocalFeatures:
    """Read the features of an image of ``size`` (height, width), and sort them with the strongest first.

    The array ``keypoints`` (N, 2) holds x and y. Other attributes come from its further columns, from
    ``geometry`` (N, G) or from ``scores`` (N,). ``descriptors`` is (N, D) or (D, N) and holds either numbers,
    which are normalised here, or packed bits. ``pixel_centre`` is where the detector puts the centre of the
    upper-left pixel, 0 or 0.5; a value stored in the file takes precedence.
    """
    path = existing_file(path)
    try:
        with np.load(path, allow_pickle=False) as archive:
            arrays = {"pixel_centre": np.array(pixel_centre), **archive}
            stored_names = ", ".join(sorted(archive)) or "nothing"
    except (*BROKEN_ARCHIVE, KeyError, OSError, ValueError, TypeError) as error:
        raise ValueError(f"{path}: expected an .npz file of features, cannot be read as one") from error
    for name in ("keypoints", "descriptors"):
        if name not in arrays:
            missing = f"{name} is missing from {stored_names}"
            raise ValueError(f"{path}: expected keypoints and descriptors, {missing}")

    try:
        xy, geometry, scores = _keypoints(arrays)
        stored_size = arrays.get("size", np.array(size)).reshape(-1).tolist()
        _check_inside(xy, stored_size, size)
        descriptors = _descriptors(arrays, len(xy))
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error
    order = np.argsort(-scores, kind="stable")
    return LocalFeatures(
        xy=torch.from_numpy(xy[order]),
        geometry=torch.from_numpy(geometry[order]),
        descriptors=descriptors[torch.from_numpy(order)],
        present=torch.ones(len(xy), dtype=torch.bool),
        size=torch.tensor(size),
    )


def write_features(path: Path, features: LocalFeatures, *, binary: bool, image: str, detector: str) -> None:
    """Write the features of one image for ``read_features``.

    The file holds ``keypoints`` (N, 2) in pixels, ``geometry`` (N, G), ``descriptors`` (N, D) and ``size``
    (height, width). With ``binary``, only the descriptors' signs are stored, as packed bits (N, D / 8).
    """
    descriptors = pack_bits(features.descriptors) if binary else features.descriptors.float()
    write_npz(
        path,
        keypoints=features.xy.cpu(),
        geometry=features.geometry.cpu(),
        descriptors=descriptors.cpu(),
        binary=binary,
        pixel_centre=CENTRE,
        size=features.size.cpu(),
        image=image,
        detector=detector,
    )


def pack_bits(descriptors: Float[Tensor, "*B D"]) -> UInt8[Tensor, "*B bytes"]:
    """Pack signs into bytes, the least significant bit first. Values of 0 or more become a 1."""
    packed = np.packbits((descriptors >= 0).cpu().numpy(), axis=-1, bitorder="little")
    return torch.from_numpy(packed)


def unpack_bits(packed: UInt8[Tensor, "*B bytes"]) -> Float[Tensor, "*B D"]:
    """Unpack bits to -1 and +1: the inverse of ``pack_bits``."""
    bits = np.unpackbits(packed.cpu().numpy(), axis=-1, bitorder="little")
    return torch.from_numpy(bits).float() * 2 - 1


def _numbers(arrays: Mapping[str, np.ndarray], name: str) -> np.ndarray:
    """One of the arrays as float32. Raises ValueError unless it holds finite numbers."""
    if arrays[name].dtype.kind not in "fiu":
        raise ValueError(f"expected numbers in {name}, got {arrays[name].dtype}")
    values = arrays[name].astype(np.float32)
    num_invalid = (~np.isfinite(values)).sum()
    if num_invalid:
        raise ValueError(f"expected finite {name}, {num_invalid} of {values.size} numbers are not")
    return values


def _keypoints(arrays: Mapping[str, np.ndarray]) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """The keypoints' positions (N, 2) in our pixel convention, other attributes (N, G), and scores (N,)."""
    keypoints = _numbers(arrays, "keypoints")
    if keypoints.ndim != 2 or keypoints.shape[1] not in (2, 3, 4):
        raise ValueError(f"expected keypoints (N,2), (N,3) or (N,4), got {keypoints.shape}")
    num = len(keypoints)
    scores = _numbers(arrays, "scores").reshape(-1) if "scores" in arrays else None
    geometry = _numbers(arrays, "geometry") if "geometry" in arrays else keypoints[:, 2:]
    if geometry.shape == (num, 0) and scores is not None:
        geometry = scores[:, None]
    if geometry.ndim != 2 or len(geometry) != num or (scores is not None and len(scores) != num):
        raise ValueError(f"expected geometry and scores of {num} keypoints, got another number")
    if scores is None:
        scores = geometry[:, 0] if geometry.shape[1] == 1 else np.zeros(num, np.float32)

    centre = arrays["pixel_centre"]
    if centre.shape != () or centre.dtype.kind not in "fiu" or float(centre) not in (0.0, CENTRE):
        raise ValueError(f"expected 0 or {CENTRE} for pixel_centre, got {centre}")
    xy = keypoints[:, :2] + np.float32(CENTRE - float(centre))
    return xy, geometry, scores


def _descriptors(arrays: Mapping[str, np.ndarray], num: int) -> Float[Tensor, "N D"]:
    """The descriptors of ``num`` keypoints: normalised to unit length, or -1 and +1 if they are binary."""
    values = arrays["descriptors"]
    if values.ndim != 2 or num not in values.shape:
        raise ValueError(f"expected descriptors (N,D) or (D,N) of {num} keypoints, got {values.shape}")
    transposed = len(values) != num  # (D, N), as SuperPoint stores them
    if values.dtype == np.uint8 and np.all(arrays.get("binary", True)):
        return unpack_bits(torch.from_numpy(values.T.copy() if transposed else values))
    numbers = torch.from_numpy(_numbers(arrays, "descriptors"))
    if numbers.shape == (num, num):  # ambiguous: take the axis along which the lengths are closer to 1
        column_error, row_error = ((numbers.norm(dim=dim) - 1).abs().sum() for dim in (0, 1))
        transposed = bool(column_error < row_error)
    return F.normalize(numbers.T if transposed else numbers, dim=-1)


def _check_inside(xy: Float[np.ndarray, "N 2"], stored_size: list[int], size: tuple[int, int]) -> None:
    image = f"image of {size[0]}x{size[1]} px"
    if stored_size != list(size):
        raise ValueError(f"expected features of an {image}, got {'x'.join(map(str, stored_size))}")
    outside = ((xy < -OUTSIDE) | (xy > np.flip(size) + OUTSIDE)).any(axis=1)
    if outside.any():
        raise ValueError(f"{outside.sum()} of {len(xy)} keypoints lie outside the {image} (height x width)")
