"""The training stream: what its n-th sample is, where it comes from, and what happens to broken ones."""

import multiprocessing
import os
import pickle
import signal
import threading
from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import islice

import numpy as np
import pytest
import torch
from compare import same
from torch.utils.data import DataLoader, Dataset
from walls import Walls

from retracker.data.appearance import Colour
from retracker.data.augment import Augment, Flip, Reverse
from retracker.data.datamodule import collate_clips
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.recordings import NoUsablePoints, Recordings, labelled_clip
from retracker.data.stream import (
    ClipSource,
    CorruptSample,
    Faults,
    Pairing,
    PairSource,
    RecordingSource,
    Scenes,
    Source,
    TrainingStream,
    Window,
    as_source,
    sample_frames,
    too_many,
)
from retracker.host import DataFault

AUGMENT = Augment([Flip(0.5, 0.5), Reverse(0.5), Colour(0.2, 0.2, 0.3, 0, 0, 0.1, 0, 0)])
WINDOW = Window(num_frames=4, strides=[1, 2], scene_balance=0)
PAIRING = Pairing(num_points=8, negative_share=0.5, dense=True, scene_balance=0)


@cache
def rendered(index, seed):
    return Synthetic(50, "easy", 4, 4, 32, seed)[index]


class Clips(Dataset):
    """Fifty clips, of which two differ, as rendering takes long; the ``bad`` ones cannot be read."""

    num_frames = 4

    def __init__(self, seed=0, bad=()):
        self.seed, self.bad = seed, set(bad)

    def __len__(self):
        return 50

    def __getitem__(self, index):
        if index in self.bad:
            raise OSError(f"clip {index} is cut off")
        return replace(rendered(index % 2, self.seed), name=f"clip/{self.seed}-{index}")


class Named(Source):
    """Clips of a given length that say where they come from; only every ``n``-th draw shows something."""

    def __init__(self, name, num_frames=4, n=1):
        self.num_frames, self.n = num_frames, n
        one, parts = rendered(0, 0), ("video", "tracks", "visible", "labelled", "located")
        self.clip = replace(one, name=f"{name}/clip", **{k: getattr(one, k)[:num_frames] for k in parts})

    def draw(self, rng):
        if self.n > 1 and rng.integers(self.n):
            raise NoUsablePoints("nothing in sight")
        return self.clip


def mix(datasets, weights=None, transform=None, seed=0, block=1, distinct=None):
    sources = {name: d if isinstance(d, Source) else ClipSource(d) for name, d in datasets.items()}
    return TrainingStream(sources, weights or {}, transform, seed, block, distinct)


def stream(seed=0, transform=AUGMENT, distinct=None):
    return mix({"one": Clips(), "two": Clips(1)}, {"one": 3.0}, transform, seed, distinct=distinct)


def names(mixture, count):
    """The name of the source of each of the first samples."""
    return [mixture[n].name.split("/")[0] for n in range(count)]


def test_the_nth_sample_depends_on_the_seed_and_n_alone():
    one, other = stream(), stream()
    forwards = [one[n] for n in (0, 1, 2)]
    assert all(same(other[n], forwards[n]) for n in (2, 1, 0)) and not same(stream(seed=1)[0], forwards[0])
    assert same(stream(distinct=3)[5], forwards[2])  # it begins again after them
    plain = stream(transform=None)[2].noise
    assert torch.equal(plain.jitter, forwards[2].noise.jitter)  # augmentation does not move the noise
    assert not torch.equal(plain.jitter, forwards[1].noise.jitter)
    # Weights were trained on this stream, and runs are resumed: drawn by hand.
    rng = np.random.default_rng((7, 4))
    source = rng.choice(2, p=[0.75, 0.25])
    assert stream(seed=7)[4].name == f"clip/{source}-{rng.integers(50)}"


