"""The labelled real videos that a run finds: TAP-Vid DAVIS, which it only watches, and the user's own."""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from tempfile import TemporaryDirectory

import pytorch_lightning as pl
from omegaconf import OmegaConf

from retracker.benchmarks.tapvid import TapVidBenchmark
from retracker.benchmarks.tracking import evenly, queries_txy
from retracker.configuration import config_dir, to_dict
from retracker.data.cache import DiskCache
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.excerpts import Excerpts
from retracker.data.storage import Storage
from retracker.metrics.tracks import METRIC_SIZE, scores_where_known
from retracker.stages.tracker import ReTracker
from retracker.tracking.video import track
from retracker.training.callbacks import Checkpoints, Watchdog
from retracker.training.module import NetModule, of_all_ranks
from retracker.training.validation import Scores, log_means, net_as_shipped, score_on_all_ranks
from retracker.types import Tracks, VideoSample

log = logging.getLogger(__name__)
USUAL_FOLDER = "tracks_folder_val"  # below data_root
NUM_POINTS = 128  # of a clip, at most
DAVIS_GB = 10  # more than its one file has


@dataclass(frozen=True)
class LabelledVideos:
    """The user's videos, in the layout of ``tracks_folder``; ``folder`` is as ``labelled_videos`` is."""

    folder: str | None
    data_root: str

    def clips(self, num_clips: int, num_frames: int, size: int) -> list[VideoSample]:
        """Square clips of up to so many videos. Raises ValueError or OSError if one cannot be read."""
        root = self.usual_folder() if self.folder == "auto" else self.folder
        if root is None:
            return []
        excerpts = Excerpts(TracksFolder(str(root)), num_clips, num_frames, 1, NUM_POINTS, (size, size))
        clips = (excerpts[index] for index in range(len(excerpts)))
        return list({clip.name: clip for clip in clips}.values())  # a video may stand in for an unusable one

    def usual_folder(self) -> str | None:
        try:
            storage = Storage(self.data_root, None)
        except FileNotFoundError:  # a run on rendered clips needs none
            return None
        return storage.where(USUAL_FOLDER) if storage.names(USUAL_FOLDER) else None


class RealVideoValidation(pl.Callback):
    """After each validation, log ``val/davis_<name>`` and ``val/labelled_<name>``: AJ, delta_avg, OA and PCK.

    They score ``retracker.track`` with the averaged weights. Its other stages follow easy points even with a
    random network, so ``val/davis_network_<name>`` and ``val/labelled_network_<name>`` score the network
    alone, and all curves begin before the first step. The clips are read at once, so that a faulty file is
    named before the training. All of them are scored, whatever ``limit_val_batches`` leaves of ``data.val``.
    """

    def __init__(
        self,
        davis_root: str | None,
        labelled: LabelledVideos,
        num_clips: int,
        num_frames: int,
    ) -> None:
        if num_clips < 1 or num_frames < 2:
            raise ValueError(
                f"real_videos: expected 1 clip or more of 2 frames or more, got {num_clips} of {num_frames}"
            )
        found = {
            "davis": davis_clips(davis_root, num_clips, num_frames) if davis_root else [],
            "labelled": labelled.clips(num_clips, num_frames, METRIC_SIZE),
        }
        self.clips: Mapping[str, Sequence[VideoSample]] = {name: x for name, x in found.items() if x}
        self.network_alone = to_dict(OmegaConf.load(config_dir() / "tracking/network.yaml").settings)

    def on_fit_start(self, trainer: pl.Trainer, pl_module: NetModule) -> None:  # noqa: ARG002  Lightning's
        # Nodes may have disks of their own, and a process that scored alone would wait for ever.
        counts = of_all_ranks({name: len(clips) for name, clips in self.clips.items()}, trainer.world_size)
        uneven = {name for own in counts for name in own if any(x.get(name) != own[name] for x in counts)}
        self.clips = {name: clips for name, clips in self.clips.items() if name not in uneven}
        if self.clips and not trainer.num_sanity_val_steps:
            trainer.num_sanity_val_steps = inf  # all batches; ``FirstValidation`` logs them at step 0
        if not trainer.is_global_zero:
            return
        for name in sorted(uneven):
            log.warning("real videos: val/%s_AJ is not logged, as some nodes lack its videos", name)
        for name, clips in self.clips.items():
            log.info(
                "real videos: %d are watched, as val/%s_AJ and val/%s_network_AJ", len(clips), name, name
            )
        if not self.clips:
            log.info("no real video is watched: `retracker data download tapvid_davis` fetches some")

    def on_validation_epoch_end(self, trainer: pl.Trainer, pl_module: NetModule) -> None:
        if not self.clips:
            return
        tracker = net_as_shipped(pl_module)
        network = tracker.with_tracking(tracker.tracking.override(self.network_alone))
        for name, clips in self.clips.items():
            for prefix, net in ((f"val/{name}_", tracker), (f"val/{name}_network_", network)):
                scores = score_on_all_ranks(trainer, len(clips), partial(score_clip, trainer, net, clips))
                # A mean of some of the videos would be a step in the curve.
                for callback in trainer.callbacks:
                    if isinstance(callback, Checkpoints):
                        callback.end_validation_if_signalled(trainer)
                log_means(pl_module, prefix, scores)


def score_clip(trainer: pl.Trainer, net: ReTracker, clips: Sequence[VideoSample], index: int) -> Scores:
    """The scores of a clip; none after a signal, which must not wait for all the videos."""
    for callback in trainer.callbacks:
        if isinstance(callback, Checkpoints) and callback.signalled:
            return {}
        if isinstance(callback, Watchdog):
            callback.note_slow_step(trainer, f"tracking {clips[index].name}")
    result = track(net, clips[index].video, queries_txy(clips[index]))
    tracks = Tracks(tracks=result.tracks, visible=result.visible, confidence=result.confidence)
    return scores_where_known(tracks, clips[index])


def davis_clips(root: str, num_clips: int, num_frames: int) -> list[VideoSample]:
    """The first frames of up to so many videos; none if the file is not there."""
    needs = list(OmegaConf.load(config_dir() / "benchmark/tapvid_davis.yaml").needs)
    try:
        benchmark = TapVidBenchmark(
            "davis", root, needs, "davis", "first", METRIC_SIZE, max_frames=num_frames
        )
    except FileNotFoundError:
        return []
    with TemporaryDirectory() as folder:  # else a remote file would be fetched anew for each video
        benchmark.clips.storage.cache = DiskCache(folder, DAVIS_GB)
        return [benchmark.read(index) for index in evenly(len(benchmark), num_clips).tolist()]
