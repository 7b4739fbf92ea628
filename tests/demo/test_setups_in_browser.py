"""A camera's setup in a real browser, as a user meets it."""

import csv
from threading import Event

import pytest
from test_demo_browser import address, chromium, errors, press  # noqa: F401 -- fixtures
from test_demo_cameras import (  # noqa: F401
    BUMP,
    BUMPED,
    HEIGHT,
    OTHER,
    RULER,
    SAME,
    SMALL,
    TIME,
    WIDTH,
    ZONE,
    filmed,
    folder,
)

from retracker.study.setup.placer import Placer

# ruff: noqa: F811 -- the fixtures are arguments, too


@pytest.fixture
def make_app(make_app, folder):
    """The server of ``address`` opens the study."""
    return lambda hosts: make_app(hosts, videos=folder)


class Tab:
    def __init__(self, context, address):
        self.page = context.new_page()
        self.address = address
        self.answer = ""  # to a prompt
        self.questions = []
        self.page.on(
            "dialog", lambda dialog: self.questions.append(dialog.message) or dialog.accept(self.answer)
        )
        self.keys = [
            one["session"] for one in self.page.request.get(f"{address}api/workspace").json()["videos"]
        ]

    def ask(self, n, method, path="", **body):
        reply = self.page.request.fetch(
            f"{self.address}api/sessions/{self.keys[n]}{path}", method=method, data=body or None
        )
        assert reply.ok, reply.text()
        return reply.json()

    def set_up(self, *, is_shared=True):
        self.ask(0, "PUT", "/ruler", **RULER)
        self.ask(0, "PUT", "/measuring", zones=[ZONE])
        if is_shared:
            self.ask(0, "POST", "/camera", apply=True)

    def measuring(self, n):
        return self.ask(n, "GET")["measuring"]

    def show(self, n):
        self.page.goto("about:blank")
        self.page.goto(f"{self.address}#{self.keys[n]}")
        self.wait('#stage[data-frame="0"]', "body[data-step=review]")
        self.page.click("#step-measure")

    def wait(self, *selectors):
        for selector in selectors:
            self.page.wait_for_selector(selector)

    def on_screen(self, x, y):
        box = self.page.locator("#stage").bounding_box()
        scale = min((box["width"] - 24) / WIDTH, (box["height"] - 24) / HEIGHT)
        return box["x"] + box["width"] / 2 + (x - WIDTH / 2) * scale, box["y"] + box["height"] / 2 + (
            y - HEIGHT / 2
        ) * scale

    def click(self, *positions):
        for xy in positions:
            self.page.mouse.click(*self.on_screen(*xy))

    def edit(self, path, act):
        with self.page.expect_response(f"**{path}") as reply:
            act()
        return reply.value.json()

    def open_table(self):
        self.page.click("#summary-open")
        self.wait("#summary-table td")

    def download(self, button):
        with self.page.expect_download() as download:
            self.page.click(button)
        return download.value.path()

    def column(self, heading):
        self.open_table()
        rows = csv.DictReader(self.download("#summary-save").read_text().splitlines())
        self.page.click("#summary-close")
        return [row[heading] for row in rows]


@pytest.fixture
def new_tab(chromium, address, errors):
    with chromium.new_context(viewport={"width": 1440, "height": 900}) as context:
        context.set_default_timeout(120_000)  # ms: many tests may share a processor
        context.on("weberror", lambda raised: errors.append(str(raised.error)))
        yield lambda: Tab(context, address)
    assert errors == []


@pytest.fixture
def tab(new_tab):
    return new_tab()


def test_unmoved_videos_are_not_listed_as_moved(tab):
    tab.set_up()
    tab.ask(BUMPED, "POST", "/camera/place")
    tab.ask(0, "DELETE")  # the others were once placed by way of a moved video
    tab.show(SMALL)
    tab.wait("#camera-state:has-text('another size')")
    tab.open_table()
    notes = tab.page.locator("#summary-notes p").all_inner_texts()
    assert [note for note in notes if "moved" in note] == [
        "The camera has moved in 2.mp4. The setup has followed it."
    ]


