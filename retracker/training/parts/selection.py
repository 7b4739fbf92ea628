"""At the end of a run, each stage competes with its absence, on real videos where there are any.

A stage that loses is switched off in the tracker's settings. Its weights stay, for whoever wants it back.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from retracker.checkpoint.settings import with_settings
from retracker.devices import net_device
from retracker.labelling.excerpts import ModelLabels
from retracker.stages.config import NEEDS, flatten
from retracker.stages.tracker import ReTracker, missing_stages
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.held_out import SMALLEST_GAIN, Gain, Scores, is_better, score
from retracker.training.real_videos import LabelledVideos
from retracker.training.weight_files import rebuilt
from retracker.types import VideoSample

# A stage comes before those that it needs, so that these are judged without what has lost.
STAGES = ("verifier", "calibration", "spots", "turning", "motion", "patches")
CALIBRATED = ("visible_threshold", "confidence_scale", "confidence_shift")


@dataclass(frozen=True, kw_only=True)
class Verdict:
    """A row of the summary's table. Scores are in percent."""

    stage: str
    is_kept: bool
    reason: str
    jaccard_with: float
    jaccard_without: float
    jaccard_gain: str  # with its standard error
    accuracy_gain: str

    def __str__(self) -> str:
        outcome = "kept" if self.is_kept else "left out"
        return f"{self.stage}: AJ {self.jaccard_gain}, OA {self.accuracy_gain}; {outcome}, as {self.reason}"


@dataclass(frozen=True, kw_only=True)
class Selected:
    """The tracker, and why it has its stages."""

    net: ReTracker
    judged_on: str
    verdicts: Sequence[Verdict]


@dataclass(frozen=True, kw_only=True)
class Selection:
    """What ``configs/selection/default.yaml`` builds, which explains the fields."""

    num_clips: int
    num_frames: int
    size: int
    labelled: LabelledVideos
    model_labels: ModelLabels

    def __post_init__(self) -> None:
        if self.num_clips < 1 or self.num_frames < 2:
            found = f"{self.num_clips} of {self.num_frames}"
            raise ValueError(f"selection: expected 1 clip or more of 2 frames or more, got {found}")
        # A faulty file is named before a training, not after it.
        self.labelled.clips(self.num_clips, self.num_frames, self.size)

    def __call__(
        self, net: ReTracker, start: ReTracker, fitting: Fitting, required: Collection[str] = ()
    ) -> Selected:
        """``net`` without the stages that harm it; ``start`` is what it was before its parts were fitted.

        The ``required`` stages are scored like the others, but stay.
        """
        fitting.report("choosing the clips to judge the stages on; videos without labels are labelled first")
        clips, judged_on = self.clips(fitting, str(net_device(net)))
        fitting.report(f"each stage competes with its absence on {judged_on}")
        verdicts = []
        scores = score(net, clips)
        for stage in STAGES:
            config = config_without(stage, net, start)
            if config is None:
                continue
            rival = rebuilt(net, config, net.state_dict())
            rival_scores = score(rival, clips)
            verdict = judge(stage, scores, rival_scores, must_gain=is_on_trial(stage, start))
            if stage in required and not verdict.is_kept:
                verdict = replace(verdict, is_kept=True, reason="the configuration switches it on")
            fitting.report(str(verdict))
            verdicts.append(verdict)
            if not verdict.is_kept:
                net = rival
                scores = rival_scores
        verdicts = [as_shipped(verdict, net) for verdict in verdicts]
        return Selected(net=net, judged_on=judged_on, verdicts=verdicts)

    def clips(self, fitting: Fitting, device: str) -> tuple[list[VideoSample], str]:
        """Labelled videos, filled up with model-labelled ones, else clips of ``data.val``; and in words."""
        num_clips = fitting.limited(self.num_clips)
        labelled = self.labelled.clips(num_clips, self.num_frames, self.size)
        by_models = self.model_labels.clips(
            num_clips - len(labelled), self.num_frames, device, fitting.report
        )
        kinds = {"labelled": labelled, "model-labelled": by_models}
        if counts := [f"{len(clips)} {kind}" for kind, clips in kinds.items() if clips]:
            return labelled + by_models, f"real videos ({' and '.join(counts)})"
        held_out = fitting.held_out_clips(num_clips)
        advice = "labelled_videos= or textures= names real videos to judge on"
        return held_out, f"clips of data.val ({len(held_out)}); {advice}"


def stated_stages(preset: Mapping, model: Mapping) -> dict[str, bool]:
    """The stages that a run's own configuration switches on (True) or off, whatever its weights say."""
    settings = dict(flatten(preset["settings"])) | dict(flatten(model.get("tracking")))
    return {stage: settings[f"{stage}.enabled"] for stage in STAGES if f"{stage}.enabled" in settings}


def is_on_trial(stage: str, start: ReTracker) -> bool:
    """Whether a stage must prove its gain, because ``start`` had it switched off or it is a new verifier."""
    # A new verifier has seen only the run's clips, and may hide visible points in any other video.
    if stage == "verifier" and start.verifier is None:
        return True
    return stage != "calibration" and not getattr(start.tracking, stage).enabled


def config_without(stage: str, net: ReTracker, start: ReTracker) -> dict | None:
    """The configuration of ``net`` without a stage; None if it has no such stage."""
    if stage == "calibration":
        before = {key: getattr(start, key) for key in CALIBRATED}
        is_changed = any(getattr(net, key) != value for key, value in before.items())
        return with_settings(net.config) | before if is_changed else None
    is_used = net.tracking.is_on(stage) and stage not in missing_stages(net)
    return with_settings(net.config, {f"{stage}.enabled": False}) if is_used else None


def as_shipped(verdict: Verdict, net: ReTracker) -> Verdict:
    """The verdict in the final tracker: a stage that has won goes with one that it needs."""
    if verdict.is_kept and verdict.stage in NEEDS and not net.tracking.is_on(verdict.stage):
        return replace(verdict, is_kept=False, reason="a stage that it needs is left out")
    return verdict


def judge(stage: str, present: Scores, absent: Scores, *, must_gain: bool) -> Verdict:
    """A stage stays unless it clearly lowers AJ; one that ``must_gain``, only if it is clearly better."""
    loss = Gain.of(absent.jaccard - present.jaccard)
    if loss.is_clear and loss.mean >= SMALLEST_GAIN:
        is_kept, reason = False, "it clearly harms"
    elif is_better(present, absent):
        is_kept, reason = True, "it clearly gains"
    elif must_gain:
        is_kept, reason = False, "it is new, and must clearly raise AJ without lowering OA"
    else:
        is_kept, reason = True, "it shows no clear harm"
    return Verdict(
        stage=stage,
        is_kept=is_kept,
        reason=reason,
        jaccard_with=float(present.jaccard.nanmean()),
        jaccard_without=float(absent.jaccard.nanmean()),
        jaccard_gain=str(Gain.of(present.jaccard - absent.jaccard)),
        accuracy_gain=str(Gain.of(present.occlusion_accuracy - absent.occlusion_accuracy)),
    )
