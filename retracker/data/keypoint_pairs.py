"""Training data of FeatureBooster: image pairs, their keypoints, and ground-truth correspondences."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import product
from pathlib import PurePosixPath

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.augment import Transform
from retracker.data.datasets.megadepth import IndexedPairs
from retracker.data.recordings import NoUsablePoints, Pairs, in_frame, read_size
from retracker.data.storage import Storage
from retracker.data.stream import Scenes, Source, draw_usable, reading_sample
from retracker.data.supervision import query_points, warp_by_depth
from retracker.data.warped_images import PictureSet, Warping, sample_warp
from retracker.geometry.camera import invert
from retracker.host import DataFault
from retracker.media.keypoint_files import read_features, unpack_bits
from retracker.types import FeaturePair, LocalFeatures, PairSample, Queries, VideoSample, stack

# Where points of one view (px) are in the other, and whether that is known and they are visible there.
PointWarp = Callable[[Float[Tensor, "N 2"]], tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]]
Extractor = Callable[[UInt8[Tensor, "3 H W"]], LocalFeatures]
KeypointSource = Callable[["PairImage"], LocalFeatures]  # the strongest first; CorruptSample for broken files
CANDIDATES = 64  # points of view 0 among which one that both views show is looked for
HALF = 0.5  # OpenCV calls the centre of the upper-left pixel (0, 0); we call it (0.5, 0.5)
SIFT_SIZE = 2  # OpenCV's size is a diameter, released boosters were trained with COLMAP's scale
ORB_SIZE = 31  # px: a side of ORB's patch in the level of the pyramid where it was found
ORB_SHRINK = 1.2  # from one level of the pyramid to the next, as in ORB-SLAM2
ORB_LEVELS = 8
ORB_CONTRAST = 7  # FAST's threshold, grey levels: the lower of ORB-SLAM2's two; the strongest are kept anyway


@dataclass(frozen=True)
class StoredAt:
    """The file that a view is cropped from; its point xy is at ``scale * xy - corner`` in the crop."""

    storage: Storage
    path: str
    index: int  # of the sample of the data set that shows it
    size: tuple[int, int]  # height and width
    scale: tuple[float, float]  # x, y
    corner: tuple[int, int]


@dataclass(frozen=True)
class PairImage:
    """One image of a pair."""

    pixels: UInt8[Tensor, "3 H W"]
    to_other: PointWarp
    stored: StoredAt | None = None  # None: it is rendered, not cropped from a file


class Views(ABC):
    """An endless supply of image pairs."""

    @abstractmethod
    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        """Two views and the pair's name; all that is random comes from ``rng``.

        Raises NoUsablePoints where others should be drawn, CorruptSample for files that cannot be read.
        """


class FeatureSource(Source):
    """Keypoints of image pairs; at least ``min_known`` of each image are visible in the other."""

    num_frames = None

    def __init__(self, views: Views, extractor: KeypointSource, min_known: int) -> None:
        if min_known < 1:
            raise ValueError(f"min_known must be at least 1, got {min_known}")
        self.views, self.extractor, self.min_known = views, extractor, min_known

    def draw(self, rng: np.random.Generator) -> FeaturePair:
        """One pair. Raises NoUsablePoints where too little of one image is visible in the other."""
        view0, view1, name = self.views.draw(rng)
        features0, features1 = self.extractor(view0), self.extractor(view1)
        (moved0, known0), (moved1, known1) = view0.to_other(features0.xy), view1.to_other(features1.xy)
        if min(int(known0.sum()), int(known1.sum())) < self.min_known:
            raise NoUsablePoints(f"{name}: fewer than {self.min_known} keypoints are seen in the other image")
        return FeaturePair(
            features0=features0,
            features1=features1,
            moved0=torch.where(known0[:, None], moved0, 0.0).float(),
            known0=known0,
            moved1=torch.where(known1[:, None], moved1, 0.0).float(),
            known1=known1,
            name=name,
        )


class FixedPairs(Dataset[FeaturePair]):
    """``length`` pairs to validate on, the n-th a pure function of the seed and n."""

    def __init__(self, source: FeatureSource, length: int, seed: int) -> None:
        if length < 1:
            raise ValueError(f"length must be at least 1, got {length}")
        self.source, self.length, self.seed = source, length, seed

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> FeaturePair:
        return draw_usable(f"pair {index}", self.source.draw, np.random.default_rng((self.seed, index)))


def collate_pairs(pairs: Sequence[FeaturePair]) -> FeaturePair:
    """Stack pairs; images with fewer keypoints than others of their side are padded: ``present`` is false."""
    longest = pairs[0].map(lambda *tensors: max(tensors, key=len), *pairs[1:])

    def pad(values: Tensor, like: Tensor) -> Tensor:
        return F.pad(values, (0, 0) * (values.ndim - 1) + (0, len(like) - len(values)))

    return stack([pair.map(pad, longest) for pair in pairs])


class WarpedViews(Views):
    """Two random warps of an image, ``size`` px a side; another image fills the borders with distractors."""

    def __init__(self, pictures: PictureSet, size: int, warping: Warping, looks: Transform) -> None:
        if size < 1:
            raise ValueError(f"size: expected at least 1 px, got {size}")
        self.pictures, self.size, self.warping, self.looks = pictures, size, warping, looks

    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        index, other = (int(number) for number in rng.integers(len(self.pictures), size=2))
        warped = sample_warp(np.maximum(self._read(index), 1), 2, self.warping, rng)  # 0 marks the outside
        video = warped.render(self.size)
        outside = (video == 0).all(1, keepdim=True)  # T 1 H W
        if other != index and outside.any():
            background = sample_warp(self._read(other), 2, self.warping, rng)
            video = torch.where(outside, background.render(self.size), video)
        never, name = torch.zeros(2, 0, dtype=torch.bool), f"warped/{self.pictures.name(index)}"
        clip = VideoSample(  # transforms take a clip; this one has no points
            video=video,
            queries=Queries(xy=torch.zeros(0, 2), frame=torch.zeros(0, dtype=torch.long)),
            tracks=torch.zeros(2, 0, 2),
            visible=never,
            labelled=never,
            located=never,
            name=name,
        )
        video = self.looks(clip, rng).video

        def to_other(side: int, xy: Tensor) -> tuple[Tensor, Tensor]:
            source, in_picture = warped.to_picture(torch.tensor([side]), xy[None].double() / self.size)
            moved, found = warped.to_frames(torch.tensor([1 - side]), source)
            return moved[0] * self.size, (in_picture & found & ((moved >= 0) & (moved < 1)).all(-1))[0]

        return PairImage(video[0], partial(to_other, 0)), PairImage(video[1], partial(to_other, 1)), name

    def _read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        with reading_sample(index):
            return self.pictures.read(index)


class PosedViews(Views):
    """Crops of posed pairs, at most ``crop`` px a side, around a point that both views show.

    ``tolerance``: by which share two depths of one surface may differ. D2-Net and FeatureBooster compare
    with 0.05 units of the scene instead, which has no scale of its own.
    """

    def __init__(self, pairs: Pairs, crop: int, tolerance: float | int, scene_balance: float | int) -> None:
        if crop < 1 or tolerance <= 0:
            raise ValueError(f"expected crop >= 1 px and tolerance > 0, got {crop} and {tolerance}")
        self.pairs, self.crop, self.tolerance = pairs, crop, float(tolerance)
        self.scenes = Scenes(map(pairs.scene, range(len(pairs))), scene_balance)

    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        index = self.scenes.draw(rng)
        with reading_sample(index):
            pair = self.pairs[index]
        xy = query_points(pair, CANDIDATES, rng)
        found = warp_by_depth(pair, xy, self.tolerance)
        common = found.visible.nonzero()[:, 0]
        if not len(common):
            raise NoUsablePoints(f"{pair.name}: no point of {CANDIDATES} is seen in both views")
        centres = (xy[common[0]], pair.size0), (found.xy[common[0]], pair.size1)
        corners = [crop_around(centre, size, self.crop) for centre, size in centres]
        return (
            self._view(index, 0, pair, corners),
            self._view(index, 1, swapped(pair), corners),
            str(pair.name),
        )

    def _view(self, index: int, side: int, pair: PairSample, corners: Sequence[tuple[int, int]]) -> PairImage:
        """The crop of one side, which is view 0 of ``pair``."""

        def to_other(xy: Tensor) -> tuple[Tensor, Tensor]:
            found = warp_by_depth(pair, xy + xy.new_tensor(corners[side]), self.tolerance)
            moved = found.xy - found.xy.new_tensor(corners[1 - side])
            return moved, found.visible & ((moved >= 0) & (moved < self.crop)).all(-1)

        (height, width), (x, y) = pair.size0.tolist(), corners[side]
        pixels = pair.image0[:, y : min(y + self.crop, height), x : min(x + self.crop, width)].contiguous()
        if not isinstance(self.pairs, IndexedPairs):
            return PairImage(pixels, to_other)
        storage, (path, _) = self.pairs.storage, self.pairs.paths(self.pairs.pairs[index, side])
        with reading_sample(index):
            size = read_size(storage, path)
        scale = (width / size[1], height / size[0])
        return PairImage(pixels, to_other, StoredAt(storage, path, index, size, scale, corners[side]))


def crop_around(xy: Float[Tensor, "2"], size: Tensor, crop: int) -> tuple[int, int]:
    """The upper left corner (x, y) of a square crop about a point, moved so that it lies in the image."""
    height, width = size.tolist()
    x, y = (int(value) - crop // 2 for value in xy)
    return max(0, min(x, width - crop)), max(0, min(y, height - crop))


def swapped(pair: PairSample) -> PairSample:
    """The same pair, the other way round."""
    names = product(("image", "size", "depth", "intrinsics"), (0, 1))
    sides = {f"{name}{side}": getattr(pair, f"{name}{1 - side}") for name, side in names}
    return replace(pair, pose_0to1=invert(pair.pose_0to1), **sides)


class OnTheFly:
    """Run ``detector`` on each view."""

    def __init__(self, detector: Extractor) -> None:
        self.detector = detector

    def __call__(self, view: PairImage) -> LocalFeatures:
        return self.detector(view.pixels)


class FeatureFiles:
    """The features of image ``x.jpg`` from ``x<suffix>`` beside it, in pixels of the image as it is stored.

    A crop gets the first ``max_keypoints`` that lie inside it. ``pixel_centre``: what the
    detector calls the centre of the upper-left pixel, 0 (SuperPoint, ALIKE) or 0.5.
    """

    def __init__(self, suffix: str, max_keypoints: int, pixel_centre: float | int) -> None:
        if not suffix.endswith(".npz") or max_keypoints < 1:
            raise ValueError(
                f"extractor: expected a suffix that ends in .npz and max_keypoints of at least 1, "
                f"got {suffix!r} and {max_keypoints}"
            )
        self.suffix, self.max_keypoints, self.pixel_centre = suffix, max_keypoints, pixel_centre

    def __call__(self, view: PairImage) -> LocalFeatures:
        """Raises DataFault for a rendered view, CorruptSample for a file that is missing or broken."""
        if (stored := view.stored) is None:
            raise DataFault(
                "extractor: features are read from files, but these pictures are made: take views of files, "
                "as in data=booster_megadepth"
            )
        path = str(PurePosixPath(stored.path).with_suffix("")) + self.suffix
        read = partial(read_features, size=stored.size, pixel_centre=self.pixel_centre)
        with reading_sample(stored.index):
            features = stored.storage.load(path, read)
        xy = features.xy * features.xy.new_tensor(stored.scale) - features.xy.new_tensor(stored.corner)
        chosen = in_frame(xy, view.pixels[None]).nonzero()[: self.max_keypoints, 0]
        geometry = features.geometry[chosen]
        if geometry.shape[-1] == 2:  # size and angle: a size shrinks with its image
            geometry = geometry * geometry.new_tensor([sum(stored.scale) / 2, 1.0])
        return LocalFeatures(
            xy=xy[chosen],
            geometry=geometry,
            descriptors=features.descriptors[chosen],
            present=features.present[chosen],
            size=features.size.new_tensor(view.pixels.shape[-2:]),
        )


class _OpenCVDetector:
    """The strongest ``max_keypoints`` keypoints of an RGB image; none where it has no texture."""

    def __init__(self, max_keypoints: int) -> None:
        if max_keypoints < 1:
            raise ValueError(f"max_keypoints must be at least 1, got {max_keypoints}")
        self.max_keypoints = max_keypoints

    def _detect(
        self, detector: cv2.Feature2D, image: UInt8[Tensor, "3 H W"]
    ) -> tuple[Float[Tensor, "K 5"], Tensor]:
        """(x, y, size, angle in degrees, octave) as OpenCV has them, the strongest first; descriptors."""
        grey = cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)
        keypoints, descriptors = detector.detectAndCompute(grey, None)
        if not keypoints:
            return torch.zeros(0, 5), torch.zeros(0, detector.descriptorSize())
        strength = np.array([keypoint.response for keypoint in keypoints])
        order = np.argsort(-strength, kind="stable")[: self.max_keypoints]  # OpenCV keeps more where some tie
        found = [(*k.pt, k.size, k.angle, k.octave) for k in (keypoints[index] for index in order)]
        return torch.tensor(found, dtype=torch.float32), torch.from_numpy(descriptors[order])


class Sift(_OpenCVDetector):
    """OpenCV's SIFT: descriptors of unit length (not RootSIFT), geometry (scale, angle in rad)."""

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        # Without the precise upscaling, OpenCV's keypoints lie a quarter of a pixel too far right and down.
        detector = cv2.SIFT.create(nfeatures=self.max_keypoints, enable_precise_upscale=True)
        found, descriptors = self._detect(detector, image)
        return LocalFeatures(
            xy=found[:, :2] + HALF,
            geometry=torch.stack([found[:, 2] / SIFT_SIZE, found[:, 3].deg2rad()], dim=-1),
            descriptors=F.normalize(descriptors, dim=-1),
            present=torch.ones(len(found), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )


class Orb(_OpenCVDetector):
    """OpenCV's ORB: descriptors of -1 and +1, geometry (size in patches, angle in rad)."""

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        detector = cv2.ORB.create(self.max_keypoints, ORB_SHRINK, ORB_LEVELS, fastThreshold=ORB_CONTRAST)
        found, descriptors = torch.zeros(0, 5), torch.zeros(0, detector.descriptorSize())
        if min(image.shape[-2:]) > 2 * ORB_SIZE:  # OpenCV cannot make the pyramid of a few pixels
            found, descriptors = self._detect(detector, image)
        # OpenCV errs by up to a pixel and more on the smaller levels: it multiplies the index of a pixel
        # there by the nominal scale, but a level has whole pixels.
        scale = ORB_SHRINK ** found[:, 4:].double()  # K 1
        full = torch.tensor([image.shape[-1], image.shape[-2]], dtype=torch.float64)
        index = (found[:, :2] / scale).round()
        return LocalFeatures(
            xy=((index + HALF) * full / (full / scale).round()).float(),
            geometry=torch.stack([found[:, 2] / ORB_SIZE, found[:, 3].deg2rad()], dim=-1),
            descriptors=unpack_bits(descriptors.byte()),
            present=torch.ones(len(found), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )
