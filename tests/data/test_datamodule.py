"""What training reads: files, rendered clips and pairs, on any number of ranks and workers."""

import multiprocessing
import os
import shutil
import signal
import time
from dataclasses import replace
from itertools import islice
from types import SimpleNamespace

import cv2
import pytest
import torch
from compare import same
from hydra.utils import instantiate
from layouts import flyingthings, kubric, pointodyssey
from layouts.tracks_folder import LAYOUT, MOVI
from layouts.truth import rendered
from pair_layouts import megadepth, scannet, still
from small_training import QUICK, SMALL_NET
from torch.utils.data import DataLoader
from walls import Walls

from retracker.configuration import compose_config
from retracker.data.augment import Augment, ChoosePoints, Flip, ResizeFrames, Reverse
from retracker.data.datamodule import DataModule, collate_clips, init_worker, pad_frames, pad_points
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.excerpts import Excerpts, PairExcerpts
from retracker.data.recordings import NoUsablePoints
from retracker.data.stream import Pairing, Window
from retracker.host import DataFault
from retracker.media.image import write_image
from retracker.metrics.tracks import pck_scores, tapvid_scores
from retracker.train import main

CLIPS, PAIRS = {"clips": Synthetic(9, "easy", 3, 5, 32, 0)}, {"pairs": Walls("aab")}


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    root = tmp_path_factory.mktemp("stream")
    LAYOUT.write(root, [rendered(11), rendered(12)])
    return root


def data_module(train, step=0, rank=0, world_size=1, accumulate=1, **settings):
    """The data module of one rank at some step of a run."""
    standard = {
        "weights": {},
        "val": PairExcerpts(Walls("abc"), 3, 4, dense=False),
        "window": Window(num_frames=3, strides=[1, 2], scene_balance=0),
        "pairing": Pairing(num_points=6, negative_share=0.3, dense=False, scene_balance=0),
        "block": 4,
        "distinct": None,
        "transform": Augment([Flip(0.5, 0.5), Reverse(0.5), ResizeFrames([32, 32])]),
        "batch_size": 2,
        "num_workers": 0,
        "seed": 3,
    }
    data = DataModule(train=train, **standard | settings)
    data.trainer = SimpleNamespace(
        global_step=step, global_rank=rank, world_size=world_size, accumulate_grad_batches=accumulate
    )
    return data


def mixed(tree, *position, **settings):
    """Real files, rendered clips and pairs, two clips to a batch."""
    train = {"folder": LAYOUT.open(tree)} | CLIPS | PAIRS
    return data_module(train, *position, weights={"folder": 2.0, "clips": 0.5}, **settings)


@pytest.fixture(scope="module")
def alone(tree):
    """The stream itself, position by position."""
    stream = mixed(tree).stream
    samples = [stream[n] for n in range(24)]
    assert len({sample.name.split("/")[0] for sample in samples}) == 3
    return samples


@pytest.mark.parametrize(
    ("step", "rank", "world_size", "num_workers"), [(0, 0, 1, 2), (0, 1, 2, 1), (5, 0, 1, 0), (3, 1, 2, 0)]
)
def test_ranks_workers_and_restarts_read_the_same_stream(tree, alone, step, rank, world_size, num_workers):
    data = mixed(tree, step, rank, world_size, num_workers=num_workers)
    first = 2 * world_size * step + rank
    for batch in islice(data.train_dataloader(), 3):
        assert same(batch, collate_clips([alone[first], alone[first + world_size]]))
        first += 2 * world_size


def test_workers_read_a_dataset_that_cannot_be_pickled():
    class OfAScript(Synthetic):
        pass

    train = {"clips": OfAScript(9, "easy", 3, 5, 32, 0)}
    forked, alone = (next(iter(data_module(train, num_workers=n).train_dataloader())) for n in (1, 0))
    assert same(forked, alone)


def test_workers_that_are_spawned_read_the_same_stream(tree, alone):
    stream = mixed(tree).stream
    loader = DataLoader(stream, sampler=[0], num_workers=1, multiprocessing_context="spawn", collate_fn=list)
    assert same(next(iter(loader))[0], alone[0])
    assert sum(stream.faults.drawn) >= 1  # counted there, known here


