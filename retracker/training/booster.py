# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Training a FeatureBooster on pairs of images, given by their keypoints."""

from collections.abc import Callable

import torch
from jaxtyping import Float
from torch import Tensor
from torch.func import functional_call

from retracker.losses.booster import BoosterLoss, boosted_distance, original_distance
from retracker.metrics.matching import mutual_accuracy
from retracker.models.descriptor import FeatureBooster, booster_inputs
from retracker.training.module import NetModule
from retracker.types import FeaturePair, LocalFeatures

MATCHED_PX = 3  # the paper's threshold of matching accuracy
Boosted = tuple[Float[Tensor, "B K0 E"], Float[Tensor, "B K1 E"]]  # the new descriptors of both images


class BoosterModule(NetModule):
    """Train a booster; validation also scores the original descriptors."""

    net: FeatureBooster
    loss: BoosterLoss

    def compute_loss(self, batch: FeaturePair) -> tuple[Boosted, Tensor, dict[str, Tensor]]:
        boosted = self._boost(batch, self.net)
        return boosted, *self._loss(boosted, batch)

    def validation_step(self, batch: FeaturePair, batch_idx: int) -> None:
        if batch.known0.any():  # else a pair that only keeps this rank in step with the others
            weights = self.average.weights
            boosted = self._boost(batch, lambda *inputs: functional_call(self.net, weights, inputs))
            loss, _ = self._loss(boosted, batch)
            self.add_validation_scores(self.training_scores(boosted, batch) | {"loss": loss})

    @torch.no_grad()
    def training_scores(self, prediction: Boosted, batch: FeaturePair) -> dict[str, Tensor]:
        binary = self.net.binary
        with torch.autocast(self.device.type, enabled=False):
            ranking = self.loss.rank(*prediction, batch, binary=binary)
            distance = boosted_distance(*prediction, binary=binary)
            accuracy = mutual_accuracy(distance, batch, MATCHED_PX)
            original = mutual_accuracy(original_distance(batch), batch, MATCHED_PX)
        num = ranking.counted.sum(-1)  # 0: the score is NaN
        return {
            "AP": torch.where(ranking.counted, ranking.boosted, 0.0).sum(-1) / num,
            "AP_raw": torch.where(ranking.counted, ranking.original, 0.0).sum(-1) / num,
            "MMA@3": accuracy,
            "MMA@3_raw": original,
            "MMA@3_gain": accuracy - original,
        }

    def num_frames(self, batch: FeaturePair) -> int:
        return 2

    def _boost(self, batch: FeaturePair, net: Callable[..., Tensor]) -> Boosted:
        check_feature_sizes(self.net, batch.features0)
        boosted0, boosted1 = (
            net(*booster_inputs(each)).float() for each in (batch.features0, batch.features1)
        )
        return boosted0, boosted1

    def _loss(self, boosted: Boosted, batch: FeaturePair) -> tuple[Tensor, dict[str, Tensor]]:
        with torch.autocast(self.device.type, enabled=False):  # neighbours differ in the last digits
            return self.loss(*boosted, batch, binary=self.net.binary)


def check_feature_sizes(net: FeatureBooster, features: LocalFeatures) -> None:
    """Raise ValueError unless the net takes the extractor's features: they are configured separately."""
    expected, found = [net.get_parameter("denc.encoder.0.weight").shape[1]], [features.descriptors.shape[-1]]
    if net.kenc is not None:
        expected.append(net.get_parameter("kenc.encoder.0.weight").shape[1] - 2)  # without x and y
        found.append(features.geometry.shape[-1])
    if expected != found:
        raise ValueError(
            f"model.preset reads (descriptor, geometry) of {expected} numbers, the extractor of data finds "
            f"{found}: choose them together, as model.preset=SIFT+Boost-F extractor@data.extractor=sift"
        )
