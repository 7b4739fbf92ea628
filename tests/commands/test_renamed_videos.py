"""A result belongs to a video's contents, and each result in a folder has a row or a note."""

import errno
import os
import re
import shutil
from contextlib import contextmanager
from pathlib import Path

import av
import numpy as np
import pytest

from retracker import host, summarise
from retracker.media.files import lock_file, write_npz
from retracker.media.labels.tracked_video import tracked_video
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.study.results.following import follow_videos, planned_names

TRACK = "track study --points 0,30,30 --names back --save npz,csv --out study/tracks --jobs 1"
FRAMES = {"a.mp4": 4, "b.mp4": 6}  # by their durations, the rows tell which video they are of
MOVES = {"renamed": ["a.mp4 c.mp4"], "exchanged": ["a.mp4 c.mp4", "b.mp4 a.mp4", "c.mp4 b.mp4"]}


def film(path, num_frames):
    Path(path).parent.mkdir(exist_ok=True, parents=True)
    write_video(Path(path), read_video("clip.mp4")[0][:num_frames], fps=8)


def rename(*steps):
    for old, new in map(str.split, steps):
        Path("study", new).parent.mkdir(exist_ok=True)
        Path("study", old).rename(Path("study", new))


def exchange():
    rename(*MOVES["exchanged"])


def rows(folder="study"):
    return {row["video"]: round(8 * row["duration_s"]) for row in summarise(folder).rows}


def notes(folder="study"):
    return " ".join(summarise(folder).notes)


def files():
    """The contents of the results, but for the path in an .npz."""
    paths = Path("study/tracks").glob("[!.]*")
    return {
        one.name: np.load(one)["tracks"].tobytes() if one.suffix == ".npz" else one.read_bytes()
        for one in paths
    }


@pytest.fixture(autouse=True)
def _study(run, capsys):
    for name, num_frames in FRAMES.items():
        film(f"study/{name}", num_frames)
    assert run(TRACK) == 0
    capsys.readouterr()


@pytest.mark.parametrize("measured", ["study", "study/tracks"])
def test_after_an_exchange_of_names_each_row_has_its_own_animal(measured):
    exchange()
    assert (rows(measured), notes(measured)) == ({"a.mp4": 6, "b.mp4": 4}, "")


def test_results_that_know_only_the_size_of_their_video_follow_it():
    """As those of release 0.7.0."""
    for file in Path("study/tracks").glob("*.npz"):
        write_npz(file, **dict(np.load(file)) | {"video_sample": None})
    exchange()
    assert rows() == {"a.mp4": 6, "b.mp4": 4}


def test_a_size_alone_gives_no_result_to_another_uncompressed_video(run):
    def record(path, level):
        with av.open(path, "w") as file:
            stream = file.add_stream("rawvideo", rate=8, width=64, height=64, pix_fmt="gray")
            for _ in range(3):
                file.mux(
                    stream.encode(av.VideoFrame.from_ndarray(np.full((64, 64), level, np.uint8), "gray"))
                )

    record("study/rat1.avi", 10)
    assert run(TRACK) == 0
    result = Path("study/tracks/rat1_tracks.npz")
    write_npz(result, **dict(np.load(result)) | {"video_sample": None})
    Path("study/rat1.avi").rename("archived.avi")
    record("study/rat2.avi", 20)
    assert rows() == FRAMES


def test_a_renamed_result_names_its_present_video_and_still_gives_other_formats(run, capsys):
    exchange()
    run(TRACK)
    assert tracked_video(Path("study/tracks/a_tracks.npz")).path == "../a.mp4"
    capsys.readouterr()
    assert (
        run(TRACK.replace("npz,csv", "npz,deeplabcut")) == 0 and "visible in" not in capsys.readouterr().out
    )


def test_results_without_records_follow_their_videos_too(run):
    shutil.rmtree("study/tracks/.retracker")
    exchange()
    run(TRACK)
    assert [len(np.load(f"study/tracks/{name}_tracks.npz")["tracks"]) for name in "ab"] == [6, 4]


def test_a_file_that_is_moved_out_of_the_way_is_named(run, capsys):
    Path("study/tracks/c_tracks.csv").write_text("mine")
    rename("a.mp4 c.mp4")
    run(TRACK)
    assert "c_tracks is kept as c_earlier1_tracks" in capsys.readouterr().out


def test_measuring_renames_no_file():
    before = files()
    exchange()
    rows()
    assert files() == before