def positions(steps, batch_size, world_size, accumulate, state=None, step=0, train=CLIPS):
    """The positions that some steps read in all processes, and what the checkpoint says then."""
    read, states = [], []
    for rank in range(world_size):
        data = data_module(train, step, rank, world_size, accumulate, batch_size=batch_size)
        if state is not None:
            data.load_state_dict(state)
        read += sum(islice(data.train_dataloader().batch_sampler, steps * accumulate), [])
        data.trainer.global_step += steps
        states.append(data.state_dict())
    assert all(other == states[0] for other in states)
    return sorted(read), states[0]


def test_no_sample_is_read_twice_or_left_out_while_processes_and_batches_change():
    read, state, step = [], None, 0
    for sizes in ((1, 2, 1), (2, 1, 1), (3, 2, 2), (1, 1, 1), (1, 3, 2)):
        found, state = positions(2, *sizes, state, step)
        read, step = read + found, step + 2
    assert read == list(range(len(read))) and state == {"samples": len(read), "step": step}
    assert positions(1, 2, 2, 3, step=5)[0] == list(range(60, 72))  # a checkpoint that does not tell


def test_a_run_on_clips_of_two_lengths_goes_on_with_any_number_of_processes():
    train = CLIPS | PAIRS
    first, state = positions(1, 2, 1, 1, train=train)
    second, _ = positions(1, 3, 2, 1, state, 1, train)
    assert first + second == list(range(8))


def test_what_is_learned_by_heart_is_what_is_validated_on(tree):
    data = mixed(tree, step=4, distinct=2, batch_size=1)
    first, second = data.val_dataloader()
    assert same(next(iter(data.train_dataloader())), first) and not same(first, second)


def test_each_rank_validates_as_many_clips_and_those_read_twice_count_once():
    loaders = [data_module(PAIRS, rank=rank, world_size=2).val_dataloader() for rank in range(2)]
    dealt = [[(batch.name[0], bool(batch.labelled.any())) for batch in loader] for loader in loaders]
    assert dealt == [[("walls/0", True), ("walls/2", True)], [("walls/1", True), ("walls/0", False)]]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"train": {"stage": Walls("aa")}}, "^data.train.stage: pairing.negative_share .*one scene"),
        ({"val": Walls("aa")}, "^data.val: .*Walls.*PairExcerpts"),
        ({"batch_size": 0}, "batch_size must be >= 1"),
    ],
)
def test_data_that_make_no_sense_are_named(settings, message):
    with pytest.raises(ValueError, match=message):
        data_module(**{"train": PAIRS} | settings)


def test_clips_of_one_batch_are_padded_with_points_and_flow_that_count_for_nothing():
    few, many = (Synthetic(1, "easy", 2, n, 32, 0, dense_flow=n == 5)[0] for n in (3, 5))
    batch = collate_clips([few, many])
    assert batch.tracks.shape == (2, 2, 5, 2) and torch.equal(batch.tracks[0, :, :3], few.tracks)
    assert not batch.labelled[0, :, 3:].any() and not batch.located[0, :, 3:].any()
    assert torch.equal(batch.flow.valid[1], many.flow.valid) and not batch.flow.valid[0].any()
    assert torch.equal(batch.flow.absent[1], many.flow.absent) and not batch.flow.absent[0].any()
    assert collate_clips([few, few]).flow is None and same(pad_points(many, 5), many)
    with pytest.raises(ValueError, match="must agree in height and width"):
        collate_clips([few, replace(few, video=few.video[..., :16])])


def test_a_short_clip_of_a_batch_is_padded_with_frames_that_count_for_nothing():
    short, long = (Synthetic(1, "easy", num_frames, 3, 32, 0, dense_flow=True)[0] for num_frames in (2, 4))
    batch = collate_clips([short, long])
    assert torch.equal(batch.video[0, :2], short.video) and torch.equal(batch.labelled[0, :2], short.labelled)
    assert not batch.labelled[0, 2:].any() and not batch.flow.valid[0, 2:].any()
    assert torch.equal(batch.queries.xy[0], short.queries.xy)


def test_padding_with_frames_changes_no_loss(cfg, net):
    clip = Synthetic(1, "easy", 3, 5, 64, 0)[0]
    loss = instantiate(cfg.module.loss, _convert_="all")
    batches = [collate_clips([pad_frames(clip, num_frames)]) for num_frames in (3, 5)]
    with torch.no_grad():
        plain, padded = (loss(net(batch.video, batch.queries), batch, 0)[1] for batch in batches)
    torch.testing.assert_close(padded, plain)


