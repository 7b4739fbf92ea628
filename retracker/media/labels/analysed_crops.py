"""The crop in which DeepLabCut has analysed a video. Its predictions count from the corner of that crop."""

import pickletools
import re
from contextlib import suppress
from itertools import dropwhile, islice, takewhile
from pathlib import Path

REFINED = re.compile(r"(_el|_bx|_sk)?(_filtered)?$")  # ends the names of tracked or filtered predictions
CROP = "cropping_parameters"  # left, right, top and bottom
MAX_BYTES = 2**22  # of the metadata, which has a few thousand
LIST_OPCODES = {"MEMOIZE", "BINPUT", "LONG_BINPUT", "FRAME", "EMPTY_LIST", "MARK"}
INT_OPCODES = {"BININT", "BININT1", "BININT2"}


def remark_on_crop(table: Path) -> str:
    """Say that the metadata beside some predictions states a crop; empty if it does not.

    Positions are left as they are, since the user may have shifted them, or cropped the video alike.
    """
    metadata = table.with_name(f"{REFINED.sub('', table.stem)}_meta.pickle")
    with suppress(OSError, ValueError), metadata.open("rb") as file:
        left, _, top, _ = _crop_in(file.read(MAX_BYTES))
        if left or top:
            remedy = f"for the whole video, add {left} to each x and {top} to each y"
            return f"as they stand, although {metadata.name} says that a crop was analysed ({remedy})"
    return ""


def _crop_in(pickled: bytes) -> list[int]:
    """Read the numbers behind the key. Loading a pickle could run any code."""
    opcodes = ((opcode.name, value) for opcode, value, _ in pickletools.genops(pickled))
    behind = islice(dropwhile(lambda one: one[1] != CROP, opcodes), 1, None)
    of_list = takewhile(lambda one: one[0] in LIST_OPCODES | INT_OPCODES, behind)
    return [int(value or 0) for name, value in of_list if name in INT_OPCODES]
