"""Training data for FeatureBooster: image pairs, their keypoints, and ground-truth correspondences."""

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

# Maps points of one view to the other, and says which of them are visible there at a known position.
PointWarp = Callable[[Float[Tensor, "N 2"]], tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]]
Extractor = Callable[[UInt8[Tensor, "3 H W"]], LocalFeatures]
# Returns the keypoints of a view, the strongest first. Raises CorruptSample for a damaged file.
type KeypointSource = Callable[[PairImage], LocalFeatures]

CANDIDATES = 64  # points that are tried to find a centre for the crops that is visible in both views

# OpenCV's detectors.
HALF = 0.5  # OpenCV puts the centre of the upper-left pixel at (0, 0); we put it at (0.5, 0.5)
SIFT_SIZE = 2  # OpenCV reports a diameter, while the released boosters were trained with COLMAP's scale
ORB_SIZE = 31  # side of ORB's patch, in pixels of the pyramid level in which it was detected
ORB_SHRINK = 1.2  # scale between pyramid levels, as in ORB-SLAM2
ORB_LEVELS = 8
ORB_CONTRAST = 7  # FAST threshold in grey levels: the lower of ORB-SLAM2's two, as we keep only the strongest


@dataclass(frozen=True)
class StoredAt:
    """The file that a view is cropped from. Its point xy lies at ``scale * xy - corner`` in the crop."""

    storage: Storage
    path: str
    index: int  # of the pair in its dataset
    size: tuple[int, int]  # height and width of the stored image
    scale: tuple[float, float]  # x, y
    corner: tuple[int, int]  # x, y


@dataclass(frozen=True)
class PairImage:
    """One image of a pair."""

    pixels: UInt8[Tensor, "3 H W"]
    to_other: PointWarp
    stored: StoredAt | None = None  # None if the image is rendered rather than cropped from a file


class Views(ABC):
    """An endless supply of image pairs."""

    @abstractmethod
    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        """Draw two views and the name of the pair, using only ``rng`` for randomness.

        Raises NoUsablePoints if another pair should be drawn, and CorruptSample if a file cannot be read.
        """


class FeatureSource(Source):
    """Draws the keypoints of image pairs in which at least ``min_known`` are visible in the other image."""

    num_frames = None

    def __init__(self, views: Views, extractor: KeypointSource, min_known: int) -> None:
        if min_known < 1:
            raise ValueError(f"min_known must be at least 1, got {min_known}")
        self.views = views
        self.extractor = extractor
        self.min_known = min_known

    def draw(self, rng: np.random.Generator) -> FeaturePair:
        """Draw one pair. Raises NoUsablePoints if too few keypoints of one image are visible in the other."""
        view0, view1, name = self.views.draw(rng)
        features0 = self.extractor(view0)
        features1 = self.extractor(view1)
        moved0, known0 = view0.to_other(features0.xy)
        moved1, known1 = view1.to_other(features1.xy)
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
    """A validation set of ``length`` pairs, each of which depends only on the seed and its index."""

    def __init__(self, source: FeatureSource, length: int, seed: int) -> None:
        if length < 1:
            raise ValueError(f"length must be at least 1, got {length}")
        self.source = source
        self.length = length
        self.seed = seed

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> FeaturePair:
        return draw_usable(f"pair {index}", self.source.draw, np.random.default_rng((self.seed, index)))


def collate_pairs(pairs: Sequence[FeaturePair]) -> FeaturePair:
    """Stack pairs into a batch, padding each side to its most keypoints; ``present`` is False in padding."""
    longest = pairs[0].map(lambda *tensors: max(tensors, key=len), *pairs[1:])

    def pad(values: Tensor, like: Tensor) -> Tensor:
        return F.pad(values, (0, 0) * (values.ndim - 1) + (0, len(like) - len(values)))

    return stack([pair.map(pad, longest) for pair in pairs])


class WarpedViews(Views):
    """Two random warps of one image, ``size`` pixels per side. Another image fills the empty borders."""

    def __init__(self, pictures: PictureSet, size: int, warping: Warping, looks: Transform) -> None:
        if size < 1:
            raise ValueError(f"size: expected at least 1 px, got {size}")
        self.pictures = pictures
        self.size = size
        self.warping = warping
        self.looks = looks

    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        index, background_index = (int(number) for number in rng.integers(len(self.pictures), size=2))
        image = np.maximum(self._read(index), 1)  # so that 0 marks what lies outside it
        warped = sample_warp(image, 2, self.warping, rng)
        video = warped.render(self.size)
        outside = (video == 0).all(1, keepdim=True)  # T 1 H W
        if background_index != index and outside.any():
            background = sample_warp(self._read(background_index), 2, self.warping, rng)
            video = torch.where(outside, background.render(self.size), video)

        # Transforms take a clip, so wrap the images in one without points.
        name = f"warped/{self.pictures.name(index)}"
        no_points = torch.zeros(2, 0, dtype=torch.bool)
        clip = VideoSample(
            video=video,
            queries=Queries(xy=torch.zeros(0, 2), frame=torch.zeros(0, dtype=torch.long)),
            tracks=torch.zeros(2, 0, 2),
            visible=no_points,
            labelled=no_points,
            located=no_points,
            name=name,
        )
        video = self.looks(clip, rng).video

        def to_other(side: int, xy: Tensor) -> tuple[Tensor, Tensor]:
            source, in_picture = warped.to_picture(torch.tensor([side]), xy[None].double() / self.size)
            moved, located = warped.to_frames(torch.tensor([1 - side]), source)
            visible = in_picture & located & ((moved >= 0) & (moved < 1)).all(-1)
            return moved[0] * self.size, visible[0]

        return PairImage(video[0], partial(to_other, 0)), PairImage(video[1], partial(to_other, 1)), name

    def _read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        with reading_sample(index):
            return self.pictures.read(index)


