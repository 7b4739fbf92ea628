"""Notes the deprecations that ReTracker's code causes, in every process that check_wheel.py starts.

They are noted instead of raised, because a thread or an ``except`` could swallow an error.
"""

import warnings
from pathlib import Path


def start(package: str, log: str) -> None:
    """Append to the file ``log`` each deprecation that is attributed to a file in the folder ``package``."""
    show = warnings._showwarnmsg  # type: ignore[attr-defined]

    def note_and_show(warning: warnings.WarningMessage) -> None:
        if Path(warning.filename).is_relative_to(package) and is_deprecation(warning):
            place = f"{warning.filename}:{warning.lineno}"
            with open(log, "a", encoding="utf-8") as file:
                file.write(f"{place}: {warning.category.__name__}: {warning.message}\n")
        show(warning)

    # Not the public showwarning, which logging.captureWarnings and catch_warnings replace.
    warnings._showwarnmsg = note_and_show  # type: ignore[attr-defined]
    warnings.simplefilter("default")  # else Python hides most deprecations


def is_deprecation(warning: warnings.WarningMessage) -> bool:
    """Some libraries use a UserWarning, such as NumPy's VisibleDeprecationWarning, so the words count too."""
    is_standard = issubclass(warning.category, DeprecationWarning | PendingDeprecationWarning | FutureWarning)
    return is_standard or "deprecat" in f"{warning.category.__name__} {warning.message}".lower()
