"""Where DINOv2's weights are published, and how each publisher's tensors map onto timm's transformer."""

import re
from types import MappingProxyType

import torch
from torch import Tensor

REGISTERS = "reg_token"  # timm's name of their tensor
SIZES = ("small", "base", "large")
META_FILES = "https://dl.fbaipublicfiles.com/dinov2"
# Meta's repositories on the Hugging Face hub, and its own files, by timm's name of the model.
HUB_IDS = MappingProxyType(
    {f"vit_{size}_patch14_dinov2": f"facebook/dinov2-{size}" for size in SIZES}
    | {f"vit_{size}_patch14_reg4_dinov2": f"facebook/dinov2-with-registers-{size}" for size in SIZES}
)
OFFICIAL = MappingProxyType(
    {
        f"vit_{size}_patch14{registers}_dinov2": f"{META_FILES}/dinov2_vit{size[0]}14/"
        f"dinov2_vit{size[0]}14{registers}_pretrain.pth"
        for size in SIZES
        for registers in ("", "_reg4")
    }
)
# Of the released weights, as ``checkpoint.pretrained.digest_of`` computes them.
DIGESTS = MappingProxyType({"vit_small_patch14_dinov2": "542d4cbf6eaac459"})
# From the names of Hugging Face's `transformers` to those of the DINOv2 repository, applied in this order.
RENAMED = (
    (r"^embeddings\.position_embeddings$", "pos_embed"),
    (r"^embeddings\.patch_embeddings\.projection\.", "patch_embed.proj."),
    (r"^embeddings\.", ""),
    (r"^encoder\.layer\.", "blocks."),
    (r"\.attention\.(output\.dense|o_proj)\.", ".attn.proj."),
    (r"\.attention\.(?:attention\.)?([qkv])(?:uery|ey|alue|_proj)\.", r".attn.\1."),
    (r"\.layer_scale(\d)\.lambda1$", r".ls\1.gamma"),
    (r"^layernorm\.", "norm."),
)
WRAPPED = re.compile(r"^dinov2(_with_registers)?\.")  # in a model with a head, such as a classifier


def has_registers(model_name: str) -> bool:
    """Whether one of timm's names is that of DINOv2 with register tokens (Darcet et al. 2024)."""
    return "_reg4_" in model_name


def with_registers(model_name: str, *, registers: bool) -> str:
    """timm's name of the DINOv2 of the same size, with or without registers."""
    return re.sub(r"(_reg4)?_dinov2$", "_reg4_dinov2" if registers else "_dinov2", model_name)


def published_names(model_name: str) -> tuple[str, ...]:
    """What timm, the hub and Meta call the files and folders of a DINOv2; nothing for other models."""
    if model_name not in HUB_IDS:
        return ()
    return model_name, HUB_IDS[model_name], OFFICIAL[model_name].rpartition("/")[2].removesuffix(".pth")


def to_timm(state: dict[str, Tensor]) -> dict[str, Tensor]:
    """Weights in the layout of Hugging Face or of the DINOv2 repository, in timm's; others pass unchanged."""
    if any(WRAPPED.match(key) for key in state):
        state = {WRAPPED.sub("", key): value for key, value in state.items() if WRAPPED.match(key)}
    if "embeddings.position_embeddings" in state:
        state = _from_hugging_face(state)
    state = {key: value for key, value in state.items() if key != "mask_token"}
    if not {"register_tokens", "cls_token", "pos_embed"} <= state.keys():
        return state
    position = state.pop("pos_embed")  # 1 (1 + patches) C: timm adds the class token's own to the token
    state[REGISTERS] = state.pop("register_tokens")
    return state | {"cls_token": state["cls_token"] + position[:, :1], "pos_embed": position[:, 1:]}


def _from_hugging_face(state: dict[str, Tensor]) -> dict[str, Tensor]:
    """The layout of the DINOv2 repository, which has one layer for queries, keys and values."""
    renamed = {}
    for key, value in state.items():
        for pattern, replacement in RENAMED:
            key = re.sub(pattern, replacement, key)
        renamed[key] = value
    for key in [key for key in renamed if ".attn.q." in key]:
        parts = [key.replace(".q.", f".{part}.") for part in "qkv"]
        if all(part in renamed for part in parts):
            renamed[key.replace(".q.", ".qkv.")] = torch.cat([renamed.pop(part) for part in parts])
    return renamed