class PosedViews(Views):
    """Crops of posed image pairs, at most ``crop`` pixels per side, around a point that both views show.

    ``tolerance`` is the relative difference up to which two depths count as the same surface. D2-Net and
    FeatureBooster use an absolute 0.05 units instead, but a reconstructed scene has an arbitrary scale.
    """

    def __init__(self, pairs: Pairs, crop: int, tolerance: float | int, scene_balance: float | int) -> None:
        if crop < 1 or tolerance <= 0:
            raise ValueError(f"expected crop >= 1 px and tolerance > 0, got {crop} and {tolerance}")
        self.pairs = pairs
        self.crop = crop
        self.tolerance = float(tolerance)
        self.scenes = Scenes(map(pairs.scene, range(len(pairs))), scene_balance)

    def draw(self, rng: np.random.Generator) -> tuple[PairImage, PairImage, str]:
        index = self.scenes.draw(rng)
        with reading_sample(index):
            pair = self.pairs[index]
        candidates = query_points(pair, CANDIDATES, rng)
        warped = warp_by_depth(pair, candidates, self.tolerance)
        covisible = warped.visible.nonzero()[:, 0]
        if not len(covisible):
            raise NoUsablePoints(f"{pair.name}: no point of {CANDIDATES} is seen in both views")
        corners = [
            crop_around(candidates[covisible[0]], pair.size0, self.crop),
            crop_around(warped.xy[covisible[0]], pair.size1, self.crop),
        ]
        view0 = self._view(index, 0, pair, corners)
        view1 = self._view(index, 1, swapped(pair), corners)
        return view0, view1, str(pair.name)

    def _view(self, index: int, side: int, pair: PairSample, corners: Sequence[tuple[int, int]]) -> PairImage:
        """Crop one side of a pair. ``pair`` must be ordered so that this side is its view 0."""

        def to_other(xy: Tensor) -> tuple[Tensor, Tensor]:
            warped = warp_by_depth(pair, xy + xy.new_tensor(corners[side]), self.tolerance)
            moved = warped.xy - warped.xy.new_tensor(corners[1 - side])
            return moved, warped.visible & ((moved >= 0) & (moved < self.crop)).all(-1)

        height, width = pair.size0.tolist()
        x, y = corners[side]
        pixels = pair.image0[:, y : min(y + self.crop, height), x : min(x + self.crop, width)].contiguous()
        if not isinstance(self.pairs, IndexedPairs):
            return PairImage(pixels, to_other)

        storage = self.pairs.storage
        path, _ = self.pairs.paths(self.pairs.pairs[index, side])
        with reading_sample(index):
            stored_size = read_size(storage, path)
        scale = (width / stored_size[1], height / stored_size[0])
        return PairImage(pixels, to_other, StoredAt(storage, path, index, stored_size, scale, corners[side]))


