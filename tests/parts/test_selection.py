"""Each stage competes with its absence at the end of a run."""

from dataclasses import replace

import pytest
import torch
from hydra.errors import InstantiationException
from layouts import tracks_folder
from layouts.truth import rendered
from small_fitting import fitting_on

from retracker import load
from retracker.checkpoint.settings import with_settings
from retracker.configuration import compose_config
from retracker.data.datasets.synthetic import Synthetic
from retracker.finishing import build_selection, with_stages_on_trial
from retracker.media.video_writer import write_video
from retracker.training.parts import selection
from retracker.training.parts.held_out import Scores
from retracker.training.weight_files import reconfigured, with_part

SHIFT = 2  # pixels a frame, to the left, in the video of ``textures``
BY_LUCAS_KANADE = ("teachers=lucas_kanade", "agreement.quorum=1", "frame_step=1")


def scores(gains=(0, 0, 0, 0)):
    same = torch.tensor([20.0, 40.0, 60.0, 80.0])
    others = dict.fromkeys(("delta", "occlusion_accuracy", "brier", "confidence"), same)
    return Scores(jaccard=same + torch.tensor(gains), correct=same > 0, **others)


def selection_of(*overrides):
    labels = [f"selection.model_labels.{each}" for each in BY_LUCAS_KANADE]
    return build_selection(compose_config("train", ["selection.num_frames=6", *labels, *overrides]))


@pytest.fixture
def fitting(tmp_path):
    return fitting_on([Synthetic(1, "easy", 2, 3, 32, 0)[0]], tmp_path)


@pytest.fixture(scope="module")
def textures(tmp_path_factory):
    folder = tmp_path_factory.mktemp("textures")
    image = rendered(11).video[0]
    write_video(folder / "pan.mp4", torch.stack([image[..., SHIFT * t :][..., :64] for t in range(12)]), 10)
    (folder / "damaged.mp4").write_bytes(b"no video")
    return folder


@pytest.mark.parametrize(
    ("gains", "must_gain", "is_kept"),
    [
        ((2, 3, 2, 3), True, True),
        ((3, -2, 3, -2), True, False),
        ((3, -4, 3, -4), False, True),
        ((-2, -3, -2, -3), False, False),
        ((-0.1, -0.1, -0.1, -0.1), False, True),
    ],
)
def test_a_stage_goes_for_clear_harm_and_a_new_verifier_without_clear_gain(gains, must_gain, is_kept):
    assert selection.judge("stage", scores(gains), scores(), must_gain=must_gain).is_kept == is_kept


@pytest.mark.parametrize("stage", ["verifier", "spots", "turning", "motion", "patches"])
def test_the_stage_that_harms_is_switched_off(stage, fitting, monkeypatch):
    monkeypatch.setattr(
        selection, "score", lambda net, _: scores([-3 * getattr(net.tracking, stage).enabled] * 4)
    )
    tiny = load("tiny")
    selected = selection_of()(tiny, tiny, fitting)
    assert selected.net.tracking == tiny.tracking.override({f"{stage}.enabled": False})


def test_no_stage_is_called_kept_without_one_that_it_needs(fitting, monkeypatch):
    monkeypatch.setattr(selection, "score", lambda net, _: scores([-3 * net.tracking.motion.enabled] * 4))
    tiny = load("tiny")
    verdicts = selection_of()(tiny, tiny, fitting).verdicts
    assert [verdict.stage for verdict in verdicts if verdict.is_kept] == ["turning", "patches"]


@pytest.mark.parametrize("key", ["+textures", "labelled_videos"])
def test_a_missing_folder_is_named_when_the_selection_is_built(key, tmp_path):
    with pytest.raises(InstantiationException, match="misspelt: no such folder"):
        selection_of(f"{key}={tmp_path / 'misspelt'}")


def test_a_calibration_that_harms_is_taken_back(fitting, monkeypatch):
    monkeypatch.setattr(selection, "score", lambda net, _: scores([-10 * net.visible_threshold] * 4))
    tiny = load("tiny")
    selected = selection_of()(reconfigured(tiny, {"visible_threshold": 0.9}), tiny, fitting)
    assert selected.net.visible_threshold == tiny.visible_threshold


def test_a_new_verifier_that_changes_nothing_is_switched_off_and_keeps_its_weights(fitting, monkeypatch):
    monkeypatch.setattr(selection, "score", lambda *_: scores())
    tiny = load("tiny")
    net = selection_of()(tiny, with_part(tiny, "verifier", None), fitting).net
    assert not net.tracking.is_on("verifier") and net.verifier is not None


def tiny_without(*stages):
    tiny = load("tiny")
    return reconfigured(tiny, with_settings(tiny.config, {f"{stage}.enabled": False for stage in stages}))


@pytest.mark.parametrize("stage", ["verifier", "turning", "spots"])
@pytest.mark.parametrize(("gain", "is_kept"), [(3, True), (0, False)])
def test_a_stage_that_was_off_comes_back_only_if_it_gains(stage, gain, is_kept, fitting, monkeypatch):
    monkeypatch.setattr(selection, "score", lambda net, _: scores([gain * net.tracking.is_on(stage)] * 4))
    start = tiny_without(stage)
    net = with_stages_on_trial(start, ["steerer", "spotter", "verifier"], stated=[])
    assert selection_of()(net, start, fitting).net.tracking.is_on(stage) == is_kept


@pytest.mark.parametrize(
    ("off", "parts"), [(["verifier"], ["steerer"]), (["verifier", "motion"], ["verifier"])]
)
def test_a_verifier_that_is_not_fitted_stays_off(off, parts):
    assert not with_stages_on_trial(tiny_without(*off), parts, stated=[]).tracking.verifier.enabled


def test_labelled_videos_are_filled_up_with_model_labelled_ones(textures, fitting, tmp_path):
    tracks_folder.write(tmp_path / "mine", [rendered(11)])
    chosen = selection_of(f"labelled_videos={tmp_path / 'mine'}", f"+textures={textures}")
    _, judged_on = chosen.clips(replace(fitting, limit=2), "cpu")
    assert judged_on == "real videos (1 labelled and 1 model-labelled)"


def test_without_real_videos_the_stages_are_judged_on_the_validation_clips(fitting):
    clips, judged_on = selection_of().clips(fitting, "cpu")
    assert [clip.name for clip in clips] == [fitting.val[0].name] and "textures=" in judged_on


def test_model_labels_follow_the_video(textures):
    [clip] = selection_of(f"+textures={textures}").model_labels.clips(1, 6, "cpu", print)
    truth = clip.queries.xy - torch.arange(6)[:, None, None] * torch.tensor([SHIFT, 0])
    assert (clip.tracks - truth).norm(dim=-1)[clip.located].median() < 0.25  # the video is compressed


def test_a_damaged_video_among_the_textures_is_named_and_passed_over(textures):
    reported = []
    clips = selection_of(f"+textures={textures}").model_labels.clips(4, 6, "cpu", reported.append)
    assert len(clips) == 2 and "damaged.mp4" in reported[0]


def test_the_selection_can_be_removed_from_a_recipe_that_sets_one_of_its_keys():
    assert build_selection(compose_config("train", ["+experiment=small_cpu", "~selection"])) is None
