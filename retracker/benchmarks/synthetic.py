"""Benchmarks that need no files: rendered videos and pairs with exact ground truth, in three difficulties."""

from collections.abc import Sequence
from dataclasses import replace

from retracker.benchmarks.matching import Resize
from retracker.benchmarks.pose import FileCamera, PoseBenchmark, PosedPair, PoseProtocol
from retracker.benchmarks.tracking import TrackBenchmark, tapvid_protocol
from retracker.data.datasets.synthetic import SyntheticVal
from retracker.data.synthetic.posed import GROUPS, posed_view, validation_seed
from retracker.geometry.camera import relative_pose
from retracker.media.image import as_video
from retracker.types import VideoSample

QUICK_PAIRS = 10  # of each group
AS_RENDERED = Resize(side="stored", px=None, rounding="nearest", multiple=1, filter="linear")


class SyntheticValBenchmark(TrackBenchmark):
    """The videos of each group ("easy", "medium", "hard"); ``quick`` takes the first few of each."""

    def __init__(self, name: str, groups: Sequence[str], *, quick: bool) -> None:
        self.name, self.clips = name, SyntheticVal(groups, quick=quick)
        self.title = f"{name}, first few clips" if quick else name
        self.items = [f"synthetic_val/{group}-{clip}" for group, clip in self.clips.clips]
        self.groups = [group for group, _ in self.clips.clips]
        self.protocol = {
            **tapvid_protocol(self.query_mode),
            "queries": "each point in a frame in which it is visible",
            "input": "256 x 256",
            "groups": ", ".join(groups),
            "quick": quick,
        }

    def read(self, index: int) -> VideoSample:
        return self.clips[index]


class SyntheticPose(PoseBenchmark):
    """``pairs`` of each group, ``size`` x ``size`` px, from seeds that no training draws; ``quick``: a few.

    They are matched at the size they are rendered at, whatever the protocol: enlarging them adds nothing.
    """

    def __init__(
        self, name: str, groups: Sequence[str], pairs: int, size: int, protocol: PoseProtocol, *, quick: bool
    ) -> None:
        if set(groups) - set(GROUPS) or not groups or pairs < 1 or size < 1:
            raise ValueError(
                f"{name} has the groups {', '.join(GROUPS)}, and needs at least one pair and a size in px; "
                f"got {list(groups)}, {pairs} and {size}"
            )
        super().__init__(name, name, replace(protocol, outdoor=replace(protocol.outdoor, image=AS_RENDERED)))
        self.side = size
        self.numbers = [(group, n) for group in groups for n in range(QUICK_PAIRS if quick else pairs)]
        self.items, self.groups = [f"{group}/{n}" for group, n in self.numbers], [g for g, _ in self.numbers]
        self.title += ", first few pairs" if quick else ""
        self.protocol |= {"groups": ", ".join(groups), "pairs": len(self.items), "input": f"{size} x {size}"}

    def read(self, index: int) -> PosedPair:
        group, number = self.numbers[index]
        seed = validation_seed(group, number)
        view0, view1 = (posed_view(seed, group, self.side, side) for side in (0, 1))
        camera0, camera1 = (FileCamera(intrinsics=view.intrinsics) for view in (view0, view1))
        image0, image1 = as_video([view0.image, view1.image])
        return PosedPair(
            images=(image0, image1),
            intrinsics=(view0.intrinsics, view1.intrinsics),
            file_cameras=(camera0, camera1),
            pose_0to1=relative_pose(view0.pose, view1.pose),
            name=f"{self.name}/{self.items[index]}",
        )