def test_tracking_gives_all_formats_the_present_names_without_tracking_again(run, capsys):
    before = files()
    exchange()
    assert run(TRACK) == 0 and capsys.readouterr().out.count("done before") == 2
    assert files() == {{"a": "b", "b": "a"}[name[0]] + name[1:]: content for name, content in before.items()}


@pytest.mark.parametrize("hashed_bytes", [0, 2**26], ids=["large", "small"])
def test_a_video_that_is_renamed_twice_stays_done(run, capsys, monkeypatch, hashed_bytes):
    monkeypatch.setattr("retracker.media.files.HASHED_BYTES", hashed_bytes)
    monkeypatch.setattr("retracker.study.results.result_folder.HASHED_BYTES", hashed_bytes)
    run(TRACK)
    for steps in (["a.mp4 x/m.mp4", "b.mp4 y/m.mp4"], ["x control", "y treated"]):
        rename(*steps)
        capsys.readouterr()
        assert run(TRACK) == 0 and capsys.readouterr().out.count("done before") == 2
    assert rows() == {"control/m.mp4": 4, "treated/m.mp4": 6}


def test_a_new_video_under_a_former_name_replaces_no_result(run):
    rename("a.mp4 c.mp4")
    film("study/a.mp4", 5)
    assert run(TRACK.replace("track study", "track study/a.mp4")) == 0
    assert rows() == {"a.mp4": 5, "b.mp4": 6, "c.mp4": 4}


def test_the_result_of_a_video_that_another_has_replaced_is_kept(run):
    before = files()
    Path("study/b.mp4").replace("study/a.mp4")
    assert rows() == {"a.mp4": 6, "a.mp4 (earlier 1)": 4}
    assert run(TRACK) == 0
    assert files() == {name.replace("a_", "a_earlier1_").replace("b_", "a_"): before[name] for name in before}


@pytest.mark.parametrize("num_moves", range(10))
def test_renaming_that_is_killed_is_finished_by_the_next_run(run, monkeypatch, num_moves):
    before, replace, moves = files(), host.replace, []

    def dying(source, target):
        if "_tracks" in target.name and moves.append(target) is None and len(moves) == num_moves + 1:
            raise SystemExit(137)
        replace(source, target)

    exchange()
    monkeypatch.setattr(host, "replace", dying)
    assert run(TRACK) == 137
    assert rows() == {"a.mp4": 6, "b.mp4": 4}
    assert run(TRACK) == 0
    assert files() == {{"a": "b", "b": "a"}[name[0]] + name[1:]: content for name, content in before.items()}


@contextmanager
def held_open(name):
    """Windows neither renames nor replaces a file that another program has open."""
    replace = os.replace

    def refusing(source, target):
        if name in (source.name, target.name) and Path("study/tracks", name).exists():
            error = PermissionError(errno.EACCES, "it is in use", str(source))
            error.winerror = 32
            raise error
        replace(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "replace", refusing)
        yield


def follow():
    return follow_videos(Path("study/tracks"), sorted(Path("study").glob("*.mp4")))


@pytest.mark.parametrize(
    ("name", "cause"),
    [("a_tracks.csv", "it is in use"), ("a_tracks.npz", "it is open in another program or write-protected")],
)
def test_a_file_that_cannot_be_renamed_is_named_with_the_cause(run, capsys, name, cause):
    rename("a.mp4 c.mp4")
    with held_open(name):
        run(TRACK)
    failure = f"a_tracks could not follow its video to {Path('study/c.mp4')}"
    assert capsys.readouterr().out.count(f"{failure} ({Path('study/tracks', name)}: {cause})") == 1


def test_a_result_that_another_job_is_writing_is_named():
    rename("a.mp4 c.mp4")
    with lock_file(Path("study/tracks/.retracker/a.lock")):
        [remark] = follow()
    assert re.match(r"a_tracks could not .* \(another job is writing it\)", remark)


def test_a_result_that_is_left_waiting_for_its_name_is_named():
    exchange()
    with held_open("a_tracks.csv"):
        _, remark = follow()
    assert re.match(r"b_renaming_tracks could not .* \(a_tracks is in the way\)", remark)


def test_a_folder_in_which_nothing_can_be_renamed_is_named():
    rename("a.mp4 c.mp4")
    Path("study/tracks/.retracker/..writing").mkdir()  # the lock of all names cannot be opened
    [remark] = follow()
    assert remark.startswith(f"could not rename the results in {Path('study/tracks')} ")


