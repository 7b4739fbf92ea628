"""On a GPU, ``base`` with all stages takes no more memory for a point than ``slots.py`` allows for."""

import weakref
from dataclasses import replace

import torch
from stand_in_gpu import GPU, StandInGpu
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from retracker import OnlineTracker
from retracker.backends import slots
from retracker.checkpoint import build_net, read_weights
from retracker.configuration import compose_config
from retracker.train import configure_net

SIZE = 64
# Every point turns, is lost, and is searched for in every frame.
RESTLESS = {"turned_frames": 1, "search_every": 1, "lost_probability": 1.0}


class Peak(TorchDispatchMode):
    """The most bytes that the tensors which are made inside it take at one time."""

    def __init__(self):
        super().__init__()
        self.sizes = {}
        self.bytes = 0

    def __torch_dispatch__(self, operator, _types, args=(), kwargs=None):
        result = operator(*args, **(kwargs or {}))
        given = {x.untyped_storage().data_ptr() for x in tree_leaves((args, kwargs)) if torch.is_tensor(x)}
        for storage in (x.untyped_storage() for x in tree_leaves(result) if torch.is_tensor(x)):
            if (address := storage.data_ptr()) not in given and address not in self.sizes:
                self.sizes[address] = storage.nbytes()
                weakref.finalize(storage, self.sizes.pop, address, None)
        self.bytes = max(self.bytes, sum(self.sizes.values()))
        return result


def base_with_all_stages():
    """Random, and with one block of DINOv2-L: the others change the size of no feature."""
    config = configure_net(
        compose_config("train", ["model=base", "pretrained=none"]), fresh=True, resume=None
    )
    tiny, _ = read_weights("tiny")
    steerer = tiny["steerer"] | {"channels": [0, 256, 64, 256]}
    with torch.device("meta"):
        net = build_net(
            config | {"steerer": steerer, "spotter": tiny["spotter"], "verifier": tiny["verifier"]}
        )
    for module in net.modules():
        if isinstance(getattr(module, "blocks", None), torch.nn.Sequential):
            module.blocks = module.blocks[:1]
    net.to_empty(device="cpu")
    for tensor in (*net.parameters(), *net.buffers()):
        tensor.data.copy_(0.01 + 0.01 * torch.rand(tensor.shape))
    return net.eval()


def peak_bytes(net, frames, num_points):
    tracker = OnlineTracker(net, SIZE, group_size=num_points, config={"turning": RESTLESS})
    tracker.add_queries(torch.full((num_points, 2), SIZE / 2))
    tracker.step(frames[0])
    [group] = tracker._groups
    turns = replace(group.state.turns, turned_frames=group.state.turns.turned_frames + 1)
    group.state = replace(group.state, turns=turns)
    before = tracker.state_bytes()
    with Peak() as peak:
        tracker.step(frames[1])
    return before + peak.bytes


def test_a_point_of_base_stays_within_its_budget():
    torch.manual_seed(0)
    net = base_with_all_stages()
    with StandInGpu():
        net.to(GPU)
        frames = [OnlineTracker(net, SIZE).encode(x) for x in torch.randint(256, (2, 3, SIZE, SIZE)).byte()]
        few, many = (peak_bytes(net, frames, count) for count in (48, 96))
        assert (many - few) / 48 < slots.point_bytes(net, frames[0].features)
