"""What happens around every request: the check of its origin, and saving what it has changed."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from urllib.parse import urlsplit

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

# The page needs nothing from anywhere else, and no other site may frame it or write to it.
HEADERS = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}


class OriginCheck:
    """Refuses cross-site writes (CSRF) and, with ``hosts``, other Host headers (DNS rebinding)."""

    def __init__(self, app: ASGIApp, hosts: frozenset[str] | None) -> None:
        self._app, self._hosts = app, hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("cache-control", "no-store")
            await send(message)

        reason = self._objection(scope, Headers(scope=scope)) if scope["type"] == "http" else None
        app = self._app if reason is None else JSONResponse({"error": reason}, HTTPStatus.FORBIDDEN)
        await app(scope, receive, send_with_headers)

    def _objection(self, scope: Scope, headers: Headers) -> str | None:
        host, name = headers.get("host", ""), None
        with suppress(ValueError):  # no host at all, such as "[half"
            name = urlsplit(f"//{host}").hostname
        if self._hosts is not None and name not in self._hosts:
            return "the app is not reached under that name"
        # Browsers write this one, and no page can. It holds behind a proxy, too, which may send its own Host.
        site, origin = headers.get("sec-fetch-site"), headers.get("origin")
        own = origin is None or origin.partition("://")[2] == host
        # Other sites may link to the page. Reading from the API can start an export of minutes.
        is_link = scope["method"] in ("GET", "HEAD") and (site is None or "/api/" not in scope["path"])
        if is_link or site == "same-origin" or (site in (None, "none") and own):
            return None
        return "another site's page may change nothing here"


class SaveFirst:
    """Saves before a change is answered, so that all that the browser shows as done is on disk."""

    def __init__(self, app: ASGIApp, steps: Sequence[Callable[[], None]]) -> None:
        self._app = app
        self._steps = steps

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def save_and_send(message: Message) -> None:
            if message["type"] == "http.response.start" and scope["method"] not in ("GET", "HEAD"):
                for step in self._steps:
                    await run_in_threadpool(step)
            await send(message)

        await self._app(scope, receive, save_and_send)
