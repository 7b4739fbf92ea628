"""retracker data prepare movi: tracks against the exact ones of a ray-cast world, and examples as
tensorflow_datasets hands them over, without TensorFlow."""

import sys
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from movi_scene import FULL, record, turning, usual

from retracker.__main__ import main
from retracker.data.datasets.tracks_folder import Movi
from retracker.data.prepare import movi, movi_tracks

# uint16 places and distances: half a step of a box 2 units wide, or of a depth range of 20, 6 units away.
EXACT = 0.01  # px


def derived(example, centre=0.5, seeds=range(6)):
    """Tracks of several draws, side by side."""
    parts = [movi_tracks.Scene(example, centre).tracks(400, np.random.default_rng(seed)) for seed in seeds]
    return tuple(np.concatenate(part, axis=1) for part in zip(*parts, strict=True))


def truth_of(scene, tracks, visible, sample=0.5):
    """The true course of each derived track, told by the pixel that it was taken from; and its segment.

    That is one whose centre it hits; where it hits several, the one that explains it best.
    """
    grid = np.floor(np.nan_to_num(tracks)) + sample
    near = visible & (np.linalg.norm(grid - tracks, axis=-1) < EXACT)
    assert near.any(0).all()  # every point starts at the centre of a pixel
    best = np.full(tracks.shape[1], np.inf)
    exact, seen, of = np.full(tracks.shape, np.nan), visible.copy(), np.zeros(tracks.shape[1], int)
    for t, hits in enumerate(near):
        some = np.flatnonzero(hits)
        segment, _, point, _ = scene.cast(t, grid[t, some])
        xy, shown = scene.follow(t, segment, point)
        worst = np.nan_to_num(np.linalg.norm(xy - tracks[:, some], axis=-1)).max(0)
        better = worst < best[some]
        chosen = some[better]
        best[chosen], of[chosen] = worst[better], segment[better]
        exact[:, chosen], seen[:, chosen] = xy[:, better], shown[:, better]
    size = np.array([scene.width, scene.height])
    close = ((exact > -size) & (exact < 2 * size)).all(-1)
    assert np.linalg.norm(tracks - exact, axis=-1)[close].max() < EXACT
    return exact, seen, of


@pytest.mark.parametrize("around", [False, True])
def test_tracks_are_exact_and_visibility_is_right_except_at_borders(around):
    scene = usual(around=around)
    tracks, visible = derived(record(scene))
    exact, seen, segment = truth_of(scene, tracks, visible)
    behind = np.isnan(tracks).any(-1)  # mirrored through the camera, such points would lie in the frame
    assert set(segment) == {0, 1, 2, 3} and tracks.shape[1] > 500
    assert np.array_equal(np.isnan(tracks), np.isnan(exact)) and not visible[behind].any()
    assert (behind.mean() > 0.1) == around
    assert (visible != seen).mean() < 0.02
    assert (visible & ~seen).mean() < 0.005  # kubric#281; it is 0.011 by its rule of any neighbour


def test_labels_of_every_second_pixel_are_placed_where_they_were_taken():
    """A smaller export keeps the label of one pixel in four, whose centre is at 0.25 of the larger pixel."""
    example = record(usual(height=128, width=192), step=2)
    truth_of(usual(), *derived(example, 0.25), sample=0.25)
    with pytest.raises(AssertionError):  # the background would be taken from beside its depth
        truth_of(usual(), *derived(example, 0.5), sample=0.25)
    centres = {("movi_e/256x256", 256): 0.5, ("movi_f/256x256", 256): 0.25, ("movi_f/128x128", 128): 0.375}
    assert {size: movi_tracks.label_centre(*size) for size in centres} == centres
    with pytest.raises(ValueError, match="expected frames 512 px wide, or a whole part"):
        movi_tracks.label_centre("movi_f/256x256", 300)


@pytest.mark.parametrize("mixed", ["segmentations", "object_coordinates"])
def test_a_pixel_that_mixes_two_surfaces_gives_no_track(mixed):
    """kubric#281: such a point hangs in the air, and seems to be seen through all that passes."""
    scene = usual()
    labels = record(scene)[mixed].copy()
    if mixed == "segmentations":
        labels[:, ::2, ::2][labels[:, ::2, ::2] == 1] = 0
    else:  # half way to the middle of the box
        labels[:, ::2, ::2] = labels[:, ::2, ::2] // 2 + FULL // 4
    _, _, segment = truth_of(scene, *derived(record(scene) | {mixed: labels}))
    assert (segment == 0).sum() > 50 and (segment > 0).sum() > 50


def test_a_plate_that_turns_over_hides_its_other_face():
    """Its two faces are closer to each other than depth can tell: the normals do."""
    frames = len(usual().eye)
    plate = replace(
        usual().boxes[2],
        half=np.array([1.6, 1.6, 0.01]),
        xyz=np.tile([0.0, 0.0, 2.0], (frames, 1)),
        turn=turning([1, 0, 0], np.linspace(0, 2 * np.pi, frames)),
    )
    scene = replace(usual(), boxes=(plate,))
    tracks, visible = derived(record(scene), seeds=range(12))
    _, seen, segment = truth_of(scene, tracks, visible)
    on_it = segment == 1
    assert on_it.sum() > 30 and 0.2 < seen[:, on_it].mean() < 0.8
    assert (visible & ~seen)[:, on_it].mean() < 0.01


