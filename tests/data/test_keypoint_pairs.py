"""Pairs of images by their keypoints: what is found, where each goes, and that seed and n decide all."""

from dataclasses import replace
from types import SimpleNamespace

import cv2
import numpy as np
import pair_layouts.megadepth_d2net
import pytest
import skimage.data
import torch
from compare import same
from pair_layouts import still
from PIL import Image
from walls import Walls

from retracker.data import keypoint_pairs as features
from retracker.data.augment import Augment
from retracker.data.datamodule import FeatureDataModule
from retracker.data.datasets.synthetic import SyntheticPosed
from retracker.data.keypoint_pairs import (
    FeatureFiles,
    FeatureSource,
    OnTheFly,
    Orb,
    PosedViews,
    Sift,
    WarpedViews,
)
from retracker.data.recordings import NoUsablePoints
from retracker.data.stream import CorruptSample
from retracker.data.warped_images import PictureSet, Warping
from retracker.geometry.coords import sample_image
from retracker.host import DataFault
from retracker.media.image import as_video

WARPING = Warping(zoom=1.5, turn=30, scale=0.3, stretch=0.2, shift=0.1, tilt=0.15, bend=0.02)
PHOTOGRAPH = as_video([skimage.data.astronaut()[:300, :353]])[0]  # of sides that no pyramid divides


def rng(*seeds):
    return np.random.default_rng(seeds)


class Noise(PictureSet):
    """Pictures of smoothed noise: places can be told by their colours. ``broken`` ones cannot be read."""

    def __init__(self, number, broken):
        self.names, self.broken = [f"noise {index}" for index in range(number)], broken

    def read(self, index):
        if index in self.broken:
            raise ValueError("some/file.jpg: cannot be read as an image")
        return cv2.resize(rng(index).integers(0, 256, (24, 32, 3), np.uint8), (256, 192))


def warped(number=2, broken=(), size=128, **changes):
    return WarpedViews(Noise(number, broken), size, replace(WARPING, **changes), Augment([]))


def grid(side, step):
    steps = torch.arange(step / 2, side, step)
    return torch.cartesian_prod(steps, steps)


def colours(view, xy):
    return sample_image(view.pixels[None].float(), xy[None].float())[0]


def test_a_point_of_a_warped_view_has_its_colour_in_the_other_and_leads_back():
    (view0, view1, _), xy = warped().draw(rng(0)), grid(128, 8)
    there, known = view0.to_other(xy)
    assert known.sum() > 50 and ((there[known] >= 0) & (there[known] < 128)).all()
    assert (colours(view0, xy) - colours(view1, there)).abs().mean(-1)[known].median() < 4  # grey levels
    assert (colours(view0, xy) - colours(view1, xy)).abs().mean() > 20
    again, seen = view1.to_other(there[known].float())
    assert seen.all() and (again - xy[known]).abs().max() < 1e-3


def test_beyond_a_picture_another_one_is_seen_and_has_no_match():
    black = []
    for number in (1, 2):
        views = [warped(number, zoom=1, shift=0.5, turn=180).draw(rng(0, n))[0] for n in range(8)]
        black.append(sum(int((view.pixels.amax(0) == 0).sum()) for view in views))
        assert not all(view.to_other(grid(128, 8))[1].all() for view in views)
    assert black[1] < 0.7 * black[0]  # half of the time it is the same picture that is drawn


def test_crops_of_posed_pairs_show_a_common_point_and_agree_with_the_whole_views():
    posed, corners, xy = SyntheticPosed(length=3, difficulty="easy", size=96, seed=3), [], grid(64, 5)
    whole, crops = (PosedViews(posed, crop, 0.05, 0.0).draw(rng(4))[:2] for crop in (512, 64))  # of one pair
    for full, part in zip(whole, crops, strict=True):
        windows = full.pixels.unfold(1, 64, 1).unfold(2, 64, 1)  # 3 33 33 64 64
        corners += (windows == part.pixels[:, None, None]).all(-1).all(-1).all(0).nonzero().flip(-1)
    (there, known), (expected, seen) = crops[0].to_other(xy), whole[0].to_other(xy + corners[0])
    inside = ((expected - corners[1] >= 0) & (expected - corners[1] < 64)).all(-1)
    assert len(corners) == 2 and known.sum() > 20 and torch.equal(known, seen & inside)
    assert (seen & ~inside).any()  # what only the rest of the view shows has no match in its crop
    torch.testing.assert_close(there[known], (expected - corners[1])[known])
    again, back = crops[1].to_other(there[known].clamp(0, 63.9).float())
    assert back.sum() > 10 and (again - xy[known])[back].norm(dim=-1).median() < 0.05


