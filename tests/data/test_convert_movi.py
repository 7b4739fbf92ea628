"""tools/convert_movi.py: tracks against the exact ones of a ray-cast world, and examples as
tensorflow_datasets hands them over, without TensorFlow."""

import sys
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

import convert_movi
import numpy as np
import pytest
from movi_scene import FULL, example_of, record, turning, usual

from retracker.data.datasets.tracks_folder import Movi

# uint16 places and distances: half a step of a box 2 units wide, or of a depth range of 20, 6 units away.
EXACT = 0.01  # px


@cache
def world(**settings):
    return usual(**settings)


@cache
def clip_of(scene):
    return record(scene)


def derived(clip, seeds=range(6)):
    """Tracks of several draws, side by side."""
    parts = [convert_movi.derive_tracks(clip, 400, np.random.default_rng(seed)) for seed in seeds]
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
    scene = world(around=around)
    tracks, visible = derived(clip_of(scene))
    exact, seen, segment = truth_of(scene, tracks, visible)
    behind = np.isnan(tracks).any(-1)  # mirrored through the camera, such points would lie in the frame
    assert set(segment) == {0, 1, 2, 3} and tracks.shape[1] > 500
    assert np.array_equal(np.isnan(tracks), np.isnan(exact)) and not visible[behind].any()
    assert (behind.mean() > 0.1) == around
    assert (visible != seen).mean() < 0.02
    assert (visible & ~seen).mean() < 0.005  # kubric#281; it is 0.011 by its rule of any neighbour


def test_labels_of_every_second_pixel_are_placed_where_they_were_taken():
    """A smaller export keeps the label of one pixel in four, whose centre is at 0.25 of the larger pixel."""
    large = usual(height=128, width=192)
    clip = record(large, step=2)
    assert clip.sample == 0.25
    truth_of(replace(large, height=64, width=96), *derived(clip), sample=0.25)
    with pytest.raises(AssertionError):  # the background would be taken from beside its depth
        truth_of(replace(large, height=64, width=96), *derived(replace(clip, sample=0.5)), sample=0.25)


@pytest.mark.parametrize("mixed", ["segments", "coordinates"])
def test_a_pixel_that_mixes_two_surfaces_gives_no_track(mixed):
    """kubric#281: such a point hangs in the air, and seems to be seen through all that passes."""
    scene = world()
    labels = getattr(clip_of(scene), mixed).copy()
    if mixed == "segments":
        labels[:, ::2, ::2][labels[:, ::2, ::2] == 1] = 0
    else:  # half way to the middle of the box
        labels[:, ::2, ::2] = labels[:, ::2, ::2] // 2 + FULL // 4
    _, _, segment = truth_of(scene, *derived(replace(clip_of(scene), **{mixed: labels})))
    assert (segment == 0).sum() > 50 and (segment > 0).sum() > 50


def test_a_plate_that_turns_over_hides_its_other_face():
    """Its two faces are closer to each other than depth can tell: the normals do."""
    frames = len(world().eye)
    plate = replace(
        world().boxes[2],
        half=np.array([1.6, 1.6, 0.01]),
        xyz=np.tile([0.0, 0.0, 2.0], (frames, 1)),
        turn=turning([1, 0, 0], np.linspace(0, 2 * np.pi, frames)),
    )
    scene = replace(world(), boxes=(plate,))
    tracks, visible = derived(clip_of(scene), seeds=range(12))
    _, seen, segment = truth_of(scene, tracks, visible)
    on_it = segment == 1
    assert on_it.sum() > 30 and 0.2 < seen[:, on_it].mean() < 0.8
    assert (visible & ~seen)[:, on_it].mean() < 0.01


def test_points_are_spread_evenly_over_objects_by_their_seed_and_none_is_taken_twice():
    segment = np.repeat([0, 1, 2, 3], [5000, 300, 2000, 40])
    chosen, again = (convert_movi.balanced(segment, 400, np.random.default_rng(0)) for _ in range(2))
    assert len(set(chosen)) == len(chosen) == 400 and np.array_equal(chosen, again)
    assert np.bincount(segment[chosen]).tolist() == [183, 30, 183, 4]
    clip = clip_of(world())
    with pytest.raises(ValueError, match="segments up to 3, but only 2 objects"):
        derived(replace(clip, boxes=clip.boxes[:2], turns=clip.turns[:2]))


@pytest.mark.parametrize(
    ("name", "width", "centre"),
    [("movi_e/256x256", 256, 0.5), ("movi_f/256x256", 256, 0.25), ("movi_f/128x128", 128, 0.375)],
)
def test_a_smaller_set_has_its_labels_beside_the_centre(name, width, centre):
    assert convert_movi.label_centre(name, width) == centre
    with pytest.raises(ValueError, match="expected frames .* px wide, or a whole part"):
        convert_movi.label_centre(name, 300)


