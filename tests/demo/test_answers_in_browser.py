"""Taking answers back in a real browser."""

import io

import numpy as np
from packed_points import unpacked
from shared_app import ask, language, page, served  # noqa: F401 -- fixtures
from test_demo_browser import chromium, on_screen, press, wait  # noqa: F401

# ruff: noqa: F811 -- the fixtures are arguments, too


def edited(page, act):
    with page.expect_response(lambda reply: reply.url.endswith(("/labels", "/hidden"))) as waiting:
        act()
    assert waiting.value.ok, waiting.value.text()


def test_hidden_removes_a_point_with_its_only_keyframe(page):
    questions = []
    page.on("dialog", lambda dialog: (questions.append(dialog.message), dialog.accept()))
    page.mouse.click(*on_screen(page, 40, 40))
    wait(page, "#rows tr")
    page.click("#track")
    wait(page, "#track:disabled:has-text('tracked')")
    page.click("#step-review")
    press(page, "Home")
    wait(page, '#stage[data-frame="0"]')
    edited(page, lambda: page.click("#occluded"))
    assert "the only keyframe" in questions[0] and ask(page, "GET")["order"] == []


def test_backspace_under_label_restores_the_detectors_positions(page):
    shape = ask(page, "GET")["num_frames"], 2
    tracks = {"tracks": np.broadcast_to([[30.0, 30], [60, 30]], (*shape, 2)), "visible": np.ones(shape, bool)}
    np.savez(file := io.BytesIO(), **tracks, confidence=np.full(shape, 0.5), names=["nose", "tail"])
    address = page.url.replace("#", "api/sessions/")
    page.request.put(address.partition("sessions")[0] + "workspace/scheme", data={"parts": ["nose", "tail"]})
    assert page.request.post(f"{address}/points/table?name=tracks.npz", data=file.getvalue()).ok
    before = unpacked(ask(page, "GET"))["changed"]
    page.reload()
    page.click("#step-label")
    wait(page, "#parts .guessed")
    edited(page, lambda: page.mouse.click(*on_screen(page, 40, 60)))
    wait(page, "#parts .placed")
    edited(page, lambda: press(page, "Backspace"))
    assert unpacked(ask(page, "GET"))["changed"] == before
