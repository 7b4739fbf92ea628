# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Pictures of each validation in TensorBoard: tracks and coarse matching, and for pairs their matches."""

import pytorch_lightning as pl
import torch
from jaxtyping import UInt8
from torch import Tensor
from torch.utils.tensorboard.summary import Summary
from torch.utils.tensorboard.writer import SummaryWriter

from retracker.losses.tracking import anchor_grid, follow_flow
from retracker.media.image import animate
from retracker.metrics.tracks import tracked
from retracker.training.module import TrackingModule
from retracker.types import Queries, VideoSample
from retracker.visualize.matches import draw_heat_map, draw_match_errors, draw_point_maps
from retracker.visualize.panels import draw_side_by_side

FPS = 8.0  # slow enough to compare both halves


class Pictures(pl.Callback):
    """Draw ``num_clips`` clips: predicted tracks beside the true ones, and ``num_points`` heat maps."""

    def __init__(self, num_clips: int, num_points: int) -> None:
        self.num_clips, self.num_points = num_clips, num_points

    def on_validation_batch_end(
        self, trainer, pl_module, outputs, batch: VideoSample, batch_idx, dataloader_idx=0
    ) -> None:
        writer = writer_of(trainer)
        if writer is None or batch_idx >= self.num_clips:
            return
        truth, found = batch.to("cpu"), outputs["prediction"].detach().to("cpu")
        video, step = truth.video[0], trainer.global_step
        if len(video) > 2:  # not a pair
            tracks = (found.tracks[0], found.visible[0], truth.tracks[0], truth.visible[0])
            add_animation(writer, f"tracks/{batch_idx}", draw_side_by_side(video, *tracks), step)
        last = found.frames[-1]
        for point in range(min(self.num_points, truth.tracks.shape[2])):
            logits = last.cells[0, point].float()
            absent = float(logits.softmax(-1)[-1])
            places = (last.xy[0, point], truth.tracks[0, -1, point])
            picture = draw_heat_map(video[-1], logits[:-1], last.grid, absent, *places)
            writer.add_image(f"coarse/{batch_idx}/point{point}", picture, step)


def writer_of(trainer: pl.Trainer) -> SummaryWriter | None:
    """TensorBoard's writer; None without one, and on other ranks than 0."""
    writer = getattr(trainer.logger, "experiment", None)
    return writer if isinstance(writer, SummaryWriter) and trainer.is_global_zero else None


def add_animation(writer: SummaryWriter, tag: str, video: UInt8[Tensor, "T 3 H W"], step: int) -> None:
    """Log a video as an animated picture; ``SummaryWriter.add_video`` would need moviepy."""
    (height, width), encoded = video.shape[-2:], animate(video, FPS)
    picture = Summary.Image(height=height, width=width, colorspace=3, encoded_image_string=encoded)
    writer._get_file_writer().add_summary(Summary(value=[Summary.Value(tag=tag, image=picture)]), step)


class MatchPictures(pl.Callback):
    """Draw matches between the first and the last frame of the first ``num_clips`` clips.

    ``matches``: at most ``max_lines`` matches, coloured by their error. ``dustbin`` and ``certainty``: maps
    of ``grid`` x ``grid`` points of the first frame.
    """

    def __init__(self, num_clips: int, grid: int, max_lines: int) -> None:
        if min(num_clips, grid, max_lines) < 1:
            raise ValueError(
                f"match pictures: num_clips, grid and max_lines must be at least 1, "
                f"got {num_clips}, {grid} and {max_lines}"
            )
        self.num_clips, self.grid, self.max_lines = num_clips, grid, max_lines

    def on_validation_batch_end(
        self, trainer, pl_module: TrackingModule, outputs, batch: VideoSample, batch_idx, dataloader_idx=0
    ) -> None:
        writer = writer_of(trainer)
        if writer is None or batch_idx >= self.num_clips:
            return
        # Points that are visible in both frames: where they are, were found, and should have been found.
        points = (tracked(batch)[0, -1] & (batch.queries.frame[0] == 0)).nonzero()[:, 0]
        found = outputs["prediction"].tracks[0, -1, points].float()
        places = (batch.queries.xy[0, points], found, batch.tracks[0, -1, points])
        views = (batch.video[0, 0], batch.video[0, -1])
        pictures = {"matches": draw_match_errors(*views, *places, max_lines=self.max_lines)}
        pictures |= map_pictures(pl_module, batch, self.grid)
        for name, picture in pictures.items():
            writer.add_image(f"{name}/{batch_idx}", picture, trainer.global_step)


def map_pictures(
    module: TrackingModule, truth: VideoSample, grid: int
) -> dict[str, UInt8[Tensor, "3 high wide"]]:
    """Maps of the first clip: dustbin probability (beside the truth if there is flow), and confidence."""
    points = anchor_grid(truth, grid * grid)[:1]
    queries = Queries(xy=points, frame=torch.zeros_like(points[..., 0]).long())
    found = module.predict(truth.video[:1, [0, -1]], queries)
    maps = {"dustbin": found.frames[-1].cells[0].float().softmax(-1)[:, -1]}
    if truth.flow is not None:
        flow = truth.flow.map(lambda x: x[:1])
        last = flow.valid.shape[1] - 1
        _, visible, absent = follow_flow(flow, points, last)
        maps["truth: not in the other view"] = torch.where(visible | absent, absent.float(), torch.nan)[0]
    square, view = (grid, grid), truth.video[0, 0]
    return {
        "dustbin": draw_point_maps(view, {name: x.unflatten(0, square) for name, x in maps.items()}),
        "certainty": draw_point_maps(view, {"confidence": found.confidence[0, -1].unflatten(0, square)}),
    }
