"""An export that lacks tracks says which, in every format, for one video and for all."""

import io
import json
import zipfile
from threading import Event

from test_more_frames import PARTS, detected, label_a_new_part, set_parts

from retracker.demo.downloads import FORMATS, UNLEARNT


def lacks(page, kind="csv"):
    """What the download of the video says, after a check that that of all videos says the same."""
    one, every = (page.client.get(f"{page.url}/download/{kind}?spread=1&all={n}") for n in (0, 1))
    remarks = json.loads(one.raise_for_status().headers["retracker-remarks"])
    sentences = [line for remark in remarks for line in remark.splitlines()[1:]]
    name = f"street_tracks{'_incomplete' * bool(sentences)}{FORMATS[kind].ending}"
    assert name in one.headers["content-disposition"]
    archive = zipfile.ZipFile(io.BytesIO(every.raise_for_status().content))
    assert name in archive.namelist()
    for sentence in sentences:
        assert sentence in archive.read("NOTES.txt").decode()
        assert sentence in every.headers["retracker-remarks"]
    return sentences


def give(page, num_frames):
    detected(PARTS, num_frames).save(page.folder / "a.npz")
    page.client.post(f"{page.url}/points/table?name=a.npz", content=(page.folder / "a.npz").read_bytes())


def test_a_dragged_point_is_incomplete_in_every_format_until_it_is_tracked(page):
    page.add(0, [40, 30])
    page.add(2, [60, 30])
    page.ask("POST", "/points/fixed", t=2, xy=[20, 30])
    page.track()
    assert lacks(page) == []
    page.correct(1, 3, [45, 30])
    page.correct(2, 5, [65, 30])
    for kind in FORMATS:
        assert lacks(page, kind) == [
            "Not tracked in 2 of the frames from 4 to 5: #1",
            "Corrections have not reached the frames around them: #2",
        ]
    page.track()
    assert lacks(page) == []


def test_a_detector_s_missing_frames_count_only_if_they_are_chosen(page):
    give(page, 5)
    assert lacks(page) == []
    page.ask("PUT", "/span", first=1, last=5)
    assert lacks(page) == ["Not tracked in frame 5: nose, back, tail"]


def test_a_correction_spreads_first(page):
    give(page, 6)
    page.correct(1, 3, [45, 30])
    assert lacks(page) == []


def remarks(page):
    return json.loads(page.client.get(f"{page.url}/download/csv").headers["retracker-remarks"])


def test_a_part_that_the_detector_has_not_learnt_is_named_and_is_no_lack(page):
    give(page, 6)
    label_a_new_part(page)
    assert (lacks(page), remarks(page)) == ([], [f"{UNLEARNT}: ear"])
    assert page.tracks().names == (*PARTS, "ear")


def test_such_a_part_leaves_the_export_with_its_name_and_keeps_its_label(page):
    give(page, 6)
    label_a_new_part(page)
    set_parts(page, *PARTS)
    assert (remarks(page), page.tracks().names) == ([], PARTS)
    assert all(lacks(page, kind) == [] for kind in FORMATS)
    assert page.ask("GET")["changed"][-1]["anchors"] == [[0, 50, 50]]


def test_a_video_that_is_only_labelled_is_incomplete(page):
    label_a_new_part(page)
    assert "Not tracked at all: nose, back, tail" in remarks(page)[0]


def test_a_download_during_tracking_says_so(page, monkeypatch):
    is_halfway, may_go_on = Event(), Event()

    def report(_job, step, _found):
        if step.t == 3:
            is_halfway.set()
            may_go_on.wait()

    page.add(0, [40, 30])
    monkeypatch.setattr("retracker.demo.worker.report", report)
    page.ask("POST", "/track")
    try:
        assert is_halfway.wait(300)
        said = lacks(page)
    finally:
        may_go_on.set()
    assert said == ["The video was still being tracked", "Not tracked in 2 of the frames from 4 to 5: #1"]