def crop_around(xy: Float[Tensor, "2"], size: Tensor, crop: int) -> tuple[int, int]:
    """The upper-left corner (x, y) of a square crop around a point, shifted to lie inside the image."""
    height, width = size.tolist()
    x, y = (int(value) - crop // 2 for value in xy)
    return max(0, min(x, width - crop)), max(0, min(y, height - crop))


def swapped(pair: PairSample) -> PairSample:
    """The same pair with its two views exchanged."""
    names = product(("image", "size", "depth", "intrinsics"), (0, 1))
    sides = {f"{name}{side}": getattr(pair, f"{name}{1 - side}") for name, side in names}
    return replace(pair, pose_0to1=invert(pair.pose_0to1), **sides)


class OnTheFly:
    """A source of keypoints that runs ``detector`` on each view."""

    def __init__(self, detector: Extractor) -> None:
        self.detector = detector

    def __call__(self, view: PairImage) -> LocalFeatures:
        return self.detector(view.pixels)


class FeatureFiles:
    """A source of keypoints that reads those of the image ``x.jpg`` from the file ``x<suffix>`` beside it.

    The file holds positions in pixels of the stored image. A crop gets the strongest ``max_keypoints`` that
    lie inside it. ``pixel_centre`` is where the detector puts the centre of the upper-left pixel: 0
    (SuperPoint, ALIKE) or 0.5.
    """

    def __init__(self, suffix: str, max_keypoints: int, pixel_centre: float | int) -> None:
        if not suffix.endswith(".npz") or max_keypoints < 1:
            raise ValueError(
                f"extractor: expected a suffix that ends in .npz and max_keypoints of at least 1, "
                f"got {suffix!r} and {max_keypoints}"
            )
        self.suffix = suffix
        self.max_keypoints = max_keypoints
        self.pixel_centre = pixel_centre

    def __call__(self, view: PairImage) -> LocalFeatures:
        """Raises DataFault for a rendered view, and CorruptSample for a missing or damaged file."""
        stored = view.stored
        if stored is None:
            raise DataFault(
                "extractor: features are read from files, but these images are made: take views of files, "
                "as in data=booster_megadepth"
            )
        path = str(PurePosixPath(stored.path).with_suffix("")) + self.suffix
        read = partial(read_features, size=stored.size, pixel_centre=self.pixel_centre)
        with reading_sample(stored.index):
            features = stored.storage.load(path, read)

        xy = features.xy * features.xy.new_tensor(stored.scale) - features.xy.new_tensor(stored.corner)
        chosen = in_frame(xy, view.pixels[None]).nonzero()[: self.max_keypoints, 0]
        geometry = features.geometry[chosen]
        if geometry.shape[-1] == 2:  # (size, angle): the size scales with the image
            geometry = geometry * geometry.new_tensor([sum(stored.scale) / 2, 1.0])
        return LocalFeatures(
            xy=xy[chosen],
            geometry=geometry,
            descriptors=features.descriptors[chosen],
            present=features.present[chosen],
            size=features.size.new_tensor(view.pixels.shape[-2:]),
        )


class _OpenCVDetector:
    """Detects the strongest ``max_keypoints`` keypoints of an RGB image; none if it has no texture."""

    def __init__(self, max_keypoints: int) -> None:
        if max_keypoints < 1:
            raise ValueError(f"max_keypoints must be at least 1, got {max_keypoints}")
        self.max_keypoints = max_keypoints

    def _detect(
        self, detector: cv2.Feature2D, image: UInt8[Tensor, "3 H W"]
    ) -> tuple[Float[Tensor, "K 5"], Tensor]:
        """OpenCV's keypoints (x, y, size, angle in degrees, octave) and descriptors, strongest first."""
        grey = cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)
        keypoints, descriptors = detector.detectAndCompute(grey, None)
        if not keypoints:
            return torch.zeros(0, 5), torch.zeros(0, detector.descriptorSize())
        strength = np.array([keypoint.response for keypoint in keypoints])
        order = np.argsort(-strength, kind="stable")[: self.max_keypoints]  # OpenCV keeps extra ones on ties
        strongest = [keypoints[index] for index in order]
        rows = [(*keypoint.pt, keypoint.size, keypoint.angle, keypoint.octave) for keypoint in strongest]
        return torch.tensor(rows, dtype=torch.float32), torch.from_numpy(descriptors[order])


class Sift(_OpenCVDetector):
    """OpenCV's SIFT: descriptors have unit length (not RootSIFT); geometry is (scale, angle in radians)."""

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        # Without precise upscaling, OpenCV's keypoints lie a quarter of a pixel too far right and down.
        detector = cv2.SIFT.create(nfeatures=self.max_keypoints, enable_precise_upscale=True)
        keypoints, descriptors = self._detect(detector, image)
        return LocalFeatures(
            xy=keypoints[:, :2] + HALF,
            geometry=torch.stack([keypoints[:, 2] / SIFT_SIZE, keypoints[:, 3].deg2rad()], dim=-1),
            descriptors=F.normalize(descriptors, dim=-1),
            present=torch.ones(len(keypoints), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )


class Orb(_OpenCVDetector):
    """OpenCV's ORB: descriptors are -1 and +1; geometry is (size in patches, angle in radians)."""

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        detector = cv2.ORB.create(self.max_keypoints, ORB_SHRINK, ORB_LEVELS, fastThreshold=ORB_CONTRAST)
        height, width = image.shape[-2:]
        if min(height, width) > 2 * ORB_SIZE:
            keypoints, descriptors = self._detect(detector, image)
        else:  # OpenCV cannot build a pyramid of so few pixels
            keypoints = torch.zeros(0, 5)
            descriptors = torch.zeros(0, detector.descriptorSize())

        # On coarse levels OpenCV's positions can be off by more than a pixel: it multiplies a pixel's index
        # by the level's nominal scale, although the level's size is rounded. Redo that with the true scale.
        scale = ORB_SHRINK ** keypoints[:, 4:].double()  # K 1
        extent = torch.tensor([width, height], dtype=torch.float64)
        level_extent = (extent / scale).round()
        index = (keypoints[:, :2] / scale).round()
        return LocalFeatures(
            xy=((index + HALF) * extent / level_extent).float(),
            geometry=torch.stack([keypoints[:, 2] / ORB_SIZE, keypoints[:, 3].deg2rad()], dim=-1),
            descriptors=unpack_bits(descriptors.byte()),
            present=torch.ones(len(keypoints), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )
