"""A result of stills or of image files knows its images, and so do its labels, its index and SLEAP."""

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from beetles import barely_learnt, render, walk
from PIL import Image

import retracker
from retracker.__main__ import main
from retracker.detection.labels.reading import read_labelled_frames
from retracker.results.tracked_frames import source_of

PICTURES = [render(animals) for animals in walk(12)]
PHOTOS = {"arena.png": 0, "img1.png": 1, "img2.png": 2, "img3.png": 3}
FRAMES = {f"frame{t}.png": t for t in range(4)}
STILLS = "track photos --stills --out out"


@pytest.fixture(scope="module")
def model():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    return barely_learnt(tmp_path_factory.mktemp("detector"))


@pytest.fixture
def run(file, model, tmp_path, monkeypatch, capsys):
    """Run a command with the detector in an empty folder, and return what it said."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("retracker.shell.load", lambda _: model)

    def command(line, expected_code=0):
        save = [] if "--save" in line else ["--save", "npz"]
        code = main([*line.split(), *save, "--queries", str(file)])
        said = capsys.readouterr()
        assert code == expected_code, said.err
        return said.err if code else said.out

    return command


def fill(folder, pictures):
    Path(folder).mkdir(exist_ok=True)
    for name, number in pictures.items():
        Image.fromarray(PICTURES[number]).save(Path(folder, name))


def correct(run, pictures, command=STILLS):
    """Correct the images of frames 1 and 2; x is 10 times the number of their picture."""
    fill("photos", pictures)
    Path("keys.csv").write_text("t,x,y,name\n1,10,5,ann_head\n2,20,5,ann_head\n", encoding="utf-8")
    run(f"{command} --keyframes keys.csv")
    [result] = Path("out").glob("*.npz")
    return result


def labelled_pictures(labels):
    """For the x of each label, the picture that it lies on."""
    numbers = {picture.tobytes(): number for number, picture in enumerate(PICTURES)}
    return {np.nanmax(frame.points[..., 0]): numbers[frame.image.tobytes()] for frame in labels.frames}


def as_release_050(path):
    with np.load(path) as stored:
        arrays = {key: stored[key] for key in stored if key not in ("images", "checksums", "is_stills")}
    np.savez(path, **arrays | {"version": 2})


def add_one(folder, names):
    fill(folder, {names[0].replace(".png", "0.png").replace("arena0", "a"): 9})


def remove_first(folder, names):
    (folder / names[0]).unlink()


def renumber(folder, names):
    for old, new in zip(names[1:], names, strict=False):
        (folder / old).replace(folder / new)


def rename(folder, names):
    (folder / names[1]).rename(folder / "good.png")


KINDS = {
    "stills": (PHOTOS, STILLS),
    "folder": (FRAMES, "track photos --out out"),
    "pattern": (FRAMES, "track photos/frame*.png --out out"),
}


@pytest.mark.filterwarnings("ignore:.*(left out|missing)")
@pytest.mark.parametrize("change", [add_one, remove_first, renumber, rename])
@pytest.mark.parametrize("kind", KINDS)
def test_a_correction_stays_on_its_image_when_the_folder_changes(run, kind, change):
    result = correct(run, *KINDS[kind])
    change(Path("photos"), list(KINDS[kind][0]))
    assert labelled_pictures(read_labelled_frames([result])) == {10: 1, 20: 2}


@pytest.mark.parametrize("kind", KINDS)
def test_only_frames_of_a_video_have_neighbours(run, kind):
    labels = read_labelled_frames([correct(run, *KINDS[kind])])
    assert [frame.frame for frame in labels.frames] == ([None, None] if kind == "stills" else [1, 2])


@pytest.mark.parametrize("replacement", [{}, {"img1.png": 9}])
def test_an_image_that_is_gone_is_named_and_its_identical_neighbour_not_taken(run, replacement):
    result = correct(run, PHOTOS | {"img3.png": 1})
    Path("photos/img1.png").unlink()
    fill("photos", replacement)
    labels = read_labelled_frames([result])
    assert labelled_pictures(labels) == {20: 2}
    assert "missing or changed images (img1.png)" in " ".join(labels.remarks)


def test_results_and_images_can_be_moved_together(run):
    correct(run, PHOTOS)
    Path("moved").mkdir()
    for folder in ("photos", "out"):
        shutil.move(folder, "moved")
    assert labelled_pictures(read_labelled_frames(["moved/out/photos_tracks.npz"])) == {10: 1, 20: 2}


@pytest.mark.filterwarnings("ignore:.*left out")
def test_images_that_moved_alone_are_found_in_the_video_that_is_given(run):
    result = correct(run, PHOTOS)
    shutil.move("photos", "elsewhere")
    assert labelled_pictures(read_labelled_frames([result], Path("elsewhere"))) == {10: 1, 20: 2}


def test_corrections_are_found_among_stills_that_are_given_in_python(run):
    result = correct(run, PHOTOS)
    video = retracker.StoredVideo.of(retracker.Stills(["photos/img2.png", "photos/img1.png"]))
    assert labelled_pictures(read_labelled_frames([result], video)) == {10: 1, 20: 2}


def test_stills_of_an_earlier_release_are_known_by_their_index(run):
    as_release_050(result := correct(run, PHOTOS))
    fill("photos", {"a.png": 9})
    assert labelled_pictures(read_labelled_frames([result])) == {10: 1, 20: 2}


def test_the_order_is_said_to_be_a_guess_if_no_images_are_recorded(run):
    as_release_050(result := correct(run, *KINDS["folder"]))
    assert "does not record its images" in " ".join(read_labelled_frames([result]).remarks)


def test_the_keyframes_of_a_result_follow_their_stills_of_any_size(run):
    result = correct(run, PHOTOS)
    Image.new("RGB", (8, 300)).save("photos/a.png")
    run(f"track photos --stills --out again --keyframes {result}")
    keyframes = retracker.read_tracks("again/photos_tracks.npz").keyframes
    assert keyframes[:, 1:3].tolist() == [[2, 10], [3, 20]]


def test_a_result_in_python_keeps_its_images_through_a_file(model, file, tmp_path):
    fill(tmp_path, PHOTOS)
    files = [tmp_path / name for name in reversed(PHOTOS)]
    retracker.read_detector(file).find(model, retracker.Stills(files)).save(tmp_path / "out" / "a.npz")
    result = retracker.read_tracks(tmp_path / "out" / "a.npz")
    assert (result.images, result.is_stills) == (tuple(str(file.resolve()) for file in files), True)


@pytest.mark.parametrize("kind", ["stills", "folder"])
def test_tracks_are_drawn_on_the_images_that_were_tracked(run, kind):
    result = retracker.read_tracks(correct(run, *KINDS[kind]))
    add_one(Path("photos"), list(KINDS[kind][0]))
    assert np.array_equal(torch.stack(list(source_of(result, "photos"))).permute(0, 2, 3, 1), PICTURES[:4])


def test_a_result_whose_rows_were_cut_can_still_be_saved(run):
    result = retracker.read_tracks(correct(run, *KINDS["folder"]))
    rows = {name: getattr(result, name)[:3] for name in ("tracks", "visible", "confidence", "reason")}
    replace(result, **rows).save("cut.npz")
    assert retracker.read_tracks("cut.npz").images == result.images


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("photos --start 8 --stride 2", [8, 10]),
        ("photos/frame1*.png --stills", [1, 10, 11]),
        ("photos/frame10.png photos/frame9.png", [9, 10]),
    ],
)
def test_sleap_shows_the_images_that_were_tracked(run, words, shown):
    sleap = pytest.importorskip("sleap_io")
    fill("photos", {f"frame{t}.png": t for t in range(12)})
    run(f"track {words} --out out --save slp")
    [project] = Path("out").glob("*.slp")
    images = [frame.image for frame in sleap.load_slp(str(project)).labeled_frames]
    assert np.array_equal(images, [PICTURES[t] for t in shown])


@pytest.mark.filterwarnings("ignore:.*left out")
def test_sleap_shows_the_other_stills_if_the_first_is_bad(run):
    sleap = pytest.importorskip("sleap_io")
    fill("photos", PHOTOS)
    Path("photos/arena.png").write_bytes(b"")
    run(f"{STILLS} --save slp")
    images = [frame.image for frame in sleap.load_slp("out/photos_tracks.slp").labeled_frames]
    assert np.array_equal(images, PICTURES[1:4])


def index_of(name):
    lines = Path(f"out/{name}_tracks_images.csv").read_text(encoding="utf-8").splitlines()
    return [line.split(",")[1] for line in lines[1:]]


def written():
    return sorted(path.name for path in Path("out").glob("[!.]*"))


@pytest.mark.parametrize("later", [{"b.png": 5}, {"a.png": 5}, {"0.png": 5, "a.png": 1}, {"b.png": 1}])
def test_all_files_of_other_stills_are_kept_with_their_index(run, later):
    fill("photos", {"a.png": 1})
    run(f"{STILLS} --save npz,csv")
    shutil.rmtree("photos")
    fill("photos", later)
    run(STILLS)
    earlier = [f"photos_earlier1_tracks{ending}" for ending in (".csv", ".npz", "_images.csv")]
    assert written() == [*earlier, "photos_tracks.npz", "photos_tracks_images.csv"]
    assert (index_of("photos_earlier1"), index_of("photos")) == (["a.png"], list(later))


def test_stills_that_are_added_at_the_end_replace_the_result(run):
    for name in ("a.png", "b.png"):
        fill("photos", {name: 1})
        run(STILLS)
    assert written() == ["photos_tracks.npz", "photos_tracks_images.csv"]


def test_a_larger_result_of_the_same_stills_is_kept_with_an_index(run):
    fill("photos", {"a.png": 1})
    run(STILLS)
    run(f"{STILLS} --animals 1")
    assert index_of("photos_earlier1") == index_of("photos") == ["a.png"]


@pytest.mark.parametrize("added", [{}, {"b.png": 2}])
def test_an_edited_index_stays(run, added):
    fill("photos", {"a.png": 1})
    run(STILLS)
    Path("out/photos_tracks_images.csv").write_text("frame,image,note\n0,mine,fox\n", encoding="utf-8")
    fill("photos", added)
    run(STILLS)
    assert index_of("photos") == ["mine"]


def test_a_missing_index_is_written_without_another_search(run):
    fill("photos", {"a.png": 1})
    run(f"{STILLS} --save csv")
    Path("out/photos_tracks_images.csv").unlink()
    assert "which is done" in run(f"{STILLS} --save csv")
    assert index_of("photos") == ["a.png"]


@pytest.mark.parametrize("images", ["photos", "photos/*.png"])
def test_bad_photographs_are_named_at_once_and_cost_no_other(run, images):
    fill("photos", PHOTOS)
    run("track photos --stills --out whole")
    Path("photos/arena.png").write_bytes(b"")
    Path("photos/img2.png").write_bytes(Path("photos/img2.png").read_bytes()[:200])
    with pytest.warns(UserWarning, match=r"(?s)2 of 4 images.*arena\.png.*img2\.png"):
        run(f"track {images} --stills --out out --save npz,mp4,review")
    [result, whole] = map(retracker.read_tracks, [*Path("out").glob("*.npz"), "whole/photos_tracks.npz"])
    assert torch.equal(result.tracks[1::2], whole.tracks[1::2])
    assert (result.reason[::2] == retracker.Reason.NOT_TRACKED).all()


def test_stills_of_which_none_can_be_read_are_refused(tmp_path):
    for name in ("a.png", "b.png"):
        (tmp_path / name).write_text("no image", encoding="utf-8")
    with pytest.raises(ValueError, match=r"a\.png.*b\.png"):
        retracker.Stills(tmp_path).size()


def test_a_table_of_one_photograph_does_not_correct_the_first(run):
    fill("photos", {"a.png": 1, "b.png": 2})
    Path("b.csv").write_text("axis-0,axis-1,name\n5,5,ann_head\n", encoding="utf-8")
    assert "with t = 1" in run(f"{STILLS} --keyframes b.csv", expected_code=2)


def test_a_result_whose_corrected_images_have_all_changed_names_them(run):
    result = correct(run, PHOTOS)
    fill("photos", {"img1.png": 9, "img2.png": 9})
    other = [retracker.Label("head", 0, 5, 5, video=retracker.StoredVideo.of(PICTURES))]
    assert "missing or changed images" in " ".join(read_labelled_frames([other, result]).remarks)


@pytest.mark.parametrize("moved", [["img1.png"], ["img1.png", "img2.png"], list(PHOTOS)])
def test_corrected_photographs_are_found_among_their_namesakes_below_a_folder(run, moved):
    result = correct(run, PHOTOS)
    Path("archive/checked").mkdir(parents=True)
    fill("archive/another", {"img1.png": 7, "img2.png": 8})
    for name in moved:
        shutil.move(f"photos/{name}", "archive/checked")
    fill("photos", {"img1.png": 9})
    assert labelled_pictures(read_labelled_frames([result], Path("archive"))) == {10: 1, 20: 2}


def test_labels_are_not_said_to_go_to_the_folder_that_their_photographs_have_left(run):
    result = correct(run, PHOTOS)
    shutil.copytree("photos", "archive/photos")
    fill("photos", dict.fromkeys(PHOTOS, 9))
    assert "its labels go to" not in " ".join(read_labelled_frames([result] * 2, Path("archive")).remarks)


@pytest.mark.parametrize(("moved", "frames"), [("photos", [1, 2]), ("photos/frame2.png", [1])])
def test_corrected_frames_stay_in_their_video_when_files_move(run, moved, frames):
    result = correct(run, FRAMES, "track photos --out out")
    Path("archive").mkdir()
    shutil.move(moved, "archive/renamed" if moved == "photos" else "archive")
    assert [one.frame for one in read_labelled_frames([result], Path()).frames] == frames


def test_results_whose_images_have_all_changed_are_refused_with_that_reason(run):
    result = correct(run, PHOTOS)
    fill("photos", dict.fromkeys(PHOTOS, 9))
    with pytest.raises(ValueError, match="missing or changed images"):
        read_labelled_frames([result] * 2)