def test_features_of_files_lie_where_the_pixels_of_a_crop_are(tmp_path):
    """A keypoint at every fourth pixel of the stored image, its descriptor the colour that is there."""
    layout = pair_layouts.megadepth_d2net.LAYOUT
    layout.write(tmp_path, [still(seed) for seed in (11, 12)])
    views = PosedViews(layout.open(tmp_path, 64), crop=32, tolerance=0.05, scene_balance=0.0)
    with pytest.raises(CorruptSample, match=r"^\[\d\]: .*\.dots\.npz"):  # the stream counts and skips those
        FeatureSource(views, FeatureFiles(".dots.npz", 10, 0), 1).draw(rng(1))
    for image in tmp_path.rglob("images/*.jpg"):
        pixels = np.asarray(Image.open(image).convert("RGB")).astype(np.float32)
        index = np.stack(np.mgrid[1 : pixels.shape[0] : 4, 1 : pixels.shape[1] : 4], -1).reshape(-1, 2)
        arrays = {"keypoints": index[:, ::-1].astype(np.float32), "scores": np.linspace(1, 0, len(index))}
        np.savez(image.with_suffix(".dots.npz"), **arrays, descriptors=pixels[*index.T] + 1)
    view = views.draw(rng(1))[0]
    found = FeatureFiles(".dots.npz", 1000, 0)(view)
    assert found.size.tolist() == [32, 32] and 20 < len(found.xy) < 1000
    assert ((found.xy >= 0) & (found.xy < 32)).all()
    assert torch.cosine_similarity(colours(view, found.xy) + 1, found.descriptors).median() > 0.99
    assert FeatureFiles(".dots.npz", 7, 0)(view).xy.shape == (7, 2)
    with pytest.raises(DataFault, match="these images are made"):
        FeatureFiles(".dots.npz", 10, 0)(warped().draw(rng(0))[0])


def test_a_pair_of_features_says_where_its_keypoints_go_and_a_batch_is_padded():
    views = warped(shift=0.4)
    small, large = pairs = [FeatureSource(views, OnTheFly(Sift(n)), 4).draw(rng(2)) for n in (20, 40)]
    there, known = views.draw(rng(2))[0].to_other(large.features0.xy)
    assert (large.known0 == known).all() and known.any() and not known.all()
    torch.testing.assert_close(large.moved0, torch.where(known[:, None], there, 0.0).float())
    # Much of what one image has and the other shows is found there, too.
    assert (torch.cdist(large.moved0[known], large.features1.xy).amin(-1) < 3).float().mean() > 0.3
    batch = features.collate_pairs(pairs)
    assert batch.moved0.shape == (2, 40, 2) and batch.features1.descriptors.shape == (2, 40, 128)
    assert batch.features0.present.sum(-1).tolist() == [20, 40] and not batch.known0[0, 20:].any()
    assert torch.equal(batch.features0.xy[0, :20], small.features0.xy) and batch.name[0] == small.name
    with pytest.raises(NoUsablePoints, match="fewer than 1000"):
        FeatureSource(views, OnTheFly(Sift(40)), 1000).draw(rng(0))


def data_module(views, num_workers=0):
    val = {"val": views, "val_pairs": 3, "val_seed": 9}
    loading = {"batch_size": 2, "num_workers": num_workers, "seed": 7}
    data = FeatureDataModule({"noise": views}, {}, extractor=OnTheFly(Orb(30)), min_known=1, **val, **loading)
    data.trainer = SimpleNamespace(world_size=2, global_rank=1, global_step=3, accumulate_grad_batches=1)
    return data


def test_a_rank_reads_on_from_where_the_run_stands_and_validates_on_fixed_pairs():
    batch = next(iter(data_module(warped(), num_workers=1).train_dataloader()))
    # Three steps of two ranks with two pairs each lie behind; this is the second rank.
    stream = data_module(warped()).stream
    assert same(batch, features.collate_pairs([stream[13], stream[15]]))
    batches = list(data_module(warped()).val_dataloader())  # pairs 1 and, to fill up, 0 again
    fixed = features.FixedPairs(FeatureSource(warped(), OnTheFly(Orb(30)), 1), 3, 9)
    assert len(batches) == 2 and same(batches[0], features.collate_pairs([fixed[1]]))
    assert not batches[1].known0.any() and (batches[1].features0.xy[0] == fixed[0].features0.xy).all()


