"""Reading the app's requests. Each function raises UserError for an invalid one."""

import json
import re
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from starlette.convertors import IntegerConvertor, register_url_convertor
from starlette.requests import Request

from retracker.demo.curves import FitChoice
from retracker.demo.uploads import display_name
from retracker.study.errors import UserError

MAX_JSON_MB = 1

Json = dict[str, Any]


class TooLarge(UserError):
    """A request exceeds the limit of its size."""


class Number(IntegerConvertor):
    """A number in a URL, with a limited number of digits: int() refuses thousands."""

    regex = "[0-9]{1,19}"


register_url_convertor("number", Number())


async def body_chunks(request: Request, max_mb: int, name: str) -> AsyncIterator[bytes]:
    too_large = TooLarge(f"{name}: is larger than {max_mb} MB, which is the limit here")
    length, declared = 0, request.headers.get("content-length", "")
    if declared.isdigit() and int(declared) > max_mb * 2**20:
        raise too_large
    async for chunk in request.stream():
        if (length := length + len(chunk)) > max_mb * 2**20:
            raise too_large
        yield chunk


async def receive(request: Request, path: Path, max_mb: int) -> tuple[Path, str]:
    """Store an upload at ``path``; returns that and the upload's display name."""
    name = display_name(request.query_params.get("name", ""))
    with path.open("wb") as file:
        async for chunk in body_chunks(request, max_mb, name):
            file.write(chunk)
    if not path.stat().st_size:
        raise UserError(f"{name}: is empty (0 bytes)")
    return path, name


async def json_body(request: Request) -> Json:
    content = b"".join([chunk async for chunk in body_chunks(request, MAX_JSON_MB, "this request")])
    with suppress(ValueError, RecursionError):  # no JSON, no UTF-8, nested too deeply
        if isinstance(body := json.loads(content), dict):
            return body
    raise UserError("expected a JSON object")


def integer(body: Json, name: str) -> int:
    if type(body.get(name)) is not int:
        raise UserError(f"{name}: expected a whole number")
    return body[name]


def positions(value: Any) -> list[list[float]]:
    with suppress(TypeError, ValueError, OverflowError):  # no pairs, or integers beyond any float
        if value and all(type(number) in (int, float) for pair in value for number in pair):
            return [[float(x), float(y)] for x, y in value]
    raise UserError("points: expected pairs of numbers [x, y]")


def query_numbers(request: Request, name: str, *default: Any) -> list[int]:
    """The comma-separated numbers of a query parameter; anything else in it is ignored."""
    words = request.query_params.get(name, "").split(",")
    return [int(word) for word in words if re.fullmatch(Number.regex, word)] or list(default)


def fit_choice(request: Request) -> FitChoice | None:
    if not (model := request.query_params.get("fit")):
        return None
    subject, frames = query_numbers(request, "subject"), query_numbers(request, "frames")
    if (len(subject), len(frames)) != (1, 2):
        raise UserError("fit: expected a subject, and a first and a last frame")
    return FitChoice(model, subject[0], (frames[0], frames[1]))
