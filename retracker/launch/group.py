# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Check that all nodes of a run have the same code and packages."""

import importlib.metadata
import socket
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytorch_lightning as pl
from torch import distributed

from retracker import host

PACKAGES = ("torch", "pytorch-lightning", "hydra-core", "numpy", "kornia", "timm", "nvidia-nccl-cu13")
UNKNOWN = "unknown"  # the revision without a checkout or without git


@dataclass(frozen=True)
class NodeInfo:
    """What the processes of a run compare."""

    host: str
    clock: float | int  # s since 1970
    revision: str  # 12 digits of the commit, marked if files differ from it
    versions: Mapping[str, str]


def node_info() -> NodeInfo:
    """Describe this process; the clock is read last."""
    versions = {}
    for name in PACKAGES:
        try:
            versions[name] = importlib.metadata.version(name)
        except importlib.metadata.PackageNotFoundError:
            versions[name] = "none"
    code = host.revision(Path(__file__))
    revision = str(code["revision"] or UNKNOWN)[:12] + (" with changes" if code["dirty"] else "")
    return NodeInfo(host=socket.gethostname(), revision=revision, versions=versions, clock=time.time())


def differences(gathered: Sequence[NodeInfo]) -> list[str]:
    """One sentence for each difference between a host and the first one."""
    first, found = gathered[0], []
    for other in {node.host: node for node in gathered[1:]}.values():
        if UNKNOWN not in (other.revision, first.revision) and other.revision != first.revision:
            found.append(
                f"{other.host} runs revision {other.revision}, {first.host} {first.revision}: "
                "check out the same one on all nodes"
            )
        wrong = [
            f"{name} {version} (not {first.versions[name]})"
            for name, version in other.versions.items()
            if version != first.versions[name]
        ]
        if wrong:
            found.append(f"{other.host} has {', '.join(wrong)}: install requirements_a100.txt on all nodes")
    return found


class SameCode(pl.Callback):
    """Refuse to train if nodes differ in revision or packages, also those that join an elastic run later."""

    def on_fit_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if trainer.world_size > 1:
            gathered = [node_info()] * trainer.world_size
            distributed.all_gather_object(gathered, gathered[0])
            if found := differences(gathered):
                raise ValueError("; ".join(found))
