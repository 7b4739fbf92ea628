"""NVIDIA's cards as ``torch.cuda`` describes them, on a machine that has none."""

from types import SimpleNamespace

import torch

from retracker import devices

CUDA_13 = ["sm_75", "sm_80", "sm_86", "sm_90", "sm_100", "sm_120"]  # the kernels of pip's torch
CARDS = {"GTX 1080": (6, 1, 8), "V100": (7, 0, 32), "T4": (7, 5, 16), "A100": (8, 0, 40), "H100": (9, 0, 80)}


def install_cards(monkeypatch, *names):
    """Let torch report these cards, of which nothing has been said yet."""
    cards = [
        SimpleNamespace(name=name, major=major, minor=minor, total_memory=gib * 2**30)
        for name in names
        for major, minor, gib in [CARDS[name]]
    ]
    monkeypatch.setattr(torch.cuda, "is_available", lambda: bool(cards))
    monkeypatch.setattr(torch.cuda, "device_count", lambda: len(cards))
    monkeypatch.setattr(torch.cuda, "get_device_properties", cards.__getitem__)
    monkeypatch.setattr(torch.cuda, "get_arch_list", lambda: CUDA_13)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: False)
    for name in ("LOCAL_RANK", "SLURM_LOCALID"):
        monkeypatch.delenv(name, raising=False)
    devices._warn_once.cache_clear()