@pytest.mark.parametrize("name", ["a_tracks.csv", "a_tracks.npz"])
@pytest.mark.parametrize("steps", MOVES.values(), ids=MOVES)
def test_renaming_is_finished_once_the_file_is_closed(name, steps):
    before = files()
    rename(*steps)
    with held_open(name):
        follow()
    follow()
    stems = {round(8 * row["duration_s"]): Path(row["video"]).stem for row in summarise("study").rows}
    assert files() == {stems[FRAMES[f"{old[0]}.mp4"]] + old[1:]: content for old, content in before.items()}


@pytest.mark.parametrize("name", ["a_tracks.csv", "a_tracks.npz"])
@pytest.mark.parametrize(("move", "stuck"), [("renamed", "a"), ("exchanged", "ab")])
def test_tracking_while_a_file_cannot_be_renamed_loses_no_result(run, name, move, stuck):
    before = {content for file, content in files().items() if file[0] in stuck}
    rename(*MOVES[move])
    with held_open(name):
        run(TRACK.replace("0,30,30", "0,20,20"))
    follow()
    assert before <= set(files().values())


@pytest.mark.parametrize("steps", [[], ["a.mp4 c.mp4"]], ids=["none has moved", "another has moved"])
def test_a_result_is_read_once_to_find_the_moved_videos(monkeypatch, steps):
    load, opened = np.load, []

    def noting(file, **options):
        opened.append(Path(file).name)
        return load(file, **options)

    rename(*steps)
    monkeypatch.setattr(np, "load", noting)
    planned_names(list(map(str, Path("study").glob("*.mp4"))), Path("study/tracks"))
    assert opened.count("b_tracks.npz") == 1


def test_a_result_that_gives_the_queries_keeps_its_name(run):
    rename("a.mp4 c.mp4")
    assert run("track study/c.mp4 --queries study/tracks/a_tracks.npz --save npz --out study/tracks") == 0
    assert {"a_tracks.npz", "c_tracks.npz"} <= files().keys()


def test_without_the_records_results_count_and_an_earlier_one_is_no_animal():
    shutil.rmtree("study/tracks/.retracker")
    shutil.copy("study/tracks/a_tracks.npz", "study/tracks/a_earlier1_tracks.npz")
    assert rows() == FRAMES
    assert rows("study/tracks") == {"a_tracks.npz": 4, "b_tracks.npz": 6}
    assert notes() == "Left out tracks/a_earlier1_tracks.npz: replaced by a later result."


def test_a_video_may_be_named_like_an_earlier_result(run):
    rename("a.mp4 b_earlier1.mp4")
    run(TRACK)
    assert rows() == {"b_earlier1.mp4": 4, "b.mp4": 6}


@pytest.fixture
def from_a_laptop(run):
    film("laptop/c.mp4", 5)
    assert run(TRACK.replace("study", "laptop")) == 0


@pytest.mark.usefixtures("from_a_laptop")
def test_a_result_that_is_copied_in_with_its_video_has_a_row():
    shutil.copy("laptop/tracks/c_tracks.npz", "study/tracks")
    shutil.copy("laptop/c.mp4", "study/d.mp4")
    assert (rows(), notes()) == (FRAMES | {"d.mp4": 5}, "")


@pytest.mark.usefixtures("from_a_laptop")
@pytest.mark.parametrize("name", ["c_tracks.npz", "old/more/c_tracks.npz", "third.npz", "c_tracks.csv"])
def test_every_other_result_has_a_note_in_a_study_and_a_row_among_results(name):
    Path("study/tracks", name).parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(f"laptop/tracks/c_tracks{name[-4:]}", f"study/tracks/{name}")
    assert rows() == FRAMES and f"Left out tracks/{name}: " in notes()
    assert rows("study/tracks") == FRAMES | ({name: 5} if name.endswith("npz") else {})


def test_a_copy_of_a_result_is_no_further_animal():
    shutil.copy("study/tracks/a_tracks.npz", "study/tracks/a_tracks - Copy.npz")
    assert rows("study/tracks") == FRAMES and "a_tracks - Copy.npz" in notes("study/tracks")


def test_arrays_that_are_no_result_get_no_note():
    np.savez("study/calibration.npz", matrix=np.eye(3))
    assert notes() == ""
