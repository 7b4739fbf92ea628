"""The table of a study in the app: a camera's setup, and the same numbers as the command's."""

import csv
import json
from shutil import copyfile

import pytest
import torch
from test_demo_browser import address, chromium, errors, on_screen, on_server, page  # noqa: F401 -- fixtures

import retracker
from retracker.__main__ import main
from retracker.demo.summary import _for_page
from retracker.study.table.notes import ON_DOUBTS

ZONE = {"name": "nest", "centre": [40, 40], "radius": 6}
RULER = {"ends": [[0, 0], [10, 0]], "length": 5, "unit": "cm"}


@pytest.fixture
def walk(tmp_path):
    """A detector's result for the clip: the centre goes from x = 30 to 50, at 8 frames/s."""
    tracks = torch.tensor([[[40.0 + 4 * t, 40], [20 + 4 * t, 40]] for t in range(6)])
    visible = torch.ones(6, 2, dtype=torch.bool)
    about = {"names": ("nose", "tail"), "individuals": ("", ""), "size": (96, 128), "fps": 8.0}
    result = retracker.TrackResult(tracks=tracks, visible=visible, confidence=0.95 * visible, **about)
    result.save(tmp_path / "walk_tracks.npz")
    return tmp_path / "walk_tracks.npz"


class Study:
    def __init__(self, client):
        self.client = client
        self.urls = [
            f"/api/sessions/{one['session']}" for one in client.get("/api/workspace").json()["videos"]
        ]

    def ask(self, n, method, path, **body):
        return self.client.request(method, self.urls[n] + path, json=body).raise_for_status().json()

    def table(self, **choices):
        reply = self.client.post("/api/workspace/summary", json=choices).raise_for_status()
        return json.loads(reply.text.splitlines()[-1])

    def column(self, heading):
        return [row[heading] for row in csv.DictReader(self.table()["csv"].splitlines())]


@pytest.fixture
def study(make_app, clip, walk, tmp_path):
    """Three namesakes in subfolders. Two are tracked, and the first has a setup."""
    for name in "abc":
        (tmp_path / "mice" / name).mkdir(parents=True)
        copyfile(clip, tmp_path / "mice" / name / "day.mp4")
    client = pytest.importorskip("starlette.testclient", reason="needs httpx2").TestClient
    with client(make_app(None, videos=tmp_path / "mice")) as connected:
        study = Study(connected)
        for url in study.urls[:2]:
            connected.post(f"{url}/points/table?name={walk.name}", content=walk.read_bytes())
        study.ask(0, "PUT", "/ruler", **RULER)
        study.ask(0, "PUT", "/measuring", zones=[ZONE], fps=2, smoothing=5)
        yield study


def test_the_app_and_the_command_write_the_same_tables(study, tmp_path):
    table = study.table(part="nose", bin_s=1)
    words = ["measure", tmp_path / "mice", "--part", "nose", "--bin", 1, "--positions", "--out", tmp_path]
    assert main(list(map(str, words))) == 0
    assert table["csv"].encode() == (tmp_path / "mice_summary.csv").read_bytes()
    assert study.client.get(table["positions"]).content == (tmp_path / "mice_positions.csv").read_bytes()


def test_the_command_measures_a_closed_video_with_its_setup(study, tmp_path):
    before = study.table()["csv"]
    study.ask(0, "DELETE", "")
    assert retracker.summarise(tmp_path / "mice").text == before


def test_units_that_differ_never_share_a_column(study):
    assert (study.column("distance_cm"), study.column("distance_px")) == (["10", ""], ["", "20"])


def test_the_notes_name_an_untracked_video_and_one_with_another_setup(study):
    left_out, setups = study.table()["notes"]
    assert "c/day.mp4" in left_out
    assert "b/day.mp4" in setups


def test_the_notes_say_what_a_video_that_was_not_set_up_lacks(study):
    setups = study.table()["notes"][-1]
    assert setups.endswith("setup 1 for a/day.mp4, setup 2 (no scale and no zones) for b/day.mp4.")


def test_the_whole_setup_replaces_that_of_other_videos(study):
    study.ask(1, "PUT", "/measuring", axes={"origin": [5, 6], "tilt": 0, "flip_y": True})
    study.ask(0, "POST", "/camera", apply=True)
    first, *others = (study.ask(n, "GET", "")["measuring"] | {"camera": None} for n in range(3))
    assert others == [first, first]
    assert study.column("mean_speed_cm_per_s") == ["4", "4"]