def test_a_zone_that_is_drawn_while_the_setup_is_being_placed_stays_where_it_was_drawn(tab, monkeypatch):
    tab.set_up()
    drawn, place = Event(), Placer.place
    monkeypatch.setattr(Placer, "place", lambda *arguments: drawn.wait(120) and place(*arguments))
    tab.show(BUMPED)
    tab.wait("#camera-state:has-text('yet to be found')")
    tab.page.click("#zone")
    tab.click((50, 50), (100, 50), (100, 100))
    with tab.page.expect_request("**/measuring"):
        tab.page.keyboard.type("door\n")
    drawn.set()
    tab.wait("#zone-list li:has-text('door')")
    for n, shift in ((BUMPED, 0), (0, BUMP)):
        nest, door = tab.measuring(n)["zones"]
        assert door["corners"][0] == pytest.approx([50 + shift, 50], abs=1)
        assert nest["centre"] == pytest.approx([160 - BUMP + shift, 120], abs=1)


def test_an_edit_does_not_overtake_stop_sharing_while_that_waits_for_placing(tab, monkeypatch):
    tab.set_up()
    removed, place = Event(), Placer.place
    monkeypatch.setattr(Placer, "place", lambda *arguments: removed.wait(120) and place(*arguments))
    tab.show(BUMPED)
    tab.page.click("#camera-leave")
    with tab.page.expect_request("**/measuring"):
        tab.page.click("[aria-label='Remove the zone nest']")
    tab.measuring(0)  # by its answer, the server has both requests
    removed.set()
    tab.page.wait_for_selector("#zone-list li", state="detached")
    assert tab.measuring(0)["zones"] == [ZONE]


def test_zones_are_renamed_and_removed_in_a_moved_video_without_shifting_the_others(tab):
    tab.set_up()
    tab.ask(0, "PUT", "/measuring", zones=[ZONE | {"name": "first"}, ZONE | {"radius": 9}])
    tab.show(BUMPED)
    tab.wait("#camera-state:has-text('has moved')")
    tab.page.click("#zone-list button:has-text('nest')")
    tab.page.fill("#zone-name", "den #2")
    press(tab.page, "Enter")
    tab.wait("#zone-list li:has-text('den #2')")
    tab.edit("/measuring", lambda: tab.page.click("[aria-label='Remove the zone first']"))
    assert tab.measuring(0)["zones"] == [ZONE | {"name": "den #2", "radius": 9}]


def test_removing_a_zone_while_another_is_renamed_spoils_no_third(tab):
    tab.ask(0, "PUT", "/measuring", zones=[ZONE | {"name": name} for name in ("first", "second", "third")])
    tab.show(0)
    tab.page.click("#zone-list button:has-text('second')")
    tab.page.click("[aria-label='Remove the zone first']")
    tab.page.wait_for_selector("#zone-form", state="hidden")
    assert [zone["name"] for zone in tab.measuring(0)["zones"]] == ["second", "third"]


def test_sharing_counts_the_videos_that_get_the_setup_and_those_that_have_it(tab):
    tab.set_up(is_shared=False)
    tab.show(0)
    for tab.answer, words in (
        ("4", "with 1 other video"),
        (" 2", "with 2 other videos"),
        ("", "with 4 other videos"),
    ):
        tab.page.click("#camera")
        tab.wait(f"#toast:has-text('{words}')")
    asked = [question.partition(" for ")[2].partition("?")[0] for question in tab.questions[1::2]]
    assert asked == ["1 other video (4.mp4)", "1 other video (2.mp4)", "2 other videos (1.mp4, 3.mp4)"]


def test_i_in_the_first_frame_and_o_in_the_last_overrule_the_trial(tab):
    tab.ask(0, "PUT", "/measuring", trial={"start_s": 0.5, "duration_s": 1})
    tab.show(0)
    tab.edit("/span", lambda: press(tab.page, "i"))
    assert (tab.column("trial_start_s")[0], tab.column("duration_s")[0]) == ("0", "1")
    press(tab.page, "End")
    tab.wait('#stage[data-frame="19"]')
    tab.edit("/span", lambda: press(tab.page, "o"))
    assert tab.column("duration_s")[0] == "2"
    tab.edit("/span", lambda: tab.page.click("#span-label"))
    assert (tab.column("trial_start_s")[0], tab.column("duration_s")[0]) == ("0.5", "1")


