"""Number fields in a real browser: a clear text is taken, and any other changes nothing."""

import pytest
from shared_app import ask, language, page, served  # noqa: F401 -- fixtures
from test_demo_browser import chromium, on_screen, press, wait  # noqa: F401

# ruff: noqa: F811 -- the fixtures are arguments, too

CLEAR = {"2.5": 2.5, "1000": 1000, "2,5": 2.5, "0,125": 0.125, "1/30": 1 / 30, "1 / 0,5": 2, "1,1250": 1.125}
REFUSED = {
    "1,000": "write 1000 or 1.",
    "1.000": "write 1000 or 1.",
    "12,345": "write 12345 or 12.3450.",
    "1/1,000": "write 1000 or 1.",
    **dict.fromkeys(["1,000.5", "1 000", "0x10", "240 fps", "1/0", "1/2/3"], "such as 2.5 or 1000"),
}


def enter(page, field, text):
    page.click(field)
    press(page, "Control+A")
    page.keyboard.type(text)
    press(page, "Enter")


def taken(page, field, text):
    with page.expect_response(lambda reply: reply.request.method == "PUT") as waiting:
        enter(page, field, text)
    return waiting.value.json()["measuring"]


@pytest.mark.parametrize("language", ["en-US", "de-DE"])
def test_a_rate_is_taken_as_it_was_meant_or_not_at_all(page, language):
    page.click("#step-measure")
    clear, refused = dict(CLEAR), dict(REFUSED)
    if language == "en-US":
        clear["23.976"] = 23.976
    else:
        refused["23.976"] = "write 23976 or 23.9760."
    for text, number in clear.items():
        assert taken(page, "#fps", text)["fps"] == number
    for text, advice in refused.items():
        enter(page, "#fps", text)
        assert advice in page.inner_text("#refusal:visible")
        assert float(page.input_value("#fps")) == number
    assert ask(page, "GET")["measuring"]["fps"] == number


def test_a_tool_stays_open_until_its_number_is_clear(page):
    page.click("#step-measure")
    page.click("#measure")
    for x in (30, 90):
        page.mouse.click(*on_screen(page, x, 70))
    page.fill("#ruler-length", "1,000")
    page.click("#ruler-set")
    wait(page, "#refusal:has-text('two ways')", "#ruler-form")
    assert ask(page, "GET")["measuring"]["scale"] is None
    assert taken(page, "#ruler-length", "2,5")["scale"]["length"] == 2.5

    page.click("#axes")
    page.mouse.click(*on_screen(page, 30, 30))
    enter(page, "#axes-tilt", "1,500")
    wait(page, "#refusal:has-text('write 1500 or 1.5')", "#axes-form")
    assert taken(page, "#axes-tilt", "-12,5")["axes"]["tilt"] == -12.5


def test_fields_keep_their_ranges_and_arrow_keys(page):
    page.click("#step-measure")
    page.click("#rules summary")
    assert taken(page, "#cut-off", "0,6")["min_confidence"] == 0.6
    enter(page, "#cut-off", "6")
    wait(page, "#refusal:has-text('from 0 to 1')")
    for field, key, text in [
        ("#cut-off", "ArrowUp", "0.65"),
        ("#cut-off", "ArrowDown", "0.6"),
        ("#smoothing", "ArrowUp", "3"),
        ("#smoothing", "ArrowUp", "5"),
    ]:
        with page.expect_response("**/measuring"):
            page.press(field, key)
        assert page.input_value(field) == text
    enter(page, "#frame", "99")
    wait(page, '#stage[data-frame="5"]')
    page.press("#frame", "ArrowDown")
    wait(page, '#stage[data-frame="4"]')


def test_the_page_has_no_number_field_of_the_browser(page):
    assert page.locator("input[type=number]").count() == 0