@pytest.mark.filterwarnings("ignore:skipped")
def test_broken_pictures_are_replaced_and_many_stop():
    data = data_module(warped(3, broken=[0], size=96))
    with pytest.raises(DataFault, match="some/file.jpg"):
        [data.stream[n] for n in range(400)]
    assert sum(data.stream.faults.drawn) > sum(data.stream.faults.corrupt) + 3
    data.val.samples.length = 30
    with pytest.raises(DataFault, match="data.val: .*some/file.jpg"):
        [data.val[n] for n in range(30)]
    apart = PosedViews(Walls("a", depth1=20.0), crop=8, tolerance=0.05, scene_balance=0.0)  # no common point
    with pytest.raises(DataFault, match="noise: nothing to learn from in 100 draws"):
        data_module(apart).stream[0]


def nearest(features0, features1):
    """For each keypoint the one of the other image that looks most alike."""
    return (features0.descriptors @ features1.descriptors.T).argmax(1)


@pytest.mark.parametrize("kind", [Sift, Orb])
def test_keypoints_turn_with_their_picture(kind):
    # Indices of pixels would be off by one when turned by half, and ORB's of smaller levels by more.
    extractor = kind(400)
    found, turned = extractor(PHOTOGRAPH), extractor(PHOTOGRAPH.flip((1, 2)))
    error = torch.tensor([353.0, 300.0]) - turned.xy[nearest(found, turned)] - found.xy
    alike = error.norm(dim=1) < 2
    assert alike.float().mean() > 0.7
    for low, high in ((0, 1.5), (1.5, 2.2), (2.2, 9)):
        level = alike & (found.geometry[:, 0] > low) & (found.geometry[:, 0] <= high)
        assert level.sum() > 10 and error[level].mean(0).abs().max() < 0.05
    turned = extractor(PHOTOGRAPH.rot90(-1, (1, 2)).contiguous())  # clockwise
    match = nearest(found, turned)
    change = (turned.geometry[match, 1] - found.geometry[:, 1]) % (2 * torch.pi)
    assert change.median() == pytest.approx(torch.pi / 2, abs=0.05)  # y is down: clockwise is positive
    assert (turned.geometry[match, 0] / found.geometry[:, 0]).median() == pytest.approx(1, abs=0.05)


def test_geometry_and_descriptors_follow_the_boosters_conventions():
    grey = cv2.cvtColor(PHOTOGRAPH.permute(1, 2, 0).numpy(), cv2.COLOR_RGB2GRAY)
    keypoints, descriptors = cv2.SIFT_create(enable_precise_upscale=True).detectAndCompute(grey, None)
    best = int(np.argmax([keypoint.response for keypoint in keypoints]))
    found = Sift(5000)(PHOTOGRAPH)
    expected = [keypoints[best].size / 2, np.deg2rad(keypoints[best].angle)]
    torch.testing.assert_close(found.geometry[0], torch.tensor(expected).float())
    torch.testing.assert_close(found.xy[0], torch.tensor(keypoints[best].pt) + 0.5)
    unit = torch.from_numpy(descriptors[best] / np.linalg.norm(descriptors[best]))
    torch.testing.assert_close(found.descriptors[0], unit)
    torch.testing.assert_close(Sift(20)(PHOTOGRAPH).xy, found.xy[:20])  # the strongest come first
    orb = Orb(300)(PHOTOGRAPH)
    levels = orb.geometry[:, 0].log() / np.log(1.2)  # the size is in patches of 31 px
    torch.testing.assert_close(levels, levels.round(), atol=1e-3, rtol=0)
    assert set(orb.descriptors.unique().tolist()) == {-1.0, 1.0}
    assert orb.geometry[:, 1].min() >= 0 and 3.2 < orb.geometry[:, 1].max() < 2 * torch.pi


@pytest.mark.parametrize(("extractor", "width"), [(Sift(9), 128), (Orb(9), 256)], ids=["sift", "orb"])
@pytest.mark.parametrize("size", [(120, 160), (1, 1), (40, 5)])
def test_where_nothing_is_to_be_seen_there_are_no_keypoints(extractor, width, size):
    found = extractor(torch.full((3, *size), 77, dtype=torch.uint8))
    assert found.xy.shape == found.geometry.shape == (0, 2) and found.size.tolist() == list(size)
    assert found.descriptors.shape == (0, width) and found.present.shape == (0,)
