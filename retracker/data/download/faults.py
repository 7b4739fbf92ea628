"""Waits out the passing faults of a download, and says what helps against the lasting ones."""

import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import aiohttp
from huggingface_hub.errors import HfHubHTTPError, OfflineModeIsEnabled

from retracker.data.storage import INITIAL_RETRIES, PAUSES, http_status, is_outage
from retracker.host import Outage

Report = Callable[[str], None]  # shows a line to the user

HUB = "https://huggingface.co/datasets/"
# The errors of the hub's HTTP library share a base with the hub's own.
NETWORK_ERRORS: tuple[Any, ...] = (*HfHubHTTPError.__bases__, aiohttp.ClientError, OSError)
MAX_PAUSE_S = 3600  # however long a server asks to be left alone
AGAIN = "the same command goes on from here"
OWN_COPY = "get the archives in another way, and name their folder with --mirror"


class Retries:
    """Repeats failed requests to ``place``, the address of a dataset at its publisher or on a mirror."""

    def __init__(self, place: str, report: Report) -> None:
        self.place = place
        self.report = report
        self.has_answered = False  # until then, the address may be wrong or the machine offline

    def run[T](self, address: str, request: Callable[[], T], progress: Callable[[], int] = lambda: 0) -> T:
        """Call ``request`` until it succeeds. Failures are counted anew whenever ``progress`` has grown.

        Raises Outage if the server refuses, or fails for minutes. Errors of the disk are raised as they are.
        """
        num_failures = 0
        while True:
            before = progress()
            try:
                answer = request()
            except NETWORK_ERRORS as error:
                if type(error) in (OSError, PermissionError) and error.errno:
                    raise
                if progress() > before:
                    num_failures = 0
                self._wait_or_give_up(address, error, num_failures)
                num_failures += 1
            else:
                self.has_answered = True
                return answer

    def _wait_or_give_up(self, address: str, error: BaseException, num_failures: int) -> None:
        if type(error) is FileNotFoundError:  # fsspec calls every failure a missing file
            error = error.__cause__ or error
        self.has_answered |= _status(error) is not None
        advice = self._remedy(error)
        if advice is None and not self.has_answered and num_failures == INITIAL_RETRIES:
            advice = f"check the address, the network and HTTPS_PROXY; {AGAIN}"
        if advice is None and num_failures == len(PAUSES):
            advice = f"it failed {num_failures + 1} times in a row, so try later: {AGAIN}"
        if advice is not None:
            raise Outage(f"{address}: could not be fetched ({_reason(error)}); {advice}") from error
        pause_s = max(PAUSES[num_failures], _requested_pause_s(error))
        self.report(f"{address}: {_reason(error)}; trying again in {pause_s} s")
        time.sleep(pause_s)

    def _remedy(self, error: BaseException) -> str | None:
        """Say what helps against a lasting fault; None for one that may pass."""
        status = _status(error)
        if isinstance(error, OfflineModeIsEnabled):
            return "unset HF_HUB_OFFLINE"
        if "CERTIFICATE_VERIFY_FAILED" in str(error):
            return "if your network has a certificate authority of its own, set SSL_CERT_FILE to its file"
        if status is None or is_outage(error):
            return None
        if status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
            return "give the proxy's user name and password in HTTPS_PROXY and HTTP_PROXY"
        if status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            return f"check the address, or {OWN_COPY}"
        if not self.place.startswith(HUB):
            return f"ask the server's owner for access, or {OWN_COPY}"
        return (
            "log in with `hf auth login` or set HF_TOKEN to a valid token that may read it, "
            f"and accept the dataset's terms, if it has any, at {self.place}"
        )


def _status(error: BaseException) -> int | None:
    return HTTPStatus.NOT_FOUND if type(error) is FileNotFoundError else http_status(error)


def _reason(error: BaseException) -> str:
    status = _status(error)
    if status == HTTPStatus.NOT_FOUND:
        return "not found"
    if status is None:
        return (str(error) or type(error).__name__).splitlines()[0]
    explanation = _header(error, "X-Error-Message")  # the hub's
    return f"HTTP status {status}: {explanation}" if explanation else f"HTTP status {status}"


def _requested_pause_s(error: BaseException) -> int:
    seconds = _header(error, "Retry-After")
    return min(int(seconds), MAX_PAUSE_S) if seconds.isdecimal() else 0


def _header(error: BaseException, name: str) -> str:
    """Read a header of the answer that caused an error; aiohttp keeps them in the error itself."""
    response = getattr(error, "response", error)
    headers = getattr(response, "headers", None) or {}
    return headers.get(name, "")
