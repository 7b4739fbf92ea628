"""Each video of a tree gets its own points, and a result at a path that follows from its own."""

import re
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from retracker.media.image import write_image
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.results import read_tracks
from retracker.study.batch import studies
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.own_points import own_points
from retracker.study.project.saved_study import result_name
from retracker.study.results.following import planned_names
from retracker.study.results.inputs import Video
from retracker.study.results.output_names import note_folder, tree_root
from retracker.study.results.result_folder import ResultFolder
from retracker.study.table.study_videos import study_videos

NAMES = ("ep1/front", "ep1/wrist", "ep2/front")
VIDEOS = [Path(f"data/{name}.mp4") for name in NAMES]
RESULTS = [f"{name}_tracks.npz" for name in NAMES]
QUICK = "--save npz --jobs 1"


@pytest.fixture(autouse=True)
def tree(folder):
    frames = read_video("clip.mp4")[0]
    for n, video in enumerate(VIDEOS):
        write_video(video, frames[n : n + 2], fps=8)
    return folder


def write(path, text=""):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def write_mask(path, left):
    mask = torch.zeros(3, 64, 64, dtype=torch.uint8)
    mask[:, 16:48, left : left + 8] = 255
    write_image(path, mask)


def results(out="out"):
    return sorted(path.relative_to(out).as_posix() for path in Path(out).rglob("*.npz"))


def queries():
    return [read_tracks(f"out/{name}").queries for name in RESULTS]


def paired(entries, videos, words=("data",)):
    """The cell of a table that each video gets."""
    write("q.csv", "video,t,x,y\n" + "".join(f"{entry},0,5,5\n" for entry in entries))
    for video in videos:
        write(video)
    listed = list(map(Video, videos))
    points, _ = own_points(TrackOptions(queries=Path("q.csv")), listed, tree_root(words, videos))
    return [" ".join(points[video].rows_of) for video in listed]


def test_a_folder_of_queries_mirrors_the_videos(run):
    for n, name in enumerate(NAMES):
        write(f"queries/{name}.csv", f"t,x,y\n0,{10 + n},5\n")
    assert run(f"track data --queries queries {QUICK}") == 0
    assert [own.tolist() for own in queries()] == [[[0, 10 + n, 5]] for n in range(3)]


def test_a_table_gives_each_video_its_rows_and_names_those_of_others(run, capsys):
    rows = [
        "ep2/front;0;12,5;5;a",
        "wrist;0;11;5;a",
        "ep1/front.mp4;0;10;5;a",
        "wrist;1;9;5;b",
        "top;0;1;1;a",
    ]
    write("q.csv", "\n".join(["Video;t;x;y;name", *rows]))
    assert run(f"track data --queries q.csv {QUICK}") == 0
    assert [own[:, 1].tolist() for own in queries()] == [[10], [11, 9], [12.5]]
    assert "its rows of top are of none of these videos" in capsys.readouterr().out


