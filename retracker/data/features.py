"""Training data of FeatureBooster: image pairs, their keypoints, and ground-truth correspondences."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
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
from retracker.data.pictures import (
    PictureSet,
    Warping,
    in_picture,
    locate,
    render_warp,
    sample_warp,
    select_frames,
)
from retracker.data.recordings import NoUsablePoints, Pairs, read_size
from retracker.data.storage import Storage
from retracker.data.stream import Scenes, Source, draw_usable, reading_sample
from retracker.data.supervision import query_points, warp_by_depth
from retracker.geometry.camera import invert
from retracker.geometry.homography import PlaneWarp
from retracker.host import DataFault
from retracker.media.features import pack_bits as pack_bits
from retracker.media.features import read_features
from retracker.media.features import unpack_bits as unpack_bits
from retracker.types import FeaturePair, LocalFeatures, PairSample, Queries, VideoSample, stack

# Where points of one view (px) are in the other, and whether that is known and they are visible there.
PointWarp = Callable[[Float[Tensor, "N 2"]], tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]]
Extractor = Callable[[UInt8[Tensor, "3 H W"]], LocalFeatures]
KeypointSource = Callable[["Picture"], LocalFeatures]  # the strongest first; CorruptSample for broken files
CANDIDATES = 64  # points of view 0 among which one that both views show is looked for
HALF = 0.5  # OpenCV calls the centre of the upper-left pixel (0, 0); we call it (0.5, 0.5)
SIFT_SIZE = 2  # OpenCV's size is a diameter, released boosters were trained with COLMAP's scale
ORB_SIZE = 31  # px: a side of ORB's patch in the level of the pyramid where it was found
ORB_SHRINK = 1.2  # from one level of the pyramid to the next, as in ORB-SLAM2
ORB_LEVELS = 8
ORB_CONTRAST = 7  # FAST's threshold, grey levels: the lower of ORB-SLAM2's two; the strongest are kept anyway


@dataclass(frozen=True)
class StoredAt:
    """The file that a picture is cropped from; its point xy is at ``scale * xy - corner`` in the crop."""

    storage: Storage
    path: str
    index: int  # of the sample of the data set that shows it
    size: tuple[int, int]  # height and width
    scale: tuple[float, float]  # x, y
    corner: tuple[int, int]


@dataclass(frozen=True)
class Picture:
    """An image to detect keypoints in."""

    pixels: UInt8[Tensor, "3 H W"]
    stored: StoredAt | None = None  # None: it is no part of a file, but rendered


@dataclass(frozen=True, kw_only=True)
class TwoViews:
    """Two pictures, and where the points of each are in the other."""

    picture0: Picture
    picture1: Picture
    warp_0to1: PointWarp
    warp_1to0: PointWarp
    name: str


class Views(ABC):
    """An endless supply of image pairs."""

    @abstractmethod
    def draw(self, rng: np.random.Generator) -> TwoViews:
        """Two views; all that is random comes from ``rng``.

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
        views = self.views.draw(rng)
        features0, features1 = self.extractor(views.picture0), self.extractor(views.picture1)
        (moved0, known0), (moved1, known1) = views.warp_0to1(features0.xy), views.warp_1to0(features1.xy)
        if min(int(known0.sum()), int(known1.sum())) < self.min_known:
            raise NoUsablePoints(
                f"{views.name}: fewer than {self.min_known} keypoints are seen in the other image"
            )
        return FeaturePair(
            features0=features0,
            features1=features1,
            moved0=torch.where(known0[:, None], moved0, 0.0).float(),
            known0=known0,
            moved1=torch.where(known1[:, None], moved1, 0.0).float(),
            known1=known1,
            name=views.name,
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
    num0, num1 = max(len(pair.known0) for pair in pairs), max(len(pair.known1) for pair in pairs)

    def pad(values: Tensor, num: int) -> Tensor:
        return F.pad(values, (0, 0) * (values.ndim - 1) + (0, num - len(values)))

    def pad_features(features: LocalFeatures, num: int) -> LocalFeatures:
        names = ("xy", "geometry", "descriptors", "present")
        return replace(features, **{name: pad(getattr(features, name), num) for name in names})

    padded = [
        replace(
            pair,
            features0=pad_features(pair.features0, num0),
            features1=pad_features(pair.features1, num1),
            moved0=pad(pair.moved0, num0),
            known0=pad(pair.known0, num0),
            moved1=pad(pair.moved1, num1),
            known1=pad(pair.known1, num1),
        )
        for pair in pairs
    ]
    return stack(padded)


class WarpedViews(Views):
    """Two random warps of an image, ``size`` px a side; another image fills the borders with distractors."""

    def __init__(self, pictures: PictureSet, size: int, warping: Warping, looks: Transform) -> None:
        if size < 1:
            raise ValueError(f"size: expected at least 1 px, got {size}")
        self.pictures, self.size, self.warping, self.looks = pictures, size, warping, looks

    def draw(self, rng: np.random.Generator) -> TwoViews:
        index, other = (int(number) for number in rng.integers(len(self.pictures), size=2))
        picture, warp = self._warped(index, rng)
        video = render_warp(np.maximum(picture, 1), warp, self.size)  # 0 marks what lies outside it
        beyond = (video == 0).all(1, keepdim=True)  # T 1 H W
        if other != index and beyond.any():
            video = torch.where(beyond, render_warp(*self._warped(other, rng), self.size), video)
        never = torch.zeros(2, 0, dtype=torch.bool)
        clip = VideoSample(  # without points: transforms ask for one
            video=video,
            queries=Queries(xy=torch.zeros(0, 2), frame=torch.zeros(0, dtype=torch.long)),
            tracks=torch.zeros(2, 0, 2),
            visible=never,
            labelled=never,
            located=never,
            name=f"warped/{self.pictures.name(index)}",
        )
        video = self.looks(clip, rng).video

        def move(start: int, end: int, xy: Tensor) -> tuple[Tensor, Tensor]:
            source, ahead = select_frames(warp, slice(start, start + 1)).source(xy[None].double() / self.size)
            there, found = locate(select_frames(warp, slice(end, end + 1)), source)
            known = (
                ahead & found & in_picture(source, picture.shape[:2]) & ((there >= 0) & (there < 1)).all(-1)
            )
            return there[0] * self.size, known[0]

        return TwoViews(
            picture0=Picture(video[0]),
            picture1=Picture(video[1]),
            warp_0to1=partial(move, 0, 1),
            warp_1to0=partial(move, 1, 0),
            name=str(clip.name),
        )

    def _warped(self, index: int, rng: np.random.Generator) -> tuple[UInt8[np.ndarray, "H W 3"], PlaneWarp]:
        with reading_sample(index):
            picture = self.pictures.read(index)
        return picture, sample_warp((picture.shape[0], picture.shape[1]), 2, self.warping, rng)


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

    def draw(self, rng: np.random.Generator) -> TwoViews:
        index = self.scenes.draw(rng)
        with reading_sample(index):
            pair = self.pairs[index]
        xy = query_points(pair, CANDIDATES, rng)
        found = warp_by_depth(pair, xy, self.tolerance)
        common = found.visible.nonzero()[:, 0]
        if not len(common):
            raise NoUsablePoints(f"{pair.name}: no point of {CANDIDATES} is seen in both views")
        corner0 = crop_around(xy[common[0]], pair.size0, self.crop)
        corner1 = crop_around(found.xy[common[0]], pair.size1, self.crop)
        return TwoViews(
            picture0=self._picture(index, 0, pair.image0, pair.size0, corner0),
            picture1=self._picture(index, 1, pair.image1, pair.size1, corner1),
            warp_0to1=partial(self._move, pair, corner0, corner1),
            warp_1to0=partial(self._move, swapped(pair), corner1, corner0),
            name=str(pair.name),
        )

    def _move(
        self, pair: PairSample, corner0: tuple[int, int], corner1: tuple[int, int], xy: Float[Tensor, "N 2"]
    ) -> tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]:
        """From a crop of view 0 to one of view 1."""
        found = warp_by_depth(pair, xy + xy.new_tensor(corner0), self.tolerance)
        there = found.xy - found.xy.new_tensor(corner1)
        return there, found.visible & ((there >= 0) & (there < self.crop)).all(-1)

    def _picture(
        self, index: int, side: int, image: UInt8[Tensor, "3 H W"], size: Tensor, corner: tuple[int, int]
    ) -> Picture:
        (height, width), (x, y) = size.tolist(), corner
        pixels = image[:, y : min(y + self.crop, height), x : min(x + self.crop, width)].contiguous()
        if not isinstance(self.pairs, IndexedPairs):
            return Picture(pixels)
        storage, (path, _) = self.pairs.storage, self.pairs.paths(self.pairs.pairs[index, side])
        with reading_sample(index):
            stored = read_size(storage, path)
        scale = (width / stored[1], height / stored[0])
        return Picture(pixels, StoredAt(storage, path, index, size=stored, scale=scale, corner=corner))


