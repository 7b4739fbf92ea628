"""PointOdyssey's compressed labels are inflated once, onto disk, and not for each clip or by each process."""

import shutil
import zipfile
from types import SimpleNamespace

import numpy as np
import pytest
from compare import same
from layouts import open_config, pointodyssey
from layouts.truth import rendered

from retracker.__main__ import main
from retracker.configuration import compose_config
from retracker.data.cache import DiskCache
from retracker.data.cache_use import CacheUse, cache_uses

FRAMES = [4, 2]
LABELS = "data/train/scene0/anno.npz"


@pytest.fixture(autouse=True)
def disk(monkeypatch):
    """The free space that the reader sees."""
    usage = SimpleNamespace(free=1e12)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    return usage


@pytest.fixture
def opened(tmp_path):
    """Opens the dataset as a new process of a training would, whose cache is off."""
    pointodyssey.write(tmp_path / "data", [rendered(11)])

    def dataset(root=tmp_path / "data", **settings):
        return open_config("pointodyssey", root, DiskCache(str(tmp_path / "cache"), limit_gb=0), **settings)

    return dataset


@pytest.fixture
def inflated(monkeypatch):
    """The names of the arrays that are read from archives."""
    names, open_member = [], zipfile.ZipFile.open

    def recorded(archive, member, *more, **options):
        names.append(getattr(member, "filename", member))
        return open_member(archive, member, *more, **options)

    monkeypatch.setattr(zipfile.ZipFile, "open", recorded)
    return names


def test_each_array_is_inflated_once_for_all_clips_and_processes(opened, inflated):
    for _ in range(3):
        opened().read(0, FRAMES)
    assert sorted(inflated) == ["trajs_2d.npy", "valids.npy", "visibs.npy"]


def test_the_copy_is_mapped_and_gives_the_same_clips(opened):
    assert isinstance(opened().unread(0)[1].tracks.base, np.memmap)
    assert same(opened().read(0, FRAMES), opened(inflated_gb=0).read(0, FRAMES))


def test_nothing_is_written_beside_the_dataset(opened, tmp_path):
    before = set((tmp_path / "data").rglob("*"))
    opened().read(0, FRAMES)
    assert set((tmp_path / "data").rglob("*")) == before


def test_nothing_is_copied_if_it_is_turned_off_or_labels_are_not_compressed(opened, tmp_path):
    opened(inflated_gb=0).read(0, FRAMES)
    pointodyssey.write_first_release(tmp_path / "first", [rendered(11)])
    opened(tmp_path / "first").read(0, FRAMES)
    assert not (tmp_path / "cache").exists()


def test_labels_that_were_replaced_are_inflated_anew(opened, tmp_path):
    opened().read(0, FRAMES)
    shutil.rmtree(tmp_path / "data")
    pointodyssey.write(tmp_path / "data", [rendered(12)])
    assert same(opened().read(0, FRAMES), opened(inflated_gb=0).read(0, FRAMES))


def test_a_nearly_full_disk_is_left_alone(opened, disk, tmp_path):
    disk.free = 1e9
    with pytest.warns(UserWarning, match="less than 5 GB would be free; labels are inflated anew"):
        assert same(opened().read(0, FRAMES), opened(inflated_gb=0).read(0, FRAMES))
    assert not list((tmp_path / "cache").rglob("*.npy"))


def test_a_cache_that_cannot_be_written_does_not_stop_the_reading(opened, tmp_path):
    (tmp_path / "cache").touch()
    with pytest.warns(UserWarning, match="labels are inflated anew"):
        assert same(opened().read(0, FRAMES), opened(inflated_gb=0).read(0, FRAMES))


@pytest.mark.parametrize("tracks", [[None], np.zeros(3)])
def test_labels_that_are_no_tracks_are_named(opened, tmp_path, tracks):
    np.savez_compressed(tmp_path / LABELS, trajs_2d=tracks, visibs=np.ones(3))
    with pytest.raises(ValueError, match="scene0/anno.npz: "):
        opened().read(0, FRAMES)


def test_a_damaged_array_is_named_and_not_kept(opened, tmp_path):
    content = bytearray((tmp_path / LABELS).read_bytes())
    content[300] ^= 0xFF
    (tmp_path / LABELS).write_bytes(content)
    with pytest.raises(ValueError, match="scene0/anno.npz: "):
        opened().read(0, FRAMES)
    assert not list((tmp_path / "cache").rglob("*.npy"))


@pytest.mark.usefixtures("opened")
@pytest.mark.parametrize(("words", "is_kept"), [([], False), (["--whole"], True), (["inflated_gb=1"], True)])
def test_a_check_keeps_labels_only_where_it_says_so(tmp_path, monkeypatch, capsys, words, is_kept):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RETRACKER_CACHE", "cache")
    monkeypatch.setattr("retracker.commands.data.contact_sheet", lambda clips, _: clips[0].video[0])  # slow
    assert main(["data", "check", "pointodyssey", "data", *words]) == 0
    assert (tmp_path / "cache").exists() == is_kept
    assert ("GB of unpacked labels in cache" in capsys.readouterr().out) == is_kept


@pytest.mark.parametrize(
    ("overrides", "limits"),
    [
        (["data=kubric"], []),
        (["data=tracking_mix", "cache.limit_gb=50"], [50, 120]),
        (["data=pointodyssey", "data.train.pointodyssey.inflated_gb=7"], [120]),  # that of data.val
    ],
)
def test_each_folder_that_a_run_fills_is_listed_once(overrides, limits):
    assert [use.limit_gb for use in cache_uses(compose_config("train", overrides).data)] == limits


def test_labels_that_are_already_kept_need_no_more_room(opened, disk, tmp_path):
    dataset = opened()
    dataset.read(0, FRAMES)
    disk.free = 1e9 - 1
    assert CacheUse(dataset.inflated.folder, 1, "", "").fits()
    assert not CacheUse(tmp_path / "empty", 1, "", "").fits()