def work(threads):
    torch.set_num_threads(2)
    init_worker(0)
    threads.put((torch.get_num_threads(), cv2.getNumThreads()))
    for _ in range(600):  # a signal may reach the queue's thread, and then wakes no long sleep
        time.sleep(0.1)


def test_a_worker_uses_one_thread_and_survives_a_warning_but_not_for_ever(monkeypatch):
    assert data_module(PAIRS).train_dataloader().worker_init_fn is init_worker
    monkeypatch.setattr("retracker.data.datamodule.GRACE_S", 1)
    fork = multiprocessing.get_context("fork")
    threads = fork.Queue()
    worker = fork.Process(target=work, args=(threads,), daemon=True)
    worker.start()
    assert threads.get(timeout=20) == (1, 1)
    os.kill(worker.pid, signal.SIGUSR1)
    worker.terminate()
    worker.join(0.2)
    assert worker.is_alive()
    worker.join(20)
    assert worker.exitcode == -signal.SIGALRM


def test_excerpts_are_spread_over_the_data_set_and_the_same_whenever_they_are_read(tree):
    folder = LAYOUT.open(tree)
    clips = Excerpts(folder, num_clips=5, num_frames=3, stride=2, num_points=4, size=[40, 40])
    assert [clip.name for clip in clips] == ["tracks_folder/clip0", "tracks_folder/clip1"]
    sample, whole = clips[0], folder.read(0, [0, 2, 4])
    assert same(sample, clips[0]) and sample.video.shape == (3, 3, 40, 40)
    places = whole.tracks * torch.tensor([40 / 96, 40 / 64])
    distance = (places[:, :, None] - sample.tracks[:, None]).norm(dim=-1).amax(0)  # all points, chosen points
    assert distance.shape[1] == 4 and (distance.amin(0) < 1e-4).all()
    assert sample.visible[sample.queries.frame, torch.arange(4)].all()
    assert len(Excerpts(folder, 1, 20, 1, 4, [32, 32])[0].video) == 8  # all there are


def test_an_excerpt_that_shows_nothing_gives_way_to_the_next():
    names = [clip.name for clip in PairExcerpts(Walls("abcdef"), 3, 4, dense=False)]
    assert names == ["walls/0", "walls/2", "walls/4"]
    pairs = Walls("aaa")
    pairs.view = lambda index, side: Walls("aaa", depth1=float(index == 2)).view(index, side)
    assert PairExcerpts(pairs, 1, 4, dense=False)[0].name == "walls/2"
    with pytest.raises(NoUsablePoints, match="nothing to learn from in 2 .* walls/1: no depth"):
        PairExcerpts(Walls("aa", depth1=0.0), 1, 4, dense=False)[0]


def train(root, out, *overrides):
    run = ["+experiment=tracking", *QUICK, *SMALL_NET, "~callbacks.pictures", "trainer.devices=1"]
    data = ["data=tracks_folder", f"data_root={root}", "data.window.num_frames=3"]
    data += [f"data.transform.transforms.{small}" for small in ("crop.size=[64,64]", "points.num_points=5")]
    val = ["dataset@data.val=tracks_folder_val", "data.val.num_clips=1", "data.val.size=[64,64]"]
    return main([*run, *data, *val, f"paths.output_dir={root / out}", *overrides])