def test_the_scale_begins_in_centimetres_and_a_third_click_moves_an_end(tab):
    tab.show(0)
    tab.page.click("#measure")
    tab.click((20, 100), (200, 100), (220, 100))
    tab.page.fill("#ruler-length", "40")
    reply = tab.edit("/ruler", lambda: press(tab.page, "Enter"))
    scale = reply["measuring"]["scale"]
    assert (scale["length"], scale["unit"], len(reply["order"])) == (40, "cm", 2)
    assert [x for x, _ in scale["ends"]] == pytest.approx([20, 220], abs=0.5)


def test_the_speed_of_rest_stays_what_it_is_when_the_unit_changes(tab):
    tab.set_up()
    tab.ask(0, "PUT", "/measuring", rest={"speed": 2, "duration_s": 1})
    tab.show(0)
    tab.page.click("#measure")
    tab.click((10, 100), (310, 100))
    tab.page.fill("#ruler-length", "300")
    tab.page.select_option("#ruler-unit", "mm")
    tab.page.click("#ruler-set")
    tab.page.click("#rules summary")
    tab.wait("#rest-unit:has-text('mm/s')")
    assert tab.page.input_value("#rest-speed") == "20"


def test_move_back_leads_to_the_setup_as_it_was_drawn_while_following_is_off(tab):
    tab.set_up()
    tab.show(BUMPED)
    tab.wait("#camera-state:has-text('has moved')")
    tab.ask(BUMPED, "POST", "/camera/drag", step=[1, 0, 5, 0])
    tab.wait("#setup-back")
    tab.edit("/camera/placing", lambda: tab.page.click("#placing"))
    assert tab.edit("/camera/drag", lambda: tab.page.click("#setup-back"))["measuring"]["zones"] == [ZONE]


def test_a_saved_setup_is_opened_and_placed(tab, tmp_path):
    tab.set_up(is_shared=False)
    tab.show(0)
    (tmp_path / "setup.yaml").write_bytes(tab.download("#setup-save").read_bytes())
    tab.show(BUMPED)
    with tab.page.expect_file_chooser() as chooser:
        tab.page.click("#setup-open")
    chooser.value.set_files(tmp_path / "setup.yaml")
    tab.wait("#camera-state:has-text('has moved')")
    measuring = tab.measuring(BUMPED)
    assert measuring["zones"][0]["centre"] == pytest.approx([160 - BUMP, 120], abs=1)
    assert (measuring["scale"]["length"], measuring["scale"]["unit"]) == (30, "cm")


def test_a_file_that_was_edited_by_hand_changes_its_whole_camera(tab, tmp_path):
    tab.set_up()
    (tmp_path / "setup.yml").write_text(
        "video: 0.mp4\nzones:\n- name: arm #2\n  centre: [50, 60]\n  radius: 9\n"
    )
    tab.show(SAME)
    tab.page.set_input_files("#file", tmp_path / "setup.yml")
    tab.wait("#zone-list li:has-text('arm #2')")
    assert tab.measuring(0)["zones"] == [{"name": "arm #2", "centre": [50, 60], "radius": 9}]
    tab.edit("/undo", lambda: tab.page.click("#undo"))
    assert tab.measuring(0)["zones"] == [ZONE]


def test_the_visits_are_downloaded_although_another_tab_has_opened_the_table(tab, new_tab):
    tab.set_up()
    for one in (tab, new_tab()):
        one.show(0)
        one.open_table()
    tab.page.bring_to_front()
    assert len(tab.download("#summary-visits").read_text().splitlines()) == 1 + 5


@pytest.mark.parametrize("where", ["table", "video"])
def test_one_click_confirms_a_setup_that_could_not_be_placed(tab, where):
    tab.set_up()
    tab.show(OTHER)
    tab.wait("#camera-state:has-text('does not match')")
    if where == "table":
        tab.open_table()
        tab.page.click("#summary-paths .primary")
        tab.wait("#summary-notes:has-text('confirmed')")
        tab.page.click("#summary-close")
    else:
        tab.page.click("#setup-confirm")
    tab.wait("#camera-state:has-text('moved or confirmed')")
    assert tab.column(TIME) == ["0.8"] * 5
