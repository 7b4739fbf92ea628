"""A camera uses a file name again: each recording keeps its result, and has its row."""

import json
import random
import shutil
from pathlib import Path

import av
import numpy as np
import pytest

from retracker import host, summarise
from retracker.media.files import lock_file, write_npz
from retracker.media.image import write_image
from retracker.media.video import read_video

TRACK = "track study --points 0,30,30 --names back --out study/tracks --jobs 1 --save "
VIDEO = Path("study/00001.avi")

pytestmark = pytest.mark.usefixtures("folder")


def record(day, path=VIDEO, num_frames=4):
    """Uncompressed, so that all days have one size. A row tells its day by the duration of a frame."""
    Path(path).parent.mkdir(exist_ok=True, parents=True)
    with av.open(str(path), "w") as file:
        stream = file.add_stream("rawvideo", rate=day, width=64, height=64, pix_fmt="gray")
        for frame in read_video("clip.mp4")[0][:num_frames, 0].numpy():
            file.mux(stream.encode(av.VideoFrame.from_ndarray(np.roll(frame, day, 0), "gray")))


def rows(folder="study"):
    return {row["video"]: round(4 / row["duration_s"]) for row in summarise(folder).rows}


def files():
    paths = Path("study/tracks").glob("[!.]*")
    return {
        one.name: np.load(one)["tracks"].tobytes() if one.suffix == ".npz" else one.read_bytes()
        for one in paths
    }


def renamed(before, name):
    return {file.replace("00001", name): content for file, content in before.items()}


@pytest.mark.parametrize("formats", ["npz", "csv", "npz,csv,mp4,deeplabcut"])
@pytest.mark.parametrize("num_frames", [3, 4, 5])
def test_each_day_keeps_its_files_and_nothing_piles_up(run, formats, num_frames):
    record(1)
    assert run(TRACK + formats) == 0
    monday = files()
    record(2, num_frames=num_frames)
    for points in ("0,30,30", "0,30,30", "0,20,20"):
        assert run(TRACK.replace("0,30,30", points) + formats) == 0
        assert files().items() > renamed(monday, "00001_earlier1").items() and len(files()) == 2 * len(monday)


@pytest.mark.parametrize("measured", ["study", "study/tracks"])
def test_three_days_have_three_rows(run, measured):
    for day in (1, 2, 3):
        record(day)
        run(TRACK + "npz,csv,deeplabcut")
    assert rows(measured) == {"00001.avi": 3, "00001.avi (earlier 1)": 1, "00001.avi (earlier 2)": 2}
    [note] = summarise(measured).notes
    assert "00001.avi (earlier 1), 00001.avi (earlier 2)" in note and "move its result files away" in note
    VIDEO.unlink()
    assert sorted(rows(measured).values()) == [1, 2, 3]


def test_a_new_video_does_not_get_the_row_of_the_earlier_one(run):
    record(1)
    run(TRACK + "npz")
    record(2)
    assert rows() == {"00001.avi (earlier 1)": 1}
    assert summarise("study").notes[0] == "Left out 00001.avi: not tracked."


@pytest.mark.parametrize("formats", ["csv", "npz,csv"])
@pytest.mark.parametrize("name", ["00001", "monday"])
def test_a_video_that_comes_back_has_its_result_again(run, capsys, formats, name):
    record(1)
    run(TRACK + formats)
    monday = files()
    record(2)
    run(TRACK + formats)
    record(1, VIDEO.with_stem(name))
    capsys.readouterr()
    assert run(TRACK + formats) == 0 and "visible in" not in capsys.readouterr().out
    assert files().items() > renamed(monday, name).items() and len(files()) == 2 * len(monday)


@pytest.mark.parametrize("seed", range(4))
def test_whatever_happens_to_the_names_each_recording_has_one_row(run, seed):
    rng, at, tracked = random.Random(seed), {}, set()
    for _ in range(8):
        name, day = rng.choice(["a.avi", "b.avi"]), rng.randint(1, 4)
        if former := next((other for other in at if at[other] == day), None):
            Path("study", former).replace(Path("study", name))
            del at[former]
        else:
            record(day, Path("study", name))
        at[name] = day
        assert run(TRACK + "npz,csv") == 0
        tracked.add(day)
        table = rows()
        assert sorted(table.values()) == sorted(tracked) and table.items() >= at.items()
        assert len(files()) == 2 * len(tracked) and {f"{one[0]}_tracks.csv" for one in at} <= files().keys()


def test_the_earlier_result_can_give_the_queries(run):
    record(1)
    run(TRACK + "npz")
    record(2)
    assert run("track study --queries study/tracks/00001_tracks.npz --save npz --out study/tracks") == 0
    assert rows() == {"00001.avi": 2, "00001.avi (earlier 1)": 1}


def test_a_result_that_cannot_make_way_is_not_replaced(run):
    record(1)
    run(TRACK + "npz")
    record(2)
    with lock_file(Path("study/tracks/.retracker/00001_earlier1.lock")):
        assert run(TRACK + "npz") == 0
    assert rows() == {"00001.avi": 2, "00001.avi (earlier 1)": 1}


def test_making_way_that_is_killed_is_finished_under_one_name(run, monkeypatch):
    replace = host.replace

    def dying(source, target):
        if target.name == "00001_earlier1_tracks.npz":
            raise SystemExit(137)
        replace(source, target)

    record(1)
    run(TRACK + "npz,csv")
    monday = files()
    record(2)
    with monkeypatch.context() as patch:
        patch.setattr(host, "replace", dying)
        assert run(TRACK + "npz,csv") == 137
    assert run(TRACK + "npz,csv") == 0 and files().items() > renamed(monday, "00001_earlier1").items()


@pytest.mark.parametrize("formats", ["csv", "npz,csv"])
@pytest.mark.parametrize("lost", ["contents", "record"])
def test_a_result_with_a_record_of_version_1_or_with_none_is_kept(run, formats, lost):
    record(1)
    run(TRACK + formats)
    monday = files()
    note = Path("study/tracks/.retracker/00001.json")
    entries = json.loads(note.read_text())
    del entries["video"]
    note.write_text(json.dumps(entries | {"version": 1}))
    assert run(TRACK + formats) == 0 and files() == monday
    if lost == "record":
        shutil.rmtree(note.parent)
    record(2)
    assert run(TRACK + formats) == 0
    assert set(files().values()) > set(monday.values())


def test_a_result_that_knows_only_the_size_makes_way_for_a_video_of_another(run):
    record(1)
    run(TRACK + "npz")
    shutil.rmtree("study/tracks/.retracker")
    result = Path("study/tracks/00001_tracks.npz")
    write_npz(result, **dict(np.load(result)) | {"video_sample": None})
    record(2, num_frames=5)
    run(TRACK + "npz")
    assert rows()["00001.avi (earlier 1)"] == 1


def test_a_folder_of_frames_may_grow_but_other_frames_are_another_video(run):
    def track(day, num_frames):
        for t, frame in enumerate(read_video("clip.mp4")[0][:num_frames]):
            write_image(Path(f"study/{t}.png"), frame.roll(day * t, 1))
        assert run(TRACK + "npz --fps 1") == 0
        return sorted(row["duration_s"] for row in summarise("study/tracks").rows)

    assert [track(1, 3), track(1, 4), track(2, 5), track(1, 5)] == [[3], [4], [4, 5], [5, 5]]
    assert len(files()) == 2