def test_each_mask_gets_so_many_points_in_each_frame(run):
    write_mask("masks/ep1/front.png", 8)
    write_mask("masks/ep1/wrist.mp4.png", 16)
    write_mask("masks/ep2/front/0000.png", 24)
    write_mask("masks/ep2/front/0001.png", 32)
    assert run(f"track data --mask masks --mask-points 3 --grid-frame 0,1 {QUICK}") == 0
    assert all(own[:, 0].tolist() == [0, 0, 0, 1, 1, 1] for own in queries())
    assert [(own[:, 1] // 8).tolist() for own in queries()] == [[1] * 6, [2] * 6, [3, 3, 3, 4, 4, 4]]


def test_numbered_masks_in_the_dataset_are_no_video(run):
    for name in NAMES:
        for frame in range(2):
            write_mask(f"data/masks/{name}/{frame}.png", 8)
    assert run(f"track data --mask data/masks --mask-points 1 {QUICK}") == 0
    assert results() == RESULTS


def test_the_masks_of_a_folder_of_frames_are_named_like_its_images(run):
    Path("frames/0.png").unlink()
    write_mask("masks/frames/1.png", 8)
    write_mask("masks/frames/2.png", 24)
    assert run(f"track frames --mask masks --mask-points 1 --start 1 --end 3 {QUICK}") == 0
    assert read_tracks("out/frames_tracks.npz").queries[0, 1] // 8 == 3


@pytest.mark.parametrize(
    ("option", "files", "message"),
    [
        ("--queries q", ["q/ep1/front.csv"], "q: has no queries for 2: .*wrist.mp4, .*ep1/wrist.csv there"),
        ("--mask q", ["q/ep1/front.png", "q/wrist.png"], "q: has no mask for data.ep2.front.mp4"),
        ("--queries q.csv", ["q.csv"], "q.csv: has no rows for 2: .*call the first ep1/front"),
        ("--queries q", ["q/front.csv", "q/wrist.csv"], "front.csv fits both data.ep1.front.mp4 and"),
        ("--queries q", [*(f"q/{name}.csv" for name in NAMES), "q/ep2/front.npz"], "front.npz: each may"),
        ("--queries a.csv --queries b.csv", [], "--queries is given twice, as a.csv and as b.csv"),
        ("--mask a.png --mask b.png", [], "--mask is given twice"),
        ("--keyframes a.csv --keyframes b.csv", [], "--keyframes is given twice"),
        ("--grid-frame 0 --grid-frame 1", [], "--grid-frame is given twice"),
        ("--mask-points 5", [], "--mask-points: is for --mask"),
    ],
)
def test_nothing_is_tracked_while_a_video_lacks_its_points(run, capsys, option, files, message):
    for file in files:
        write(file, "video,t,x,y\nwrist,0,5,5\n")
    assert run(f"track data {option} --part 1/3") == 2 and not results()
    assert re.search(message, capsys.readouterr().err)


@pytest.mark.parametrize(
    ("entries", "videos"),
    [
        (["top", "day2/top"], ["data/top.mp4", "data/day2/top.mp4"]),
        (["a.avi", "a.mp4"], ["data/a.avi", "data/a.mp4"]),
        (["dose0.5", "dose0"], ["data/x/dose0.5.mp4", "data/x/dose0.mp4"]),
        ([r"..\data\a\Top.MP4", "./data/b/top"], ["data/a/top.mp4", "data/b/top.mp4"]),
        ([r"D:\lab\a\top.mp4", r"D:\lab\b\top.mp4"], ["data/a/top.mp4", "data/b/top.mp4"]),
    ],
)
def test_a_table_may_name_its_videos_by_any_end_of_their_paths(entries, videos):
    assert paired(entries, videos) == entries


def test_a_video_that_is_tracked_alone_gets_no_rows_of_its_namesakes():
    assert paired(["top", "a/top", "b/top"], ["data/b/top.mp4"], ["data/b/top.mp4"]) == ["b/top"]
    with pytest.raises(ValueError, match="has no rows for data/c/top"):
        paired(["a/top", "b/top"], ["data/c/top.mp4"], ["data/c/top.mp4"])
    with pytest.raises(ValueError, match="has no rows for data/b/top"):
        paired(["top"], ["data/top.mp4", "data/b/top.mp4"])
    with pytest.raises(ValueError, match="line 3: names no video"):
        paired(["a", "", "b"], ["data/a.mp4", "data/b.mp4"])


@pytest.mark.parametrize(
    "commands",
    [
        ["data --part 3/3", "data --part 2/3", "data --part 1/3"],
        ["data/ep2 data/ep1"],
        ["data/*/*.mp4"],
        ["data/ep2/front.mp4 --out out/ep2", "data/ep1 --out out/ep1"],
    ],
)
def test_results_mirror_the_videos_however_the_work_is_shared(run, capsys, commands):
    for words in commands:
        assert run(f"track {words} --grid 1 {QUICK}") == 0
    assert run(f"track data --grid 1 {QUICK}") == run(f"track {VIDEOS[2]} --grid 1 {QUICK}") == 0
    assert results() == RESULTS and capsys.readouterr().out.count("skipped") == 4
    assert [video.name for video in study_videos(Path("out"))] == [f"{name}.mp4" for name in NAMES]


def test_a_study_finds_the_results_of_its_subfolders(tree, run):
    assert run(f"track data --grid 1 {QUICK} --out data/tracks") == 0
    shutil.rmtree("data/tracks/.retracker")
    found = {video.name: video.result for video in study_videos(Path("data"))}
    assert found == {f"{name}.mp4": tree / f"data/tracks/{name}_tracks.npz" for name in NAMES}
    assert result_name(tree / "data/ep3/front.mp4", ResultFolder(tree / "data/tracks"), VIDEOS) == "ep3/front"


def test_a_video_keeps_its_name_beside_one_that_might_be_called_so(tree):
    videos = ["day1/top.mp4", "day1/day1_top.mp4"]
    assert planned_names(videos, Path("out"), tree) == ["day1/top", "day1/day1_top"]


def test_drawings_of_namesakes_are_told_apart(run):
    assert run(f"track data --grid 1 {QUICK} --part 1/3") == 0
    assert run(f"visualize {VIDEOS[0]} out/{RESULTS[0]}") == 0 and Path("ep1_front_visualized.mp4").exists()


def test_results_without_folders_keep_their_names(run, capsys):
    for video in VIDEOS[::2]:
        assert run(f"track {video} --grid 1 {QUICK}") == 0
    assert run(f"track data --grid 1 {QUICK}") == 0 and capsys.readouterr().out.count("skipped") == 2
    assert results() == ["ep1/wrist_tracks.npz", "ep2_front_tracks.npz", "front_tracks.npz"]
    found = ResultFolder(Path("out"))
    found.find_videos(VIDEOS)
    assert [found.of(video).name for video in VIDEOS] == ["front", "ep1/wrist", "ep2_front"]


def test_results_follow_episodes_that_exchange_their_names(run, capsys):
    assert run(f"track data --grid 1 {QUICK}") == 0
    for source, target in ("ep1", "ep3"), ("ep2", "ep1"), ("ep3", "ep2"):
        shutil.move(f"data/{source}", f"data/{target}")
    assert run(f"track data --grid 1 {QUICK}") == 0 and capsys.readouterr().out.count("skipped") == 3
    assert results() == ["ep1/front_tracks.npz", "ep2/front_tracks.npz", "ep2/wrist_tracks.npz"]


def test_the_result_of_a_replaced_video_stays_in_its_folder(run):
    assert run(f"track data --grid 1 {QUICK}") == 0
    shutil.copy("clip.mp4", VIDEOS[2])
    assert run(f"track data --grid 1 {QUICK}") == 0
    assert results() == sorted([*RESULTS, "ep2/front_earlier1_tracks.npz"])
    assert study_videos(Path("out"))[-1].name == "ep2/front.mp4 (earlier 1)"


def test_a_folder_may_have_the_name_under_which_earlier_tracks_are_kept(run):
    shutil.move("data/ep2", "data/ep1/unreviewed")
    assert run(f"track data/ep1/unreviewed data/ep1/front.mp4 --grid 1 {QUICK}") == 0
    assert results() == ["front_tracks.npz", "unreviewed_/front_tracks.npz"]


def test_a_pattern_that_meets_the_folder_of_results_skips_it(run):
    for words in ("data/ep2", "data/ep2 data/tracks"):
        assert run(f"track {words} --grid 1 {QUICK} --out data/tracks") == 0


def test_rows_that_are_paired_by_the_ends_of_their_paths_are_named():
    write("q.csv", "video,t,x,y\n/gone/day1/front.mp4,0,5,5\n/gone/day1/wrist.mp4,0,5,5\n")
    videos = [Video(str(video)) for video in VIDEOS[:2]]
    _, remark = own_points(TrackOptions(queries=Path("q.csv")), videos, Path("data/ep1").absolute())
    assert remark.endswith("front.mp4 gets the rows of /gone/day1/front.mp4")


def test_a_subfolder_of_a_studys_results_stands_for_them_all(tree, monkeypatch):
    monkeypatch.setattr(studies, "study_of", lambda args: Mock() if args.out.name == "tracks" else None)
    note_folder(tree / "tracks", "ep1/front")
    outs = [studies.for_study(TrackOptions(out=tree / "tracks" / name)).out for name in ("ep1", "trial")]
    assert outs == [tree / "tracks", tree / "tracks/trial"]
