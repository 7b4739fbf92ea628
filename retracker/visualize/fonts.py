"""Finding an installed font for a text, so that names can be written in any script."""

from collections.abc import Iterable
from contextlib import suppress
from functools import cache, lru_cache

from matplotlib.font_manager import FontEntry, findSystemFonts, fontManager
from matplotlib.ft2font import FT2Font

USUAL = "DejaVu Sans"  # comes with matplotlib, and has Latin, Greek, Cyrillic, Hebrew and Arabic letters
REGULAR = 400  # a font's weight


@lru_cache(maxsize=256)
def font_for(words: str) -> FontEntry | None:
    """The plainest font that has all these letters; None if none is installed."""
    for entry in _installed():
        with suppress(OSError, RuntimeError):  # matplotlib's list outlives the files
            font = FT2Font(entry.fname)
            has_letters = all(font.get_char_index(ord(letter)) for letter in words)
            if has_letters and font.scalable and "lastresort" not in entry.name.replace(" ", "").lower():
                return entry
    return None


def families_for(names: Iterable[str]) -> list[str]:
    """The font families in which matplotlib finds the letters of all names."""
    fonts = [font_for(name) for name in names if not name.isascii()]
    return list(dict.fromkeys([USUAL, *(font.name for font in fonts if font is not None)]))


@cache
def _installed() -> list[FontEntry]:
    """All fonts, the plainest first. Matplotlib's own list lacks those installed since its first use."""
    for file in set(findSystemFonts()) - {entry.fname for entry in fontManager.ttflist}:
        with suppress(OSError, RuntimeError, ValueError):
            fontManager.addfont(file)
    return sorted(fontManager.ttflist, key=_rank)


def _rank(entry: FontEntry) -> tuple[bool, bool, bool, bool, str]:
    is_regular = entry.weight in (REGULAR, "normal", "regular")
    return entry.style != "normal", not is_regular, entry.name != USUAL, "Sans" not in entry.name, entry.fname