def test_clips_of_different_lengths_come_in_blocks_and_in_the_given_proportions():
    sources = {name: Named(name, n) for name, n in {"long": 4, "pair": 2, "match": 2, "none": 3}.items()}
    found = names(mix(sources, {"long": 5.0, "pair": 4.0, "match": 1.0, "none": 0.0}, block=8), 1600)
    blocks = [set(found[n : n + 8]) for n in range(0, 1600, 8)]
    assert all(block <= {"long"} or block <= {"pair", "match"} for block in blocks)
    assert abs(found.count("long") / 1600 - 0.5) < 0.02  # blocks are dealt evenly
    assert abs(found.count("match") / 1600 - 0.1) < 0.03


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: mix({"two": Clips()}, {"tow": 1.0}), "tow"),
        (lambda: mix({"two": Clips()}, {"two": 0.0}), "not all 0"),
        (lambda: mix({"two": Clips()}, distinct=0), "distinct .* at least 1, got 1 and 0"),
        (lambda: replace(WINDOW, num_frames=0), "window"),
        (lambda: replace(WINDOW, strides=[]), "window"),
        (lambda: replace(PAIRING, num_points=0), "pairing"),
        (lambda: replace(PAIRING, negative_share=1.5), "pairing"),
    ],
)
def test_settings_without_sense_are_refused(make, message):
    with pytest.raises(ValueError, match=message):
        make()


def test_a_source_that_shows_nothing_is_drawn_again_and_keeps_its_share():
    mixture = mix({"moody": Named("moody", n=4), "plain": Named("plain")})
    assert abs(names(mixture, 400).count("moody") / 400 - 0.5) < 0.08
    assert mixture.faults.corrupt[:] == [0, 0] and sum(mixture.faults.drawn) == 400

    def picky(sample, rng):
        if rng.integers(3):
            raise NoUsablePoints("cropped away")
        return sample

    assert names(mix({"a": Named("a")}, transform=picky), 5) == ["a"] * 5
    with pytest.raises(DataFault, match=r"^moody: .*100 draws.*nothing in sight"):
        mix({"moody": Named("moody", n=10**9)})[0]


@pytest.mark.filterwarnings("ignore:skipped corrupt sample")
def test_a_corrupt_sample_is_named_counted_and_replaced_the_same_way_every_time():
    rng = np.random.default_rng((0, 5))
    rng.random()  # which data set
    hit = int(rng.integers(50))  # what position 5 draws first
    mixture = mix({"disk": Clips(bad=[hit])})
    assert mixture.faults.report() == ""
    with pytest.warns(UserWarning, match=rf"disk\[{hit}\].*cut off"):
        one = mixture[5]
    assert same(one, mix({"disk": Clips(bad=[hit])})[5]) and one.name != mix({"disk": Clips()})[5].name
    list(islice(DataLoader(mixture, sampler=[5, 3, 5, 4], num_workers=2, collate_fn=collate_clips), 4))
    (corrupt,), (drawn,) = mixture.faults.corrupt, mixture.faults.drawn  # over all workers
    assert corrupt >= 3 and drawn == 5 + corrupt
    said = f"{corrupt} of {drawn} of disk; the first: disk[{hit}]: clip {hit} is cut"
    assert said in mixture.faults.report()


@pytest.mark.filterwarnings("ignore:skipped corrupt sample")
@pytest.mark.parametrize(
    ("bad", "weights", "message"),
    [
        (range(50), {}, "10 of 10 samples.*disk.*cut off"),
        ([3], {}, r"of \d{3,} samples.*disk\[3\]"),  # 2 %
        (range(50), {"disk": 0.004, "sound": 1.0}, "10 of 10 samples of disk"),
    ],
)
def test_training_stops_when_more_than_one_percent_is_corrupt(bad, weights, message):
    sources = {"disk": Clips(bad=bad)} | ({"sound": Named("sound")} if weights else {})
    with pytest.raises(DataFault, match=message):
        names(mix(sources, weights), 8000)


@pytest.mark.parametrize(
    ("drawn", "corrupt", "stops"),
    [(9, 9, False), (10, 5, False), (10, 6, True), (99, 50, True), (100, 3, False)]
    + [(100, 4, True), (1000, 16, False), (1000, 17, True), (100000, 1000, False), (100000, 1064, True)],
)
def test_more_than_one_percent_is_more_than_bad_luck(drawn, corrupt, stops):
    assert too_many(drawn, corrupt) == stops


def hold(faults):
    faults.lock.acquire()
    os.kill(os.getpid(), signal.SIGKILL)


def test_a_killed_worker_does_not_block_the_report():
    faults = Faults(["disk"])
    worker = multiprocessing.get_context("fork").Process(target=hold, args=(faults,))
    worker.start()
    worker.join()
    reading = threading.Thread(target=faults.report, daemon=True)
    reading.start()
    reading.join(10)
    assert not reading.is_alive()


# --- what the stream draws from


