"""A training step of CoTracker3 online on our batches, from a user's copy of its repository, to be timed.

The settings are those of its launch_training_kubric_online.sh and, where that is silent, train_on_kubric.py.
That script cannot be imported without an old Lightning, so only the model and the losses are the copy's.
"""

import importlib
from collections.abc import Callable
from pathlib import Path
from types import ModuleType

import torch
from jaxtyping import Float
from profilers.contenders import check_copy
from torch import Tensor, nn

from retracker.benchmarks.peer_nets import HALF, UNTRAINED, load_predictor
from retracker.types import VideoSample

ITERATIONS = 4
LEARNING_RATE = 5e-4  # the peak of its schedule, which is left out: it does not change what a step costs
WEIGHT_DECAY = 5e-4
MAX_NORM = 1.0  # of the gradient
VISIBLE_WEIGHT = 0.05  # of the Huber loss on visible positions
OCCLUDED_WEIGHT = 0.01  # of the L1 loss on occluded ones
LOSSES = "cotracker.models.core.cotracker.losses"


def cotracker_step(folder: Path, device: torch.device, *, mixed: bool) -> Callable[[VideoSample], Tensor]:
    """A function that trains a randomly initialised CoTracker3 on one batch and returns the detached loss.

    Frames keep their size, and the queries are the batch's. The model pads a clip to a multiple of its window
    and encodes the padding, too: such multiples are its best case. Its import seeds torch's generators.
    Raises ValueError if ``folder`` is no copy of the repository; the step, for clips of a wrong shape.
    """
    check_copy(folder, "facebookresearch/co-tracker", "hubconf.py", LOSSES.replace(".", "/") + ".py")
    try:
        model = load_predictor("cotracker3_online", str(folder), "local", UNTRAINED).model
    except OSError as error:
        raise ValueError(str(error)) from error
    losses = importlib.import_module(LOSSES)  # loading has imported its package
    model.to(device).train()
    optimizer = torch.optim.AdamW(model.parameters(), lr=LEARNING_RATE, weight_decay=WEIGHT_DECAY)

    # Its authors give each GPU one clip. With more, a view of the initial positions fails unless they are
    # contiguous; a loop over the clips would spare this tiny copy, but leave a GPU underused.
    refine = model.forward_window
    model.forward_window = lambda coords, **others: refine(coords=coords.contiguous(), **others)

    def step(batch: VideoSample) -> Tensor:
        num_frames, _, height, width = batch.video.shape[1:]
        if num_frames <= model.window_len // 2 or height % model.stride or width % model.stride:
            raise ValueError(
                f"CoTracker3: expected over {model.window_len // 2} frames with sides that are multiples of "
                f"{model.stride}, got {num_frames} of {width} x {height}"
            )
        queries = torch.cat([batch.queries.frame[..., None], batch.queries.xy - HALF], dim=-1)  # B N 3
        with torch.autocast(device.type, torch.bfloat16, enabled=mixed):
            *_, predictions = model(batch.video.float(), queries, iters=ITERATIONS, is_train=True)
        # Outside autocast, which on CUDA refuses a cross-entropy of probabilities.
        loss = total_loss(losses, predictions, batch, model.window_len)
        loss.backward()
        nn.utils.clip_grad_norm_(model.parameters(), MAX_NORM)
        optimizer.step()
        optimizer.zero_grad(set_to_none=True)
        return loss.detach()

    return step


def total_loss(
    losses: ModuleType, predictions: tuple, batch: VideoSample, window_size: int
) -> Float[Tensor, ""]:
    """The sum of its four losses over all iterations of all windows, each of which overlaps half the last."""
    xy, visibility, confidence, queried = predictions  # three lists by window and iteration; B T N
    starts = [index * window_size // 2 for index in range(len(xy))]

    def windows(truth: Tensor) -> list[Tensor]:
        return [truth[:, start : start + window_size] for start in starts]

    tracks = windows(batch.tracks - HALF)
    valid = windows((batch.located & queried).float())
    visible = windows(batch.visible.float())
    occluded = windows((~batch.visible).float())
    huber = losses.sequence_loss(xy, tracks, valid, visible, add_huber_loss=True, loss_only_for_visible=True)
    l1 = losses.sequence_loss(xy, tracks, valid, occluded, loss_only_for_visible=True)
    visibility_loss = losses.sequence_BCE_loss(visibility, visible)
    confidence_loss = losses.sequence_prob_loss(xy, confidence, tracks, visible).mean()
    return VISIBLE_WEIGHT * huber + OCCLUDED_WEIGHT * l1 + visibility_loss + confidence_loss