# --- the command


class OpError(Exception):
    """As TensorFlow's."""

    message = "truncated record\nat 0"


class NoDataSet(ValueError):
    pass


def tensorflow_datasets(clips):
    """As much of tensorflow_datasets as the tool asks for, around examples in memory."""

    class Builder:
        info = SimpleNamespace(splits={"train": SimpleNamespace(num_examples=len(clips))})

        def as_dataset(self, *, split, shuffle_files, decoders, read_config):
            assert not shuffle_files and "depth" in decoders and read_config["interleave_cycle_length"] == 1
            first, last = split.removeprefix("train[").removesuffix("]").split(":")
            return clips[int(first) : int(last)]

    def builder(name, data_dir):
        if data_dir != "bucket":
            raise NoDataSet(f"{name}: a long list of all data sets in the world")
        return Builder()

    def as_numpy(found):
        for clip in found:
            if clip is None:
                raise OpError
            yield example_of(clip)

    return SimpleNamespace(
        builder=builder,
        as_numpy=as_numpy,
        decode=SimpleNamespace(PartialDecoding=lambda features: features),
        ReadConfig=lambda **settings: settings,
        core=SimpleNamespace(DatasetNotFoundError=NoDataSet),
    )


@pytest.fixture(scope="module")
def clips():
    return [record(usual(frames=6, height=64, width=64, shift=0.2 * i)) for i in range(3)]


@pytest.fixture
def convert(clips, monkeypatch, tmp_path):
    """Run the tool on those clips; gives its exit code."""

    def run(*options, found=clips, source="bucket"):
        fake = None if found is None else tensorflow_datasets(found)  # None: as if it were not installed
        monkeypatch.setitem(sys.modules, "tensorflow_datasets", fake)
        errors = SimpleNamespace(errors=SimpleNamespace(OpError=OpError))
        monkeypatch.setitem(sys.modules, "tensorflow", errors)
        arguments = ["movi/64x64", str(tmp_path / "out"), "--source", source, "--points", "60"]
        return convert_movi.main([*arguments, *options])

    return run


def contents(folder):
    return {path: path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file()}


def test_a_converted_set_is_read_with_its_frames_and_tracks(convert, clips, tmp_path, capsys):
    assert convert() == 0 and "3 clips written" in capsys.readouterr().out
    read = Movi(str(tmp_path / "out"), name="movi_e", split="train")
    assert len({read.scene(index) for index in range(len(read))}) == len(clips)
    for index, clip in enumerate(clips):
        sample = read[index]
        tracks, visible = convert_movi.derive_tracks(clip, 60, np.random.default_rng((0, index)))
        located = ~np.isnan(tracks).any(-1)
        assert np.array_equal(sample.video.permute(0, 2, 3, 1), clip.video)
        assert np.array_equal(sample.tracks[sample.located], tracks[located])
        assert np.array_equal(sample.visible, visible) and np.array_equal(sample.located, located)


def test_what_is_finished_is_not_made_again_and_nothing_else_changes_it(convert, tmp_path, capsys):
    assert convert("--limit", "2") == 0
    first = contents(tmp_path / "out")
    assert convert() == 0 and "2 of 3 clips are there already" in capsys.readouterr().out
    everything = contents(tmp_path / "out")
    assert first.items() <= everything.items() and len(everything) == 3 * 7
    (tmp_path / "out" / "train" / "00001.npz").unlink()  # written last: without labels a clip is unfinished
    assert convert() == 0 and contents(tmp_path / "out") == everything


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"options": ["--split", "dev"]}, "has no split 'dev', only train"),
        ({"source": "elsewhere"}, "elsewhere: has no data set movi/64x64"),
        ({"found": None}, "pip install tensorflow tensorflow_datasets"),
        ({"found": [None]}, "bucket/movi/64x64: cannot be read: truncated record"),
    ],
)
def test_what_is_not_there_is_told_in_one_line(convert, capsys, settings, words):
    assert convert(*settings.pop("options", ()), **settings) == 2
    error = capsys.readouterr().err
    assert words in error and error.count("\n") == 1


def test_work_is_cut_into_runs_of_missing_clips(tmp_path):
    assert convert_movi.gaps(tmp_path / "none", 20) == [(0, 16), (16, 4)]
    for index in (2, 3, 7):
        (tmp_path / f"{index:05d}.npz").touch()
    assert convert_movi.gaps(tmp_path, 10) == [(0, 2), (4, 3), (8, 2)]