def crop_around(xy: Float[Tensor, "2"], size: Tensor, crop: int) -> tuple[int, int]:
    """The upper left corner (x, y) of a square crop about a point, moved so that it lies in the image."""
    height, width = size.tolist()
    x, y = (int(place) - crop // 2 for place in xy)
    return max(0, min(x, width - crop)), max(0, min(y, height - crop))


def swapped(pair: PairSample) -> PairSample:
    """The same pair, the other way round."""
    return replace(
        pair,
        image0=pair.image1,
        image1=pair.image0,
        size0=pair.size1,
        size1=pair.size0,
        depth0=pair.depth1,
        depth1=pair.depth0,
        intrinsics0=pair.intrinsics1,
        intrinsics1=pair.intrinsics0,
        pose_0to1=invert(pair.pose_0to1),
    )


class OnTheFly:
    """Run ``detector`` on each picture."""

    def __init__(self, detector: Extractor) -> None:
        self.detector = detector

    def __call__(self, picture: Picture) -> LocalFeatures:
        return self.detector(picture.pixels)


class FeatureFiles:
    """The features of image ``x.jpg`` from ``x<suffix>`` beside it, in pixels of the image as it is stored.

    Of a picture that is a part of it, the first ``max_keypoints`` that lie there. ``pixel_centre``: what the
    detector calls the centre of the upper-left pixel, 0 (SuperPoint, ALIKE) or 0.5.
    """

    def __init__(self, suffix: str, max_keypoints: int, pixel_centre: float | int) -> None:
        if not suffix.endswith(".npz") or max_keypoints < 1:
            raise ValueError(
                f"extractor: expected a suffix that ends in .npz and max_keypoints of at least 1, "
                f"got {suffix!r} and {max_keypoints}"
            )
        self.suffix, self.max_keypoints, self.pixel_centre = suffix, max_keypoints, pixel_centre

    def __call__(self, picture: Picture) -> LocalFeatures:
        """Features of a picture, at its scale. Raises DataFault for one that is rendered, and so part of no
        file, CorruptSample for a file that is missing or broken."""
        stored = picture.stored
        if stored is None:
            raise DataFault(
                "extractor: features are read from files, but these pictures are made: take views of files, "
                "as in data=booster_megadepth"
            )
        path = str(PurePosixPath(stored.path).with_suffix("")) + self.suffix
        read = partial(read_features, size=stored.size, pixel_centre=self.pixel_centre)
        with reading_sample(stored.index):
            features = stored.storage.load(path, read)
        height, width = picture.pixels.shape[-2:]
        xy = features.xy * features.xy.new_tensor(stored.scale) - features.xy.new_tensor(stored.corner)
        within = ((xy >= 0) & (xy < xy.new_tensor([width, height]))).all(-1)
        chosen = within.nonzero()[: self.max_keypoints, 0]
        geometry = features.geometry[chosen]
        if geometry.shape[-1] == 2:  # size and angle: a size shrinks with its image
            geometry = geometry * geometry.new_tensor([sum(stored.scale) / 2, 1.0])
        return replace(
            features,
            xy=xy[chosen],
            geometry=geometry,
            descriptors=features.descriptors[chosen],
            present=features.present[chosen],
            size=features.size.new_tensor([height, width]),
        )


class _OpenCVDetector:
    """The strongest ``max_keypoints`` keypoints of an image by OpenCV."""

    def __init__(self, max_keypoints: int) -> None:
        if max_keypoints < 1:
            raise ValueError(f"max_keypoints must be at least 1, got {max_keypoints}")
        self.max_keypoints = max_keypoints

    def _detect(
        self, detector: cv2.Feature2D, image: UInt8[Tensor, "3 H W"]
    ) -> tuple[Float[Tensor, "K 5"], np.ndarray]:
        """(x, y, size, angle in degrees, octave) as OpenCV has them, the strongest first; descriptors."""
        grey = cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)
        keypoints, descriptors = detector.detectAndCompute(grey, None)
        if not keypoints:
            return torch.zeros(0, 5), np.zeros(0)
        strength = np.array([keypoint.response for keypoint in keypoints])
        order = np.argsort(-strength, kind="stable")[: self.max_keypoints]  # OpenCV keeps more where some tie
        found = [(*k.pt, k.size, k.angle, k.octave) for k in (keypoints[index] for index in order)]
        return torch.tensor(found, dtype=torch.float32), descriptors[order]