@pytest.mark.filterwarnings("ignore:skipped")
def test_own_videos_train_and_missing_or_broken_ones_are_one_line(tree, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("retracker.training.summary.CHARTS", ())
    assert train(tmp_path, "missing") == 2
    (line,) = capsys.readouterr().err.strip().splitlines()
    assert str(tmp_path / "tracks_folder") in line and "data_root=" in line
    for name in ("tracks_folder", "tracks_folder_val"):
        shutil.copytree(tree, tmp_path / name)
    assert train(tmp_path, "out", "total_steps=2", "data.val.num_frames=2") == 0
    assert "trained 2 steps" in capsys.readouterr().out
    for path in (tmp_path / "tracks_folder").glob("*/*.png"):
        path.write_bytes(path.read_bytes()[:100])
    assert train(tmp_path, "broken", "total_steps=20", "data.num_workers=1") == 2
    (line,) = [line for line in capsys.readouterr().err.splitlines() if line.startswith("error")]
    assert "10 of 10 samples of tracks_folder could not be read" in line and "Traceback" not in line
    assert multiprocessing.active_children() == []  # they heed no SIGTERM: the process would never end
    data = data_module(PAIRS, val=LAYOUT.open(tmp_path / "tracks_folder"))
    with pytest.raises(DataFault, match=r"data\.val: sample 0 cannot be read: .*\.png"):
        data.val[0]


def test_the_joint_mixture_is_read_from_the_layouts_of_its_data_sets(tmp_path):
    truths = [rendered(11), rendered(12)]
    for layout in (kubric.COTRACKER, kubric.K_EPIC, MOVI, pointodyssey.LAYOUT, flyingthings.PLUS):
        layout.write(tmp_path / layout.config, truths)
    for layout in (megadepth.LAYOUT, scannet.LAYOUT):
        layout.write(tmp_path / layout.config, [still(13), still(17)])
    for number, truth in enumerate(truths):
        write_image(tmp_path / "warped_images" / f"{number}.png", truth.video[0])
    (tmp_path / "pointodyssey" / "val").symlink_to(tmp_path / "pointodyssey" / "train")
    small = ["data.window.num_frames=6", "data.transform.transforms.crop.size=[64,64]", "data.block=6"]
    small += [f"data.train.{name}.size=64" for name in ("synthetic", "megadepth", "scannet", "warped_images")]
    cfg = compose_config("train", ["data=joint_mix", f"data_root={tmp_path}", *small])
    data = instantiate(cfg.data, _convert_="all")
    assert [source.num_frames for source in data.stream.sources] == [6] * 6 + [2] * 3
    samples = [data.stream[n] for n in range(24)]
    for first in range(0, 24, 6):
        batch = collate_clips(samples[first : first + 6])
        assert batch.video.shape[2:] == (3, 64, 64) and batch.located.any()
    assert len({sample.name.split("/")[0] for sample in samples}) > 6
    assert data.val[0].video.shape[1:] == (3, 256, 256)


@pytest.mark.gpu
def test_batches_arrive_in_pinned_memory(tree):
    data = mixed(tree, num_workers=1)
    data.prepare_for(torch.device("cuda"))
    assert {tensor.is_pinned() for tensor in next(iter(data.train_dataloader())).tensors()} == {True}


@pytest.mark.parametrize(("device", "is_padded"), [("cpu", False), ("cuda", True)])
def test_by_default_only_a_gpu_gets_fixed_points(device, is_padded):
    data = data_module(CLIPS, fixed_points=compose_config("train", []).data.fixed_points)
    data.prepare_for(torch.device(device))
    assert (data.collate([CLIPS["clips"][0]]).tracks.shape[-2] == 32) is is_padded


@pytest.mark.parametrize(
    ("limit", "num_frames", "num_points", "padded"),
    [(12, 3, 5, 12), (12, 3, 12, 12), (12, 2, 5, 20), (12, 3, 13, 32), (None, 3, 5, 32)],
)
def test_fixed_points_are_as_many_as_the_transform_keeps(limit, num_frames, num_points, padded):
    transform = Augment([ChoosePoints(limit, 20, 1, 1, 0, 0)] if limit else [])
    data = data_module(CLIPS, transform=transform, fixed_points=True)
    clip = Synthetic(1, "easy", num_frames, num_points, 32, 0)[0]
    assert data.collate([clip]).tracks.shape[-2] == padded


@pytest.mark.parametrize("is_compiled", [True, False])
def test_points_are_fixed_for_a_compiled_network(is_compiled):
    assert compose_config("train", ["data=kubric", f"compile={is_compiled}"]).data.fixed_points is is_compiled


def test_fixed_points_change_no_validation_score(model):
    scores = []
    for is_fixed in (False, True):
        batch = data_module(CLIPS, fixed_points=is_fixed).collate([CLIPS["clips"][0]])
        prediction = model(batch.video, batch.queries)
        scores.append(pck_scores(prediction, batch) | tapvid_scores(prediction, batch))
    torch.testing.assert_close(*scores)