@pytest.mark.parametrize(
    ("method", "path", "body", "heading", "expected"),
    [
        ("PUT", "/span", {"first": 1, "last": 4}, "distance_cm", "6"),
        ("PUT", "/points/2/wrong", {"stretches": [[0, 5]]}, "part", "nose without tail"),
    ],
)
def test_the_table_follows_an_edit(study, method, path, body, heading, expected):
    study.table()  # which the app remembers
    study.ask(0, method, path, **body)
    assert study.column(heading)[0] == expected


def test_a_fixed_point_is_no_part_of_the_body(study):
    study.ask(0, "POST", "/points/fixed", t=0, xy=[5, 5])
    study.ask(0, "PUT", "/points/3/name", name="feeder")
    assert study.column("distance_cm")[0] == "10"


def test_clicked_points_without_names_get_a_row_each(open_page, clip):
    video = open_page(clip)
    video.add(0, [40, 40], [80, 60], [60, 20])
    video.track()
    study = Study(video.client)
    assert study.column("animal") == ["1", "2", "3"]
    video.ask("PUT", "/points/2/name", name="ball")
    assert study.column("animal") == ["1", "ball", "3"]
    assert not any("differ" in note for note in study.table()["notes"])


def test_the_distance_of_two_points_is_a_curve(study):
    study.ask(0, "PUT", "/measuring", distances=[[1, 2]])
    assert study.ask(0, "GET", "/motion")["distances"] == [{"points": [1, 2], "distance": [10] * 6}]


def test_invalid_zones_are_refused(study):
    line = {"name": "a", "corners": [[0, 0], [1, 1], [2, 2]]}
    crossed = {"name": "a", "corners": [[0, 0], [9, 0], [0, 9], [9, 9]]}
    for zones in ([crossed], [ZONE | {"radius": 0}], [ZONE | {"name": " "}], [line], [{"name": "a"}], 3):
        assert study.client.put(f"{study.urls[0]}/measuring", json={"zones": zones}).status_code == 400, zones


def test_a_drawn_zone_is_in_the_table_whose_path_leads_back_to_the_video(page, walk):  # noqa: F811
    page.set_input_files("#file", walk)
    page.wait_for_selector("body[data-step=review]")
    page.click("#step-measure")
    page.click("#zone")
    page.select_option("#zone-shape", "circle")
    box = page.locator("#stage").bounding_box()
    for height in (0.5, 0.95):  # around the whole walk
        page.mouse.click(box["x"] + box["width"] / 2, box["y"] + height * box["height"])
    page.keyboard.type("<b>nest\n")
    page.wait_for_selector("#zone-list li")
    page.click("#summary-open")
    page.wait_for_selector("#summary-table td")
    headings, cells = (page.locator(f"#summary-table {kind}").all_inner_texts() for kind in ("th", "td"))
    assert cells[headings.index("time in <b>nest (s)")] == "0.750"
    page.click("#summary-paths button")
    page.wait_for_selector("#summary", state="hidden")


def test_a_stray_click_adds_no_point_and_a_scale_of_zero_gets_its_reason(page, walk):  # noqa: F811
    page.set_input_files("#file", walk)
    page.wait_for_selector("body[data-step=review]")
    page.click("#step-measure")
    page.mouse.click(*on_screen(page, 100, 80))
    page.click("#measure")
    for x in (10, 30):
        page.mouse.click(*on_screen(page, x, 80))
    page.keyboard.type("0\n")
    page.wait_for_selector("#refusal:has-text('above 0')")
    page.keyboard.type("5\n")
    page.wait_for_selector("#measure:has-text('Change scale')")
    assert len(on_server(page)) == 2

    # However long the notes are, the paths keep their height, and can be scrolled to.
    page.set_viewport_size({"width": 1366, "height": 650})
    page.click("#summary-open")
    page.wait_for_selector("#summary-paths canvas")
    page.evaluate("document.getElementById('summary-notes').innerHTML = '<p>A<br>note</p>'.repeat(12)")
    assert page.locator("#summary-paths").evaluate("paths => paths.clientHeight >= paths.scrollHeight")
    page.click("#summary-paths button")
    page.wait_for_selector("#summary", state="hidden")


@pytest.mark.parametrize("note", ON_DOUBTS.values(), ids=ON_DOUBTS)
def test_the_page_names_no_key_of_a_setups_file(note):
    assert "(" not in _for_page(note).replace("({names})", "")
