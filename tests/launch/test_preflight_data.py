"""Before a run, and at its start, all datasets that cannot be used are named, with what to do about them."""

import re
import shlex

import numpy as np
import preflight
import pytest
import torch
from launch_tools import called
from preflight_data import check_sources

from retracker.configuration import build_data, compose_config
from retracker.media.image import write_image

SMALL = ["+experiment=tracking", "data.window.num_frames=2", "model.image_size=64"]
OWN = [*SMALL, "data=tracks_folder", "dataset@data.val=tracks_folder_val"]


def fault_of(check, overrides):
    with pytest.raises((ValueError, FileNotFoundError)) as raised:
        check(compose_config("train", overrides))
    return str(raised.value)


def write_clips(folder, count):
    for index in range(count):
        (folder / f"clip{index}").mkdir(parents=True)
        for frame in range(2):
            write_image(folder / f"clip{index}" / f"{frame}.png", torch.zeros(3, 32, 32).byte())
        np.savez(folder / f"clip{index}.npz", tracks=np.full((2, 1, 2), 16.0), visible=np.ones((2, 1), bool))


@pytest.fixture
def own(tmp_path):
    write_clips(tmp_path / "tracks_folder", 1)
    write_clips(tmp_path / "tracks_folder_val", 2)
    return [*OWN, f"data_root={tmp_path}"]


@pytest.mark.parametrize("check", [check_sources, build_data])
def test_all_missing_datasets_are_named_at_once(check, tmp_path):
    (tmp_path / "kubric").mkdir()  # an empty folder is as bad as none
    said = fault_of(check, [*SMALL, "data=tracking_mix", f"data_root={tmp_path}"])
    names = ["kubric", "panning_movi_e", "pointodyssey", "k_epic", "flyingthings"]
    assert re.findall(r"data\.(?:train\.)?(\w+): ", said) == [*names, "val"]
    assert f"`retracker data download {' '.join(names)} data_root={tmp_path}`" in said


@pytest.mark.parametrize(
    "overrides",
    [
        ["+experiment=small"],
        ["+experiment=small", "data=kubric"],
        ["+experiment=tracking", "data=pointodyssey", "+data.weights.pointodyssey=2"],
        ["+experiment=joint", "data=joint_mix"],
        ["+experiment=matching", "data=megadepth", "dataset@data.val=megadepth_d2net_val"],
        ["+experiment=booster", "data=booster_megadepth"],
        OWN,
    ],
    ids=" ".join,
)
def test_the_overrides_that_leave_them_out_work_when_pasted(overrides, tmp_path):
    overrides = [*overrides, f"data_root={tmp_path}"]
    pasted = shlex.split(fault_of(build_data, overrides).split("`")[-2])
    assert build_data(compose_config("train", [*overrides, *pasted])).stream.names


def test_datasets_that_can_be_read_pass(own):
    assert check_sources(compose_config("train", own)) == "read a clip of data.train.tracks_folder, data.val"


@pytest.mark.parametrize(
    ("file", "key"),
    [("tracks_folder/clip0", "data.train.tracks_folder"), ("tracks_folder_val/clip1", "data.val")],
)
def test_a_dataset_that_is_there_but_cannot_be_read_is_named(own, tmp_path, file, key):
    (tmp_path / f"{file}.npz").write_bytes(b"cut off")
    assert re.match(rf"{key}: .*{file}\.npz", fault_of(check_sources, own))


def test_real_videos_that_cannot_be_read_are_named(own, tmp_path):
    (tmp_path / "tapvid_davis.pkl").write_bytes(b"cut off")
    assert re.match(r"callbacks.real_videos: .*tapvid_davis.pkl", fault_of(check_sources, own))


@pytest.mark.usefixtures("given_estimate")
def test_missing_data_end_the_checks_with_code_2(tmp_path, capsys):
    words = [*OWN, "trainer.accelerator=cpu", f"data_root={tmp_path}", f"paths.output_dir={tmp_path}"]
    done = called(preflight.main, words, capsys)
    assert done.code == 2 and ": data: data.train.tracks_folder: " in done.err


def test_a_missing_folder_of_textures_is_named(own, tmp_path):
    assert "nowhere: no such folder" in fault_of(check_sources, [*own, f"+textures={tmp_path / 'nowhere'}"])


@pytest.mark.parametrize(("free_gb", "level"), [(121, preflight.OK), (119, preflight.WARNING)])
def test_the_room_for_unpacked_labels_is_checked(tmp_path, monkeypatch, free_gb, level):
    monkeypatch.setattr("retracker.data.cache_use.free_space", lambda _: free_gb * 10**9)
    cfg = compose_config("train", ["data=pointodyssey", f"paths.cache_dir={tmp_path}"])
    assert [finding.level for finding in preflight.check_cache(cfg)] == [level]
