"""One look at a frame: the net's candidates for each part at some poses, and for the centres of animals."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property, partial

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Complex, Float
from torch import Tensor, nn

from retracker.cpu.accelerate import MOST_WORKERS, with_layer_kernels
from retracker.cpu.threads import divided_threads, spare_threads
from retracker.detection.body import Body, Pose, as_complex
from retracker.detection.crops import Image, cut
from retracker.detection.settings import FollowingSettings
from retracker.devices import net_device
from retracker.models.detector import Heatmaps, with_fused_norms

AT_ONCE = 16  # crops; the CPU's kernels take one


@dataclass(frozen=True, kw_only=True)
class Sighting:
    """What the net makes of one crop. Each part's candidates are in order of probability."""

    pose: Pose  # of the crop
    crop: Image
    points: Complex[np.ndarray, "P K"]  # in the frame
    probability: Float[np.ndarray, "P K"]
    centre: complex  # of the animal, as the net sees it without its parts
    centre_probability: float

    @cached_property
    def score(self) -> float:
        """How sure the net is of the better half of the parts: an animal may be half covered."""
        best = np.sort(self.probability[:, 0])
        return float(best[len(best) // 2 :].mean())


class Observer:
    """Shows the net crops of frames."""

    def __init__(self, net: nn.Module, body: Body, settings: FollowingSettings, device: torch.device) -> None:
        self.body, self.settings = body, settings
        fused = with_fused_norms(net).to(device).to(memory_format=torch.channels_last)
        self.net = with_layer_kernels(fused)
        self.has_kernels = self.net is not fused

    @contextmanager
    def looking_ahead(self) -> Iterator[Callable[[Image, Pose], Callable[[], Sighting]]]:
        """Yields what starts a look, in a spare thread if there is one, and returns how to wait for it."""

        def look(image: Image, pose: Pose) -> Sighting:
            return self.look(image, [pose])[0]

        if not self.has_kernels or spare_threads() == 1:  # kernels use one thread, and torch all
            yield lambda image, pose: partial(look, image, pose)
            return
        with divided_threads(1, min(spare_threads(), MOST_WORKERS), 1) as submit:
            yield lambda image, pose: submit(look, image, pose).result

    def look(self, image: Image, poses: Sequence[Pose]) -> list[Sighting]:
        crops = [cut(image, pose, self.body.size) for pose in poses]
        maps = self._heatmaps(crops)
        logits = torch.cat([maps.parts, maps.centres[:, None]], dim=1)
        probability = F.pad(logits.flatten(2), (0, 1)).softmax(-1)[..., :-1].view_as(logits)
        cells, masses = peaks(probability, self.settings.num_candidates, self.settings.peak_radius)
        return [
            Sighting(
                pose=pose,
                crop=crop,
                points=pose.to_frame(points[:-1]),
                probability=mass[:-1],
                centre=pose.to_frame(complex(points[-1, 0])),
                centre_probability=float(mass[-1].sum()),
            )
            for pose, crop, points, mass in zip(
                poses, crops, self._in_crop(cells, maps), masses.cpu().numpy(), strict=True
            )
        ]

    def centres(
        self, image: Image, views: Sequence[Pose], count: int
    ) -> tuple[Complex[np.ndarray, "V K"], Float[np.ndarray, "V K"]]:
        """Find the ``count`` likeliest centres of animals in each wide view, and their probabilities."""
        # A large frame has thousands of views: of each, only the map of centres is kept.
        for start in range(0, len(views), AT_ONCE):
            maps = self._heatmaps(
                [cut(image, pose, self.body.size) for pose in views[start : start + AT_ONCE]]
            )
            if not start:
                logits = torch.empty(len(views), *maps.centres.shape[1:]).to(maps.centres)
            logits[start : start + AT_ONCE] = maps.centres
        cells, mass = peaks(logits[:, None].sigmoid(), count, self.settings.peak_radius)
        points = self._in_crop(cells[:, 0], maps)
        found = np.array([pose.to_frame(own) for pose, own in zip(views, points, strict=True)])
        window = (2 * self.settings.peak_radius + 1) ** 2
        return found, mass[:, 0].cpu().numpy() / (window / 3)  # a whole target fills a third of the window

    @torch.inference_mode()
    def _heatmaps(self, crops: Sequence[Image]) -> Heatmaps:
        images = torch.from_numpy(np.stack(crops)).permute(0, 3, 1, 2).to(net_device(self.net))
        batches = [self.net(batch) for batch in images.split(1 if self.has_kernels else AT_ONCE)]
        return batches[0]._replace(
            parts=torch.cat([each.parts for each in batches]),
            centres=torch.cat([each.centres for each in batches]),
        )

    def _in_crop(self, cells: Float[Tensor, "*B 2"], maps: Heatmaps) -> Complex[np.ndarray, "*B"]:
        height, width = self.body.size
        return (
            as_complex(cells.cpu().double().numpy() * maps.stride + maps.offset) - complex(width, height) / 2
        )


def peaks(
    maps: Float[Tensor, "B P h w"], count: int, reach: int
) -> tuple[Float[Tensor, "B P K 2"], Float[Tensor, "B P K"]]:
    """The mean cell (x, y) and the sum of the window around each of the highest peaks, largest sum first."""
    remaining = F.pad(maps, (reach,) * 4).flatten(2)
    width = maps.shape[-1] + 2 * reach
    steps = torch.arange(-reach, reach + 1, device=maps.device)
    offsets = (steps[:, None] * width + steps).flatten()
    cells, sums = [], []
    for _ in range(count):
        window = (remaining.argmax(-1, keepdim=True) + offsets).clamp(0, remaining.shape[-1] - 1)
        values = remaining.gather(-1, window)
        remaining = remaining.scatter(-1, window, 0.0)
        xy = torch.stack([window % width, window // width], dim=-1) - reach
        weights = values + 1e-12  # a window may be empty
        cells.append((weights[..., None] * xy).sum(-2) / weights.sum(-1, keepdim=True))
        sums.append(values.sum(-1))
    mass, order = torch.stack(sums, dim=-1).sort(descending=True, stable=True)
    return torch.stack(cells, dim=-2).gather(-2, order[..., None].expand(*order.shape, 2)), mass
