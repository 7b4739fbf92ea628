# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Callbacks that log validation images: tracks, coarse heat maps, and matches."""

from typing import Any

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
from retracker.training.wandb_logger import WandbLogger
from retracker.types import Prediction, Queries, VideoSample
from retracker.visualize.matches import draw_heat_map, draw_match_errors, draw_point_maps
from retracker.visualize.panels import draw_side_by_side

FPS = 8.0  # of animations: slow enough to compare the prediction with the ground truth


class Pictures(pl.Callback):
    """Logs predicted tracks beside the ground truth, and heat maps of the coarse matcher.

    It draws the first clip of ``num_clips`` batches, with heat maps of ``num_points`` points in its last
    frame.
    """

    def __init__(self, num_clips: int, num_points: int) -> None:
        self.num_clips = num_clips
        self.num_points = num_points

    def on_validation_batch_end(
        self,
        trainer: pl.Trainer,
        pl_module: pl.LightningModule,
        outputs: Any,
        batch: VideoSample,
        batch_idx: int,
        dataloader_idx: int = 0,
    ) -> None:
        if writer_of(trainer) is None or batch_idx >= self.num_clips:
            return
        truth = batch.to("cpu")
        prediction: Prediction = outputs["prediction"].detach().to("cpu")
        video = truth.video[0]
        if len(video) > 2:  # not an image pair
            comparison = draw_side_by_side(
                video, prediction.tracks[0], prediction.visible[0], truth.tracks[0], truth.visible[0]
            )
            log_animation(trainer, f"tracks/{batch_idx}", comparison)

        last_frame = prediction.frames[-1]
        for point in range(min(self.num_points, truth.tracks.shape[2])):
            logits = last_frame.cells[0, point].float()
            dustbin = float(logits.softmax(-1)[-1])
            predicted_xy = last_frame.xy[0, point]
            true_xy = truth.tracks[0, -1, point]
            heat_map = draw_heat_map(video[-1], logits[:-1], last_frame.grid, dustbin, predicted_xy, true_xy)
            log_image(trainer, f"coarse/{batch_idx}/point{point}", heat_map)


class MatchPictures(pl.Callback):
    """Logs matches between the first and the last frame of a clip, for ``num_clips`` batches.

    The image ``matches`` shows up to ``max_lines`` matches, coloured by their error. ``dustbin`` and
    ``certainty`` are maps over ``grid`` x ``grid`` points of the first frame.
    """

    def __init__(self, num_clips: int, grid: int, max_lines: int) -> None:
        if min(num_clips, grid, max_lines) < 1:
            raise ValueError(
                f"match pictures: num_clips, grid and max_lines must be at least 1, "
                f"got {num_clips}, {grid} and {max_lines}"
            )
        self.num_clips = num_clips
        self.grid = grid
        self.max_lines = max_lines

    def on_validation_batch_end(
        self,
        trainer: pl.Trainer,
        pl_module: Any,
        outputs: Any,
        batch: VideoSample,
        batch_idx: int,
        dataloader_idx: int = 0,
    ) -> None:
        if writer_of(trainer) is None or batch_idx >= self.num_clips:
            return
        # The points that are queried in the first frame and visible in the last.
        points = (tracked(batch)[0, -1] & (batch.queries.frame[0] == 0)).nonzero()[:, 0]
        query_xy = batch.queries.xy[0, points]
        predicted_xy = outputs["prediction"].tracks[0, -1, points].float()
        true_xy = batch.tracks[0, -1, points]
        first, last = batch.video[0, 0], batch.video[0, -1]
        matches = draw_match_errors(first, last, query_xy, predicted_xy, true_xy, max_lines=self.max_lines)

        images = {"matches": matches, **map_pictures(pl_module, batch, self.grid)}
        for name, image in images.items():
            log_image(trainer, f"{name}/{batch_idx}", image)


def map_pictures(
    module: TrackingModule, truth: VideoSample, grid: int
) -> dict[str, UInt8[Tensor, "3 high wide"]]:
    """Draw maps of the dustbin probability and of the confidence for the first clip of a batch.

    If the clip has dense flow, the dustbin map is shown beside its ground truth.
    """
    points = anchor_grid(truth, grid * grid)[:1]
    queries = Queries(xy=points, frame=torch.zeros_like(points[..., 0]).long())
    prediction = module.predict(truth.video[:1, [0, -1]], queries)
    dustbin = {"dustbin": prediction.frames[-1].cells[0].float().softmax(-1)[:, -1]}
    if truth.flow is not None:
        flow = truth.flow.map(lambda x: x[:1])
        last = flow.valid.shape[1] - 1
        _, visible, absent = follow_flow(flow, points, last)
        dustbin["truth: not in the other view"] = torch.where(visible | absent, absent.float(), torch.nan)[0]

    first_frame = truth.video[0, 0]
    dustbin_maps = {name: values.unflatten(0, (grid, grid)) for name, values in dustbin.items()}
    confidence_map = prediction.confidence[0, -1].unflatten(0, (grid, grid))
    return {
        "dustbin": draw_point_maps(first_frame, dustbin_maps),
        "certainty": draw_point_maps(first_frame, {"confidence": confidence_map}),
    }


def writer_of(trainer: pl.Trainer) -> SummaryWriter | None:
    """The TensorBoard writer; None if there is none, and on all ranks but 0."""
    writer = getattr(trainer.logger, "experiment", None)
    return writer if isinstance(writer, SummaryWriter) and trainer.is_global_zero else None


def log_image(trainer: pl.Trainer, tag: str, image: UInt8[Tensor, "3 H W"]) -> None:
    trainer.logger.experiment.add_image(tag, image, trainer.global_step)
    if isinstance(trainer.logger, WandbLogger):
        trainer.logger.log_image(tag, image, trainer.global_step)


def log_animation(trainer: pl.Trainer, tag: str, video: UInt8[Tensor, "T 3 H W"]) -> None:
    """Log a video as an animated image, since ``SummaryWriter.add_video`` would need moviepy."""
    height, width = video.shape[-2:]
    gif = animate(video, FPS)
    image = Summary.Image(height=height, width=width, colorspace=3, encoded_image_string=gif)
    summary = Summary(value=[Summary.Value(tag=tag, image=image)])
    trainer.logger.experiment._get_file_writer().add_summary(summary, trainer.global_step)
    if isinstance(trainer.logger, WandbLogger):
        trainer.logger.log_animation(tag, gif, trainer.global_step)