class Sift(_OpenCVDetector):
    """OpenCV's SIFT: descriptors of unit length (not RootSIFT), geometry (scale, angle in rad)."""

    name = "sift"
    binary = False

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        """The strongest keypoints of an RGB image; none where it shows nothing."""
        # Without the precise upscaling, OpenCV's keypoints lie a quarter of a pixel too far right and down.
        detector = cv2.SIFT.create(nfeatures=self.max_keypoints, enable_precise_upscale=True)
        found, descriptors = self._detect(detector, image)
        return LocalFeatures(
            xy=found[:, :2] + HALF,
            geometry=torch.stack([found[:, 2] / SIFT_SIZE, found[:, 3].deg2rad()], dim=-1),
            descriptors=F.normalize(torch.from_numpy(descriptors.reshape(-1, 128)).float(), dim=-1),
            present=torch.ones(len(found), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )


class Orb(_OpenCVDetector):
    """OpenCV's ORB: descriptors of -1 and +1, geometry (size in patches, angle in rad)."""

    name = "orb"
    binary = True

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        """The strongest keypoints of an RGB image; none near its border (31 px) or where it shows nothing."""
        detector = cv2.ORB.create(
            nfeatures=self.max_keypoints,
            scaleFactor=ORB_SHRINK,
            nlevels=ORB_LEVELS,
            fastThreshold=ORB_CONTRAST,
        )
        found, descriptors = torch.zeros(0, 5), np.zeros(0)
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
            descriptors=unpack_bits(torch.from_numpy(descriptors.reshape(-1, 32).astype(np.uint8))),
            present=torch.ones(len(found), dtype=torch.bool),
            size=torch.tensor(image.shape[-2:]),
        )
