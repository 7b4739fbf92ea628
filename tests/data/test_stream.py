"""The training stream: what its n-th sample is, where it comes from, and what happens to broken ones."""

import multiprocessing
import os
import pickle
import signal
import threading
from collections import Counter
from dataclasses import replace

import numpy as np
import pytest
import torch
from compare import same
from torch.utils.data import DataLoader, Dataset
from walls import Walls

from retracker.data.appearance import Colour
from retracker.data.augment import Augment, Flip, Reverse
from retracker.data.recordings import NoUsablePoints, Recordings, labelled_clip
from retracker.data.stream import CorruptSample, Pairing, Scenes, TrainingStream, Window, as_source, too_many
from retracker.host import DataFault, worker_start_method

AUGMENT = Augment([Flip(0.5, 0.5), Reverse(0.5), Colour(0.2, 0.2, 0.3, 0, 0, 0.1, 0, 0)])
WINDOW = Window(num_frames=4, strides=[1, 2], scene_balance=0)
PAIRING = Pairing(num_points=8, negative_share=0.5, dense=True, scene_balance=0)


def clip_of(frames, name, visible=True):
    """A clip whose grey levels are the numbers of its frames."""
    video = torch.tensor(frames, dtype=torch.uint8)[:, None, None, None].repeat(1, 3, 8, 8)
    return labelled_clip(video, torch.ones(len(video), 3, 2), torch.full((len(video), 3), visible), name=name)


class Clips(Dataset):
    """Fifty clips; the ``bad`` ones raise an ``error``."""

    def __init__(self, name="disk", num_frames=4, bad=(), error=OSError):
        self.clips = [clip_of(range(n, n + num_frames), f"{name}/{n}") for n in range(50)]
        self.num_frames, self.bad, self.error = num_frames, bad, error

    def __len__(self):
        return 50

    def __getitem__(self, index):
        if index in self.bad:
            raise self.error(f"clip {index} is cut off")
        return self.clips[index]


def mix(datasets, weights=None, transform=None, seed=0, block=1, distinct=None):
    sources = {name: as_source(dataset, WINDOW, PAIRING) for name, dataset in datasets.items()}
    return TrainingStream(sources, weights or {}, transform, seed, block, distinct)


def stream(seed=0, transform=AUGMENT, distinct=None):
    return mix({"one": Clips("0"), "two": Clips("1")}, {"one": 3.0}, transform, seed, distinct=distinct)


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
    assert stream(seed=7)[4].name == f"{source}/{rng.integers(50)}"


def test_clips_of_different_lengths_come_in_blocks_and_in_the_given_proportions():
    sources = {name: Clips(name, n) for name, n in {"long": 4, "pair": 2, "match": 2, "none": 3}.items()}
    found = names(mix(sources, {"long": 5.0, "pair": 4.0, "match": 1.0, "none": 0.0}, block=8), 1600)
    blocks = [set(found[n : n + 8]) for n in range(0, 1600, 8)]
    assert all(block <= {"long"} or block <= {"pair", "match"} for block in blocks)
    assert abs(found.count("long") / 1600 - 0.5) < 0.02  # blocks are dealt evenly
    assert abs(found.count("match") / 1600 - 0.1) < 0.03


