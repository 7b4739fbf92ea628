"""A run watches the real videos that it finds, and they decide nothing."""

import signal
from types import SimpleNamespace
from unittest.mock import patch

import fsspec
import pytest
from hydra.utils import instantiate
from layouts import tapvid, tracks_folder
from layouts.truth import rendered
from training_runs import assert_same, run, scalars, weights

import retracker
from retracker.configuration import compose_config
from retracker.data.storage import Storage
from retracker.training import real_videos
from retracker.training.callbacks import Checkpoints
from retracker.training.real_videos import LabelledVideos
from retracker.training.summary import read_history, score_rows

SHORT = ("total_steps=2", "model.image_size=64", "callbacks.real_videos.num_frames=2")


@pytest.fixture(scope="module")
def data_root(tmp_path_factory):
    root = tmp_path_factory.mktemp("data")
    tapvid.write_davis(root, [rendered(11)])
    tracks_folder.write(root / "tracks_folder_val", [rendered(11), rendered(12)])
    return root


@pytest.fixture(scope="module")
def watched(data_root, tmp_path_factory):
    folder = tmp_path_factory.mktemp("watched")
    return folder, run(folder, *SHORT, f"data_root={data_root}")


def test_a_validation_logs_the_scores_of_davis_and_of_the_labelled_videos(watched):
    folder, _ = watched
    names = {f"val/{videos}_{score}" for videos in ("davis", "labelled") for score in ("AJ", "PCK@3")}
    assert names <= scalars(folder).keys()


@pytest.mark.parametrize("curve", ["davis_AJ", "davis_network_AJ", "labelled_AJ", "labelled_network_AJ"])
def test_a_curve_begins_before_the_first_step(watched, curve):
    folder, _ = watched
    assert list(scalars(folder)[f"val/{curve}"]) == [0, 2]


def test_the_curve_of_the_network_is_its_score_without_the_other_stages(watched, data_root):
    folder, trainer = watched
    net = retracker.load(folder / "checkpoints/last.ckpt")
    net.tracking = net.tracking.override({"patches.enabled": False, "turning.enabled": False})
    scores = real_videos.score_clip(trainer, net, callback_of(data_root).clips["davis"], 0)
    assert scalars(folder)["val/davis_network_EPE"][2] == pytest.approx(scores["EPE"])


def test_a_limit_of_the_validation_clips_leaves_all_real_videos(watched, data_root, tmp_path):
    run(tmp_path, *SHORT, f"data_root={data_root}", "trainer.limit_val_batches=1")
    assert scalars(tmp_path)["val/labelled_EPE"] == scalars(watched[0])["val/labelled_EPE"]


def test_a_signal_among_the_videos_leaves_no_score_until_the_run_is_resumed(watched, data_root, tmp_path):
    def track_and_signal(*arguments):
        calls.append(signal.raise_signal(signal.SIGTERM) if len(calls) == 8 else None)  # step 0 takes six
        return retracker.track(*arguments)

    calls, words = [], (*SHORT, f"data_root={data_root}", "resume=auto")
    with patch.object(real_videos, "track", track_and_signal):
        run(tmp_path, *words)
    assert [step for step, _ in read_history(tmp_path)["val/AJ"]] == [0]
    run(tmp_path, *words)
    assert list(score_rows(read_history(tmp_path))) == list(score_rows(read_history(watched[0])))


def test_watching_changes_no_weight(watched, tmp_path):
    _, trainer = watched
    assert_same(weights(run(tmp_path, *SHORT, f"data_root={tmp_path}")), weights(trainer))


@pytest.mark.parametrize(("folder", "num_clips"), [("auto", 2), (None, 0)])
def test_labelled_videos_are_found_below_the_data_root_unless_they_are_declined(folder, num_clips, data_root):
    assert len(LabelledVideos(folder, str(data_root)).clips(30, 4, 64)) == num_clips


def test_a_named_folder_without_labelled_videos_is_refused(tmp_path):
    with pytest.raises(ValueError, match="has no <clip>.npz"):
        LabelledVideos(str(tmp_path), "data").clips(30, 4, 64)


def callback_of(data_root):
    cfg = compose_config("train", [*SHORT, f"data_root={data_root}"])
    return instantiate(cfg.callbacks.real_videos, _convert_="all")


def test_videos_that_another_node_lacks_are_not_scored(data_root, monkeypatch):
    monkeypatch.setattr(real_videos, "of_all_ranks", lambda own, _: [own, {"labelled": own["labelled"]}])
    callback = callback_of(data_root)
    callback.on_fit_start(SimpleNamespace(world_size=2, is_global_zero=True, num_sanity_val_steps=0), None)
    assert list(callback.clips) == ["labelled"]


def test_a_remote_davis_is_not_fetched_for_each_video(tmp_path, monkeypatch):
    tapvid.write_davis(tmp_path, [rendered(11)] * 3)
    root = f"memory://{tmp_path.name}"
    fsspec.filesystem("memory").pipe(f"{root}/tapvid_davis.pkl", next(tmp_path.rglob("*.pkl")).read_bytes())
    fetched = []
    fetch = Storage._fetch
    monkeypatch.setattr(Storage, "_fetch", lambda *arguments: fetched.append(fetch(*arguments)))
    assert len(callback_of(root).clips["davis"]) == 3
    assert len(fetched) == 2  # to list the videos, and to read them


def test_after_a_signal_no_further_video_is_tracked(tmp_path):
    checkpoints = Checkpoints(str(tmp_path), "val/AJ", "max", 1, 1, 1)
    checkpoints.signalled = True
    assert real_videos.score_clip(SimpleNamespace(callbacks=[checkpoints]), None, [], 0) == {}
