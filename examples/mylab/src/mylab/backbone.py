"""A ConvNeXt from timm as a backbone."""

from collections.abc import Sequence

import timm
from torch import Tensor, nn

from retracker.models.backbones.backbone import Backbone, ImageNetNormalise, WeightTarget, pad_to_multiple
from retracker.models.backbones.cnn import TopDown, timm_target
from retracker.types import FeaturePyramid


class ConvNext(Backbone):
    """The first three stages of a ConvNeXt, with a top-down pathway."""

    strides = (16, 8, 4)
    offsets = (8.0, 4.0, 2.0)  # it cuts the frame into patches, so a cell lies in the middle of its patch

    def __init__(self, model_name: str, channels: Sequence[int], drop_path: float, standardise: bool) -> None:
        super().__init__()
        self.model_name = model_name
        self.channels = tuple(channels)
        self.normalise = ImageNetNormalise()
        self.network = timm.create_model(
            model_name, features_only=True, out_indices=(0, 1, 2), drop_path_rate=drop_path
        )
        coarse_channels, *finer_channels = reversed(self.network.feature_info.channels())
        self.top = nn.Conv2d(coarse_channels, channels[0], 1)
        self.top_down = TopDown(finer_channels, channels, self.strides, self.offsets, standardise)

    def forward(self, images: Tensor) -> FeaturePyramid:
        """Encode RGB frames (B, 3, H, W) in [0, 1], of any size."""
        padded = pad_to_multiple(self.normalise(images), self.strides[0])
        coarse, *finer = reversed(self.network(padded))
        return self.pyramid(self.top_down(self.top(coarse), finer), images)

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        """Let a new training start the network from timm's weights, at a lower learning rate."""
        return (timm_target(self.model_name, self.network),)
