"""What every reader of videos with tracks, and of posed pairs, must do, on a small tree in its own layout."""

import importlib
import pickle
import pkgutil

import layouts
import pair_layouts
import pytest
import torch
from compare import assert_consistent, same
from layouts.truth import rendered
from pair_layouts import still

from retracker.data.recordings import Pairs, Recordings


def found(package, kind):
    """Every layout of a package, by its module."""
    names = [name for _, name, _ in pkgutil.iter_modules(package.__path__)]
    modules = {name: vars(importlib.import_module(f"{package.__name__}.{name}")) for name in names}
    return [(name, layout) for name in names for layout in modules[name].values() if isinstance(layout, kind)]


LAYOUTS = found(layouts, layouts.Layout)
PAIR_LAYOUTS = found(pair_layouts, pair_layouts.PairLayout)
FRAMES = [4, 2, 2]
SIZE = 96  # the long side of the truths


@pytest.fixture(scope="module")
def truths(layout):
    return [rendered(11), rendered(12)] if isinstance(layout, layouts.Layout) else [still(13), still(17)]


@pytest.fixture(scope="module")
def tree(layout, truths, tmp_path_factory):
    root = tmp_path_factory.mktemp("data") / "root"
    layout.write(root, truths)
    return root


def layouts_of(*known):
    ids = [f"{layout.config}-{name}" for name, layout in known]
    return pytest.mark.parametrize("layout", [layout for _, layout in known], ids=ids, scope="module")


@layouts_of(*LAYOUTS)
def test_recordings_are_the_truth_with_consistent_labels_and_so_is_any_window(layout, tree, truths):
    clips = layout.open(tree)
    assert isinstance(clips, Recordings) and len(clips) == len(truths)
    samples = list(clips)
    assert samples[0].name != samples[1].name
    for index, (sample, truth) in enumerate(zip(samples, truths, strict=True)):
        assert clips.num_frames(index) == len(sample.video) == len(truth.video)
        assert sample.name.startswith(f"{layout.config}/")
        difference = (sample.video.float() - truth.video.float()).abs()
        assert difference.max() == 0 if layout.lossless else difference.mean() < 4
        truth = layout.truth_of(truth, sample)
        known = truth.visible.any(0)
        tracks, visible = truth.tracks[:, known], truth.visible[:, known]
        assert sample.tracks.shape == tracks.shape
        assert (sample.tracks - tracks).norm(dim=-1)[sample.located].max() <= layout.tolerance
        # Rounding may carry a point over the frame's border, where its visibility ends.
        size = tracks.new_tensor([truth.video.shape[-1], truth.video.shape[-2]])
        inner = ((tracks > 0.05) & (tracks < size - 0.05)).all(-1) | ~visible
        assert torch.equal(sample.visible & inner, visible & inner)
        assert sample.visible.any(0).all() and sample.visible.float().mean() > 0.4
        assert (sample.labelled & ~sample.visible).any() or visible.all()
        assert_consistent(sample)
    part, seen = clips.read(1, FRAMES), sample.visible[FRAMES].any(0)
    for name in ("tracks", "visible"):
        assert torch.equal(getattr(part, name), getattr(sample, name)[FRAMES][:, seen])
    assert torch.equal(part.video, sample.video[FRAMES])


@layouts_of(*PAIR_LAYOUTS)
def test_pairs_are_the_truth(layout, tree, truths):
    pairs = layout.open(tree, SIZE)
    assert isinstance(pairs, Pairs) and len(pairs) == len(truths)
    assert tuple(pairs.scene(index) for index in range(2)) == layout.scenes
    depth_error = 5.1e-4 if layout.millimetres else 1e-6
    for index, truth in enumerate(truths):
        pair, (first, second) = pairs[index], pair_layouts.FRAMES
        height, width = truth.video.shape[-2:]
        assert pair.name.startswith(f"{layout.config}/")
        assert pair.size0.tolist() == pair.size1.tolist() == [height, width]
        assert pair.image0.shape == (3, SIZE, SIZE) and pair.depth1.shape == (SIZE, SIZE)
        for image, depth, t in ((pair.image0, pair.depth0, first), (pair.image1, pair.depth1, second)):
            assert (image[:, :height, :width].float() - truth.video[t].float()).abs().mean() < 2  # jpg
            assert depth[:height, :width].all() and not depth[height:].any() and not image[:, height:].any()
            assert (depth[:height, :width] - truth.depth[t]).abs().max() <= depth_error
        pose = truth.poses[second] @ torch.linalg.inv(truth.poses[first])
        torch.testing.assert_close(pair.pose_0to1, pose, atol=1e-5, rtol=0)
        for camera, t in ((pair.intrinsics0, first), (pair.intrinsics1, second)):
            torch.testing.assert_close(camera, truth.intrinsics[t], atol=1e-9, rtol=0)


@layouts_of(*PAIR_LAYOUTS)
def test_views_are_resized_and_a_negative_shows_two_scenes(layout, tree, truths):
    pairs = layout.open(tree, 48)
    pair, negative = pairs[0], pairs.negative(0, 1)
    assert pair.size0.tolist() == [32, 48] and pair.image0.shape == (3, 48, 48)
    half = torch.diag(torch.tensor([0.5, 0.5, 1.0], dtype=torch.float64))
    torch.testing.assert_close(pair.intrinsics0, half @ truths[0].intrinsics[pair_layouts.FRAMES[0]])
    assert torch.equal(negative.image0, pair.image0) and torch.equal(negative.image1, pairs[1].image1)
    assert torch.equal(negative.depth0, pair.depth0) and not negative.depth1.any()
    with pytest.raises(ValueError, match="both show"):
        pairs.negative(1, 1)


def assert_named(read, name, kinds=(OSError, ValueError)):
    with pytest.raises(kinds, match=name) as caught:
        read()
    assert "\n" not in str(caught.value)


def damaged(path):
    """Cut a file, garble it and empty it; restore it afterwards."""
    content = path.read_bytes()
    for damage in (content[: len(content) // 2], content[:12], b"nonsense" * 20, b""):
        yield path.write_bytes(damage)
    path.write_bytes(content)


@layouts_of(*LAYOUTS, *PAIR_LAYOUTS)
def test_a_wrong_root_or_a_broken_file_is_named_and_the_others_are_read(layout, tree, tmp_path, capfd):
    dataset, of_pairs = layout.open(tree), isinstance(layout, pair_layouts.PairLayout)
    whole, file = dataset[1], tree / layout.a_file if of_pairs else layout.a_file(tree)
    assert same(pickle.loads(pickle.dumps(dataset))[1], whole)  # as in a worker
    assert_named(lambda: dataset[len(dataset)], "of a dataset of 2", IndexError)
    for _ in damaged(file):
        assert_named(lambda: dataset[0], f"{file.name}|{file.parent.name}")
    file.rename(tmp_path / "away")
    assert_named(lambda: dataset[0], f"{file.name}|{file.parent.name}")
    assert same(dataset[1], whole) and capfd.readouterr() == ("", "")  # libpng would write to stderr
    (tmp_path / "away").rename(file)
    assert_named(lambda: layout.open(tmp_path / "nowhere"), "nowhere")
    assert_named(lambda: layout.open(tmp_path), tmp_path.name)  # empty
    for _ in damaged(tree / layout.an_index) if of_pairs else ():
        assert_named(lambda: layout.open(tree), layout.an_index, ValueError)