class OneRecording(Recordings):
    """Nine frames of a ``kind``: sound, broken or dark."""

    def __init__(self, kind):
        self.kind = kind

    def __len__(self):
        return 1

    def num_frames(self, index):  # noqa: ARG002
        return 9

    def read(self, index, frames):
        if self.kind == "broken":
            raise OSError("film.npz: is cut off")
        visible = torch.full((len(frames), 3), self.kind == "sound")
        video = torch.zeros(len(frames), 3, 8, 8, dtype=torch.uint8)
        return labelled_clip(video, torch.ones(len(frames), 3, 2), visible, name=f"film/{index}")


def frames_of(length, num_frames, strides, count=600):
    window = Window(num_frames=num_frames, strides=strides, scene_balance=0)
    return Counter(tuple(sample_frames(length, window, np.random.default_rng(n))) for n in range(count))


def test_a_window_is_a_run_of_frames_at_any_stride_that_fits():
    drawn = frames_of(6, 3, [1, 2, 9])
    expected = {(t, t + 1, t + 2): 1 / 8 for t in range(4)} | {(t, t + 2, t + 4): 1 / 4 for t in range(2)}
    assert drawn.keys() == expected.keys()
    assert all(abs(drawn[frames] / 600 - share) < 0.07 for frames, share in expected.items())
    for length, back_and_forth in ((1, (0,) * 5), (2, (0, 1, 0, 1, 0)), (3, (0, 1, 2, 1, 0))):
        assert frames_of(length, 5, [1, 2], 9).keys() == {back_and_forth}
    with pytest.raises(ValueError, match="0 frames"):
        frames_of(0, 4, [1])


@pytest.mark.parametrize(("balance", "share"), [(0, 1 / 2), (1, 3 / 4), (0.25, 3**0.25 / (3**0.25 + 1))])
def test_scenes_are_balanced(balance, share):
    scenes, rng = Scenes("abaa", balance), np.random.default_rng(0)
    drawn = Counter(scenes.draw(rng) for _ in range(6000))
    assert abs(drawn[1] / 6000 - (1 - share)) < 0.02  # three standard deviations
    assert all(abs(drawn[item] / 6000 - share / 3) < 0.02 for item in (0, 2, 3))


def test_two_items_are_of_different_scenes_and_each_scene_is_balanced():
    labels, rng = "abbcccc", np.random.default_rng(0)
    scenes = Scenes(labels, 0)
    couples = Counter(labels[i] + labels[j] for i, j in (scenes.draw_two(rng) for _ in range(6000)))
    assert couples.keys() == {"ab", "ac", "ba", "bc", "ca", "cb"}
    assert all(abs(count / 6000 - 1 / 6) < 0.02 for count in couples.values())
    # 4 bytes an item, and the scenes: an index has millions.
    assert len(pickle.dumps(Scenes((f"scene{i % 1000}" for i in range(200_000)), 0.25))) < 1e6


def test_pairs_become_clips_of_two_frames_some_of_them_without_a_match():
    source = PairSource(Walls("aab"), PAIRING)
    clips = [source.draw(np.random.default_rng(n)) for n in range(200)]
    negative = [clip.video[0, 0, 0, 0] != clip.video[1, 0, 0, 0] for clip in clips]
    assert abs(sum(negative) / 200 - 0.5) < 0.11 and source.num_frames == 2
    for clip, unmatched in zip(clips, negative, strict=True):
        assert clip.video.shape == (2, 3, 16, 16) and clip.tracks.shape == (2, 8, 2) and clip.labelled.all()
        assert clip.visible[1].any() != unmatched and clip.flow.absent[1].all() == unmatched


@pytest.mark.parametrize(
    ("dataset", "kind", "error"),
    [
        (Clips(), ClipSource, None),
        (Clips(bad=range(50)), ClipSource, CorruptSample),
        (OneRecording("sound"), RecordingSource, None),
        (OneRecording("broken"), RecordingSource, CorruptSample),
        (OneRecording("dark"), RecordingSource, NoUsablePoints),
        (Walls("ab"), PairSource, None),
    ],
)
def test_every_kind_of_data_set_finds_its_source_and_names_what_is_broken(dataset, kind, error):
    source, rng = as_source(dataset, WINDOW, PAIRING), np.random.default_rng(0)
    assert type(source) is kind and as_source(source, WINDOW, PAIRING) is source
    if error is None:
        assert len(source.draw(rng).video) == source.num_frames
    else:
        with pytest.raises(error, match=r"^\[\d+\]: .* is cut off|^film/0: no point"):
            source.draw(rng)
