"""python tools/interpolate_weights.py START TUNED OUT.safetensors: weights between a net and its fine-tuning.

Fine-tuning on rendered clips forgets some of what the backbone knew of photographs. Weights between
both keep more of either (WiSE-FT, Wortsman et al. 2022). Layers that START lacks stay as they were tuned.
"""

import argparse
import sys

import torch

from retracker.checkpoint import check_fit, load, save_safetensors, tracker_tensors
from retracker.tracking.checks import check_probability, check_tracker


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("tuned", help="likewise; the result has its configuration")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--share", type=float, default=0.7, help="of the way to TUNED (%(default)s)")
    parser.add_argument("--pretrained-share", type=float, default=0.3, help="of the backbone's (%(default)s)")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"interpolate_weights: {error}\n")
        return 2
    return 0


@torch.no_grad()
def run(arguments: argparse.Namespace) -> None:
    check_probability("--share", arguments.share)
    check_probability("--pretrained-share", arguments.pretrained_share)
    net = check_tracker(load(arguments.tuned), arguments.tuned)
    old = load(arguments.start)
    start = net.state_dict() | (tracker_tensors(old) if net.verifier is None else old.state_dict())
    check_fit(net.state_dict(), start, f"{arguments.start}: not the net of {arguments.tuned}")
    pretrained = {p for target in net.backbone.weight_targets() for p in target.module.parameters()}
    for name, weight in net.named_parameters():
        share = arguments.pretrained_share if weight in pretrained else arguments.share
        weight.copy_(start[name].lerp(weight, share))
    save_safetensors(net, net.config, arguments.out)


if __name__ == "__main__":
    sys.exit(main())