def test_a_source_that_shows_nothing_is_drawn_again_and_keeps_its_share():
    mixture = mix({"dark": Clips("dark", bad=range(40), error=NoUsablePoints), "plain": Clips("plain")})
    assert abs(names(mixture, 400).count("dark") / 400 - 0.5) < 0.08
    assert mixture.faults.corrupt[:] == [0, 0] and sum(mixture.faults.drawn) == 400

    def picky(sample, rng):
        if rng.integers(3):
            raise NoUsablePoints("cropped away")
        return sample

    assert names(mix({"a": Clips("a")}, transform=picky), 5) == ["a"] * 5
    with pytest.raises(DataFault, match=r"^dark: .*100 draws.*is cut off"):
        mix({"dark": Clips(bad=range(50), error=NoUsablePoints)})[0]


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
    workers = {"num_workers": 2, "multiprocessing_context": worker_start_method()}
    list(DataLoader(mixture, sampler=[5, 3, 5, 4], collate_fn=len, **workers))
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
    sources = {"disk": Clips(bad=bad)} | ({"sound": Clips("sound")} if weights else {})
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
    faults = mix({"disk": Clips()}).faults
    worker = multiprocessing.get_context("fork").Process(target=hold, args=(faults,))
    worker.start()
    worker.join()
    reading = threading.Thread(target=faults.report, daemon=True)
    reading.start()
    reading.join(10)
    assert not reading.is_alive()


class OneRecording(Recordings):
    def __init__(self, length, visible=True):
        self.length, self.visible = length, visible

    def __len__(self):
        return 1

    def num_frames(self, index):  # noqa: ARG002
        return self.length

    def read(self, index, frames):
        return clip_of(frames, f"video/{index}", self.visible)


def frames_of(length, num_frames, strides, count=600, visible=True):
    window, rng = replace(WINDOW, num_frames=num_frames, strides=strides), np.random.default_rng(0)
    source = as_source(OneRecording(length, visible), window, PAIRING)
    assert as_source(source, window, PAIRING) is source
    return Counter(tuple(source.draw(rng).video[:, 0, 0, 0].tolist()) for _ in range(count))


def test_a_window_is_a_run_of_frames_at_any_stride_that_fits():
    drawn = frames_of(6, 3, [1, 2, 9])
    expected = {(t, t + 1, t + 2): 1 / 8 for t in range(4)} | {(t, t + 2, t + 4): 1 / 4 for t in range(2)}
    assert drawn.keys() == expected.keys()
    assert all(abs(drawn[frames] / 600 - share) < 0.07 for frames, share in expected.items())
    with pytest.raises(CorruptSample, match=r"^\[0\]: a recording of 0 frames"):
        frames_of(0, 4, [1])
    with pytest.raises(NoUsablePoints, match="^video/0: no point"):
        frames_of(9, 4, [1], visible=False)


@pytest.mark.parametrize("length", [2, 3, 5])
def test_a_short_recording_gives_each_of_its_frames_once(length):
    assert frames_of(length, 5, [1, 2], 9).keys() == {tuple(range(length))}


def test_a_recording_of_one_frame_gives_no_clip():
    with pytest.raises(NoUsablePoints, match="recording 0 has a single frame"):
        frames_of(1, 5, [1])


@pytest.mark.parametrize(("length", "num_frames"), [(24, 24), (120, 64)])
def test_a_source_states_the_length_of_its_clips(length, num_frames):
    assert as_source(OneRecording(length), replace(WINDOW, num_frames=64), PAIRING).num_frames == num_frames


def test_a_mixture_says_how_long_the_clips_of_each_source_are():
    window = replace(WINDOW, num_frames=64)
    sources = {name: as_source(OneRecording(n), window, PAIRING) for name, n in (("short", 24), ("long", 99))}
    stream = TrainingStream(sources, {"long": 3}, None, seed=0, block=1, distinct=None)
    assert stream.describe() == "short (25%, 24 frames), long (75%, 64 frames)"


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
    source = as_source(Walls("aab"), WINDOW, PAIRING)
    clips = [source.draw(np.random.default_rng(n)) for n in range(80)]
    negative = [clip.video[0, 0, 0, 0] != clip.video[1, 0, 0, 0] for clip in clips]
    assert abs(sum(negative) / 80 - 0.5) < 0.11 and source.num_frames == 2
    for clip, unmatched in zip(clips, negative, strict=True):
        assert clip.video.shape == (2, 3, 16, 16) and clip.tracks.shape == (2, 8, 2) and clip.labelled.all()
        assert clip.visible[1].any() != unmatched and clip.flow.absent[1].all() == unmatched