def test_points_are_spread_evenly_over_objects_by_their_seed_and_none_is_taken_twice():
    segment = np.repeat([0, 1, 2, 3], [5000, 300, 2000, 40])
    chosen, again = (movi_tracks.balanced(segment, 400, np.random.default_rng(0)) for _ in range(2))
    assert len(set(chosen)) == len(chosen) == 400 and np.array_equal(chosen, again)
    assert np.bincount(segment[chosen]).tolist() == [183, 30, 183, 4]
    with pytest.raises(ValueError, match="segments up to 3, but only 2 objects"):
        derived(record(usual()) | {"instances": {"bboxes_3d": np.zeros((2, 12, 8, 3))}})


class OpError(Exception):
    message = "truncated record\nat 0"


def tensorflow_datasets(examples):
    """As much of tensorflow_datasets as the command uses; an example that is None cannot be read."""

    def as_dataset(*, split, shuffle_files, decoders, read_config):
        assert not shuffle_files and "depth" in decoders and read_config["interleave_cycle_length"] == 1
        for example in examples[slice(*map(int, split.removeprefix("train[").removesuffix("]").split(":")))]:
            if example is None:
                raise OpError
            yield example

    info = SimpleNamespace(splits={"train": SimpleNamespace(num_examples=len(examples))})
    builders = {"bucket": SimpleNamespace(info=info, as_dataset=as_dataset)}
    return SimpleNamespace(
        builder=lambda _, data_dir: builders[data_dir],
        as_numpy=iter,
        decode=SimpleNamespace(PartialDecoding=dict),
        ReadConfig=dict,
        core=SimpleNamespace(DatasetNotFoundError=KeyError),
    )


def examples():
    return [record(usual(frames=6, height=64, width=64, shift=0.2 * i)) for i in range(3)]


@pytest.fixture
def convert(monkeypatch, tmp_path):
    """Run the command with some module as tensorflow_datasets; returns its exit code."""
    monkeypatch.setitem(sys.modules, "tensorflow", SimpleNamespace(errors=SimpleNamespace(OpError=OpError)))

    def run(module, *options):
        monkeypatch.setitem(sys.modules, "tensorflow_datasets", module)
        source = [] if "--source" in options else ["--source", "bucket"]
        words = ["movi/64x64", str(tmp_path), *source, "--points", "60", *options]
        return main(["data", "prepare", "movi", *words])

    return run


def test_a_conversion_resumes_and_is_read_with_its_frames_and_tracks(convert, tmp_path, capsys):
    tfds = tensorflow_datasets(examples())
    assert convert(tfds, "--limit", "2") == 0 and "2 clips written" in capsys.readouterr().out
    (tmp_path / "train/00000.npz").unlink()  # written last: without labels a clip is unfinished
    assert convert(tfds) == 0 and "1 of 3 clips are there already" in capsys.readouterr().out
    read = Movi(str(tmp_path), name="movi_e", split="train")
    assert len({read.scene(index) for index in range(len(read))}) == 3
    for index, (sample, example) in enumerate(zip(read, examples(), strict=True)):
        tracks, visible = movi_tracks.Scene(example, 0.5).tracks(60, np.random.default_rng((0, index)))
        located = ~np.isnan(tracks).any(-1)
        assert np.array_equal(sample.video.permute(0, 2, 3, 1), example["video"])
        assert np.array_equal(sample.tracks[sample.located], tracks[located])
        assert np.array_equal(sample.visible, visible) and np.array_equal(sample.located, located)


@pytest.mark.parametrize(
    ("module", "options", "words"),
    [
        (tensorflow_datasets([]), ["--split", "dev"], "has no split 'dev', only train"),
        (tensorflow_datasets([]), ["--source", "elsewhere"], "elsewhere: has no dataset movi/64x64"),
        (None, [], 'pip install "retracker[movi]"'),
        (tensorflow_datasets([]), ["--workers", "-1"], "expected workers and a seed of 0 or more"),
        (tensorflow_datasets([None]), [], "bucket/movi/64x64: cannot be read: truncated record"),
    ],
)
def test_what_is_missing_is_reported_in_one_line(convert, capsys, module, options, words):
    assert convert(module, *options) == 2
    error = capsys.readouterr().err
    assert words in error and error.count("\n") == 1


def test_work_is_cut_into_runs_of_missing_clips(tmp_path):
    assert movi.missing_chunks(tmp_path / "none", 20) == [range(16), range(16, 20)]
    for index in (2, 3, 7):
        (tmp_path / f"{index:05d}.npz").touch()
    assert movi.missing_chunks(tmp_path, 10) == [range(2), range(4, 7), range(8, 10)]
