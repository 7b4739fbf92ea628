"""What tracking benchmarks read, and scores computed by hand or by the official formulas."""

import math
import pickle
import shutil
from dataclasses import replace
from io import BytesIO

import numpy as np
import pytest
import torch
from benchmark_files import films, tapvid_clip
from benchmarking import Toy, clip, drift, open_benchmark, score, tracked
from layouts.tapvid import as_jpeg
from layouts.tiny import two_points, write_pictures
from numpy.testing import assert_allclose
from PIL import Image

from retracker.benchmarks.baselines import stay
from retracker.benchmarks.egopoints import EgoClip
from retracker.benchmarks.report import published_rows
from retracker.benchmarks.tracking import queries_txy
from retracker.media.video import count_frames
from retracker.metrics.tapvid import THRESHOLDS
from retracker.types import Queries

NATIVE = "benchmark.resolution=native"
FOUR_ORIENTATIONS = "benchmark.four_orientations=true"


def davis(root, video, *overrides, count=1):
    (root / "tapvid_davis.pkl").write_bytes(pickle.dumps({f"goat{n}": video for n in range(count)}))
    return open_benchmark("tapvid_davis", root, *overrides)


def test_truth_is_the_stored_number_times_256_and_frames_are_resized_by_pil(tmp_path):
    points = np.random.default_rng(0).random((3, 3, 2), np.float32)
    video = np.random.default_rng(1).integers(0, 256, (3, 300, 270, 3), np.uint8)
    item = davis(tmp_path, tapvid_clip(points=points, video=video)).read(0)
    np.testing.assert_array_equal(item.tracks.numpy(), 256 * points[:2].swapaxes(0, 1).astype(np.float64))
    resized = Image.fromarray(video[1]).resize((256, 256), Image.Resampling.LANCZOS)
    np.testing.assert_array_equal(item.video[1].permute(1, 2, 0).numpy(), np.array(resized))
    assert item.queries.frame.tolist() == [0, 1] and torch.equal(item.located, item.visible)


def test_jpeg_frames_are_decoded_as_pil_does(tmp_path):
    jpegs = [as_jpeg(frame) for frame in tapvid_clip()["video"]]
    (tmp_path / "0000_of_0010.pkl").write_bytes(pickle.dumps([tapvid_clip(video=np.array(jpegs))]))
    given = open_benchmark("tapvid_kinetics", tmp_path, NATIVE).read(0).video[1]
    assert np.array_equal(given.permute(1, 2, 0), Image.open(BytesIO(jpegs[1])))


def test_strided_queries_come_frame_by_frame(tmp_path):
    rng = np.random.default_rng(3)
    points, hidden = rng.random((7, 13, 2), np.float32), rng.random((7, 13)) < 0.4
    expected = [(frame, point) for frame in (0, 5, 10) for point in range(7) if not hidden[point, frame]]
    stored = tapvid_clip(num_frames=13, points=points, occluded=hidden)
    item = davis(tmp_path, stored, "benchmark.query_mode=strided").read(0)
    frames, chosen = np.transpose(expected)
    tracks = 256 * points.astype(np.float64)
    assert np.array_equal(item.queries.frame, frames)
    assert np.array_equal(item.queries.xy, tracks[chosen, frames])
    assert np.array_equal(item.tracks.transpose(0, 1), tracks[chosen])
    assert np.array_equal(item.visible.T, ~hidden[chosen])


def test_a_point_outside_the_frame_is_queried_on_its_border_and_a_hidden_one_may_be_nowhere(tmp_path):
    stored = tapvid_clip()
    stored["points"][0], stored["points"][1, 0] = (1.001, -0.002), np.nan
    item = davis(tmp_path, stored).read(0)
    assert item.visible[:, 0].all() and queries_txy(item)[0].tolist() == [0.0, 256.0, 0.0]
    assert item.queries.xy[0].tolist() == pytest.approx([256.256, -0.512], rel=1e-6)
    assert item.tracks.isfinite().all() and not item.located[0, 1]


@pytest.mark.parametrize(("given", "size"), [("native", (6, 8)), ("512", (512, 512)), ("[10,20]", (10, 20))])
def test_another_input_size_is_a_category_of_its_own(tmp_path, given, size):
    benchmark = davis(tmp_path, tapvid_clip(), f"benchmark.resolution={given}")
    assert f"{benchmark.protocol['input']} input" in benchmark.title
    assert "not to be compared" in benchmark.protocol["category"]
    item = benchmark.read(0)
    assert item.video.shape[-2:] == size and item.queries.xy[0].tolist() == [0.25 * size[1], 0.5 * size[0]]


def test_a_set_that_is_not_whole_says_so(tmp_path):
    whole = davis(tmp_path, tapvid_clip(), count=30)
    assert whole.protocol["category"] == "standard"
    assert whole.title == "TAP-Vid DAVIS, first" and "missing_files" not in whole.protocol
    for split, keys in ((0, ("cup", "ball")), (3, ("cup", "box"))):
        content = pickle.dumps({key: tapvid_clip() for key in keys})
        (tmp_path / f"robotap_split{split}.pkl").write_bytes(content)
    part = open_benchmark("robotap", tmp_path)
    assert part.items == ["robotap_split0/cup", "ball", "robotap_split3/cup", "box"]
    assert part.protocol["missing_files"] == "robotap_split1.pkl, robotap_split2.pkl, robotap_split4.pkl"


def test_videos_are_selected_by_name(tmp_path):
    content = {"goat": tapvid_clip(3), "swan": tapvid_clip(4), "pigs": tapvid_clip(5)}
    (tmp_path / "tapvid_davis.pkl").write_bytes(pickle.dumps(content))
    benchmark = open_benchmark("tapvid_davis", tmp_path, "benchmark.videos=[pigs,swan]")
    lengths = {name: len(benchmark.read(index).video) for index, name in enumerate(benchmark.items)}
    assert lengths == {"swan": 4, "pigs": 5}


def test_max_frames_equals_a_file_of_shorter_videos(tmp_path):
    video = tapvid_clip(5)
    video["occluded"][2, 4] = False  # a point that only appears later is not queried
    limited = davis(tmp_path, video, "benchmark.max_frames=3").read(0)
    shorter = davis(tmp_path, tapvid_clip(3, video=video["video"][:3])).read(0)
    for field in ("video", "tracks", "visible"):
        assert torch.equal(getattr(limited, field), getattr(shorter, field)), field


def test_shortened_videos_are_a_category_of_their_own(tmp_path):
    benchmark = davis(tmp_path, tapvid_clip(), "benchmark.max_frames=2")
    assert "not to be compared" in benchmark.protocol["category"]


def test_four_orientations_move_a_pixel_and_its_labels_alike(tmp_path):
    video = np.zeros((3, 4, 8, 3), np.uint8)
    video[:, 1, 2] = 255
    points = np.broadcast_to(np.float32([2.5 / 8, 1.5 / 4]), (3, 3, 2))
    benchmark = davis(tmp_path, tapvid_clip(video=video, points=points), NATIVE, FOUR_ORIENTATIONS)
    for index, (x, y) in enumerate([(2.5, 1.5), (5.5, 1.5), (1.5, 2.5), (1.5, 5.5)]):
        item = benchmark.read(index)
        assert item.video[0, 0].nonzero().tolist() == [[int(y), int(x)]]
        assert item.tracks[0, 0].tolist() == item.queries.xy[0].tolist() == [x, y]


def test_each_orientation_is_a_group_of_all_selected_videos(tmp_path):
    content = {"goat": tapvid_clip(3), "swan": tapvid_clip(4), "pigs": tapvid_clip(5)}
    (tmp_path / "tapvid_davis.pkl").write_bytes(pickle.dumps(content))
    benchmark = open_benchmark("tapvid_davis", tmp_path, "benchmark.videos=[pigs,swan]", FOUR_ORIENTATIONS)
    mirrored = [index for index, group in enumerate(benchmark.groups) if group == "mirrored"]
    lengths = {benchmark.items[index]: len(benchmark.read(index).video) for index in mirrored}
    assert lengths == {"swan/mirrored": 4, "pigs/mirrored": 5}


@pytest.mark.parametrize(
    ("override", "is_subset"),
    [(NATIVE, False), ("benchmark.max_frames=2", True), ("benchmark.videos=[goat1]", True)],
)
def test_some_videos_or_their_first_frames_are_a_subset(tmp_path, override, is_subset):
    assert davis(tmp_path, tapvid_clip(), override, count=30).is_subset == is_subset


def test_no_published_result_is_comparable_with_four_orientations(tmp_path):
    plain = davis(tmp_path, tapvid_clip(), count=30)
    oriented = davis(tmp_path, tapvid_clip(), FOUR_ORIENTATIONS, count=30)
    assert any(row.comparable for row in published_rows(plain))
    assert not any(row.comparable for row in published_rows(oriented))


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("videos=[gaot0]", "did you mean goat0"),
        ("videos=goat0", "a list"),
        ("max_frames=1", "2 or more"),
        ("four_orientations='no'", "true or false"),
    ],
)
def test_a_wrong_selection_is_refused(tmp_path, override, message):
    with pytest.raises(ValueError, match=message):
        davis(tmp_path, tapvid_clip(), f"benchmark.{override}")


def test_still_points_score_as_computed_by_hand(tmp_path):
    x = np.array([[100.0, 100, 100, 100], [50, 53, 56, 59]])  # one stands still, one moves by 3 px a frame
    points = np.stack([x, np.full_like(x, 80.0)], -1) / 256
    hidden = np.array([[0, 0, 0, 0], [0, 0, 1, 0]], bool)
    scores = score(davis(tmp_path, tapvid_clip(4, points=points, occluded=hidden)), 0, stay)
    assert scores["occlusion_accuracy"] == 5 / 6
    # 3 + 2 visible points count; the mover is 3 and 9 px off in those, and visible where it should not be.
    assert [scores[f"pts_within_{t}"] for t in THRESHOLDS] == [3 / 5, 3 / 5, 4 / 5, 4 / 5, 1.0]
    assert [scores[f"jaccard_{t}"] for t in THRESHOLDS] == [3 / 8, 3 / 8, 4 / 7, 4 / 7, 5 / 6]


@pytest.mark.parametrize(("native_px", "inside"), [(0.4375, 1.0), (0.5, 0.0)])
def test_a_native_answer_is_measured_at_256(tmp_path, native_px, inside):
    """Of 128 px width, half a pixel is exactly one at 256, and that is not less than one."""
    points = np.random.default_rng(0).integers(0, 128, (5, 4, 2)) / 128
    frames = np.zeros((4, 64, 128, 3), np.uint8)
    stored = tapvid_clip(video=frames, points=points, occluded=np.zeros((5, 4), bool))
    benchmark = davis(tmp_path, stored, NATIVE)
    item = benchmark.read(0)
    for off in ([native_px, 0], [0, native_px / 2]):  # 64 px high: a quarter of a pixel is one at 256
        answer = tracked(item.tracks.float() + torch.tensor(off))
        assert benchmark.score(item, answer)["pts_within_1"] == inside


def test_robotap_also_measures_points_that_return(tmp_path):
    # Three visible frames, hidden in two, back for two: found again in the last of them only.
    hidden = np.array([[False, False, False, True, True, False, False]])
    stored = tapvid_clip(7, points=np.full((1, 7, 2), 0.5, np.float32), occluded=hidden)
    (tmp_path / "robotap_split0.pkl").write_bytes(pickle.dumps({"v": stored}))
    benchmark = open_benchmark("robotap", tmp_path)
    item = benchmark.read(0)
    answer = tracked(item.tracks.float(), item.visible)
    answer.tracks[5, 0, 0] += 16.5  # px
    assert benchmark.score(item, answer)["average_jaccard_redetection"] == pytest.approx(1 / 3, abs=1e-15)
    assert "AJ_RD" in benchmark.protocol


def test_kubric_leaves_out_tracks_with_gaps_and_hides_points_outside_the_frame(tmp_path):
    folder = tmp_path / "kubric/valid/0001"
    write_pictures(folder / "frames", [f"{t:03d}.png" for t in range(3)])
    visible, valid, tracks = np.ones((3, 6), bool), np.ones((3, 6), bool), np.full((3, 6, 2), 2.0)
    tracks[..., 0] += np.arange(6) / 2
    valid[1, 2], visible[:2, 5], tracks[1, 0, 0] = False, False, -1.0
    labels = {"point_xys": tracks, "point_visibs": visible, "point_xys_valid": valid}
    np.save(folder / "annot.npy", labels, allow_pickle=True)
    benchmark = open_benchmark("kubric_val", tmp_path, "benchmark.max_tracks=3", NATIVE)
    item = benchmark.read(0)
    assert_allclose(item.tracks.numpy(), tracks[:, [0, 3, 5]], atol=1e-6)  # of 0, 1, 3, 4, 5
    assert item.queries.frame.tolist() == [0, 0, 2] and item.visible[:, 0].tolist() == [True, False, True]
    assert score(benchmark)["tracks_left_out"] == 1
    valid[2] = False
    np.save(folder / "annot.npy", labels, allow_pickle=True)
    with pytest.raises(ValueError, match="0001/annot.npy: has no track that is labelled in every frame"):
        open_benchmark("kubric_val", tmp_path).read(0)


def write_odyssey(root, tracks, file="anno.npz", **arrays):
    folder = root / "pointodyssey/test/ani"
    write_pictures(folder / "rgbs", [f"rgb_{t:05d}.jpg" for t in range(len(tracks))], 54, 96)
    np.savez(folder / file, trajs_2d=tracks.astype(np.float32), **arrays)
    return open_benchmark("pointodyssey", root, NATIVE)


def test_pointodyssey_leaves_out_bad_points(tmp_path):
    tracks, seen, valid = np.full((10, 11, 2), 20.0), np.ones((10, 11)), np.ones((10, 11))
    tracks[..., 0] += np.arange(11)
    seen[0, 0], valid[0, 1], seen[0, 2] = 0, 0, 2  # in frame 0 hidden, not valid, without a depth
    tracks[0, 3, 1], tracks[0, 4, 1] = 0.5, np.nan  # on the edge, nowhere
    seen[7:, 5], seen[8:, 6], valid[7, 6] = 0, 0, 0  # good in 7 frames
    tracks[9, 7, 1] += 512.0  # an error
    tracks[9, 8, 1] += 511.9
    tracks[9, 9, 1] = np.inf  # officially put at 0: no jump
    item = write_odyssey(tmp_path, tracks, visibs=seen, valids=valid).read(0)
    assert (item.tracks[0, :, 0] - 20).round().int().tolist() == [8, 9, 10]
    assert item.tracks[9, 0, 1] == 54 + 32 and item.located[9].tolist() == [False, False, True]


def test_pointodyssey_takes_256_points_at_even_steps_of_any_release(tmp_path):
    tracks = np.full((8, 600, 2), 20.0)
    tracks[..., 0] = 10 + np.arange(600) / 10
    seen = np.ones((8, 600), np.float32)
    item = write_odyssey(tmp_path, tracks, file="annotations.npz", visibilities=seen).read(0)
    wanted = np.linspace(0, 599, 256).astype(np.int32)
    assert torch.equal(item.tracks[0, :, 0], torch.from_numpy(tracks[0, wanted, 0].astype(np.float32)))


def test_a_video_without_points_is_not_tracked_and_measures_nothing(tmp_path):
    benchmark = write_odyssey(tmp_path, np.full((5, 4, 2), 20.0), visibs=np.ones((5, 4)))  # good in 5 frames
    assert all(map(math.isnan, score(benchmark, 0, lambda *_: pytest.fail("asked")).values()))


def test_egopoints_places_points_out_of_view_beside_the_frame(tmp_path):
    folder = tmp_path / "ego_points/P01_01_start_1_end_5"
    write_pictures(folder / "rgbs", [f"frame_{t:010d}.jpg" for t in range(1, 6)], 48, 64)
    masks = {"valids": [1, 1, 0, 1, 0], "out_of_view": [0, 0, 1, 1, 0], "visibs": [1] * 5}
    masks |= {"vis_valids": [1] * 5, "occluded": [0] * 5}
    full = {name: np.repeat(np.array(mask, float)[:, None], 2, 1) for name, mask in masks.items()}
    np.savez(folder / "annot.npz", trajs_2d=two_points(5), **full)
    item = open_benchmark("egopoints", tmp_path, NATIVE).read(0)
    assert item.tracks[2].tolist() == [[-64.0, -48.0]] * 2  # unless its position is known
    assert item.tracks[3].tolist() == [[2.25, 2.25], [5.25, 2.25]]


def test_dynamic_replica_chooses_points_before_it_leaves_out_those_rarely_visible(root_of, tmp_path):
    root = shutil.copytree(root_of("dynamic_replica"), tmp_path / "root")

    def read(*settings):
        return open_benchmark("dynamic_replica", root, *(f"benchmark.{word}" for word in settings)).read(0)

    item, wanted = read("points=9"), films()[0].tracks[:, [0, 3, 7, 11, 15, 19, 23, 27, 31]]  # rounded down
    assert 0 < item.tracks.shape[1] and item.visible.sum(0).min() > 10 and len(read("frames=12").video) == 12
    assert all((wanted == track[:, None]).all(-1).all(0).any() for track in item.tracks.unbind(1))
    assert torch.equal(*(read("points=20", "choose=random").tracks for _ in range(2)))
    # A position that is not a number is a miss.
    path = next(root.glob("*/valid/009850-3*/trajectories/000007.pth"))
    frame = torch.load(path)
    frame["traj_2d"][:, 0] = torch.nan
    torch.save(frame, path)
    item = read()
    assert not item.located[7].any() and not item.visible[7].any() and item.tracks.isfinite().all()


def mask(*tracks):
    """One string for each point, "x" where it is set; T N."""
    return torch.tensor([[letter == "x" for letter in track] for track in tracks]).T


def ego_clip(tracks, out_of_view, occluded, **labels):
    """A clip of 512 x 512, where a unit is 2 px across."""
    return EgoClip(**vars(clip(tracks, size=512, **labels)), out_of_view=out_of_view, occluded=occluded)


@pytest.fixture
def checker(root_of):
    """Gives a function that asserts what a benchmark scores for points that stay at their queries."""

    def of(name, item):
        scores = open_benchmark(name, root_of(name)).score(item, stay(item.video, queries_txy(item)))
        return lambda **known: assert_allclose([scores[m] for m in known], [*known.values()], rtol=1e-15)

    return of


def test_pointodyssey_scores_as_computed_by_hand(checker):
    # One point moves 10 px a frame and is hidden in frames 2 and 3, one stands still and is not valid in 1.
    # Frames 1 to 5: errors 10, 20 ... 50 and four times 0. Of returns, only that of the second is found.
    item = drift(10, 6, visible=mask("xx..xx", "x.xxxx"), located=mask("xxxxxx", "x.xxxx"))
    check = checker("pointodyssey", item)
    check(pts_within_8_avg=4 / 9, pts_within_16_avg=5 / 9, delta_visible=(4 * 4 / 7 + 5 / 7) / 5)
    check(survival_16=(2 + 6) / 12, survival_50=1.0)  # 50 is not beyond 50
    check(median_error=25 / 2, median_error_visible=25 / 2)  # of 0, 10 ... 50, and of 0, 10, 40, 50
    check(redetection_1=1 / 2, redetection_4=math.nan)


def test_egopoints_scores_as_computed_by_hand(checker):
    # A point moves 8 px a frame, is out of view in frame 2 and back in 3; another stands still, once hidden.
    # Errors of frames 1, 3, 4 in units of 2 px: 4, 12, 16 and three times 0.
    tracks, shown = [[[100.0 + 8 * t, 100.0], [200.0, 200.0]] for t in range(5)], mask("xx.xx", "xx.xx")
    labels = {"visible": shown, "labelled": mask("xxxxx", "xx..x"), "located": shown}
    item = ego_clip(tracks, out_of_view=mask("..x..", "....."), occluded=mask(".....", "..x.."), **labels)
    check = checker("egopoints", item)
    check(pts_within_4_avg=3 / 6, delta_avg=3 / 5, delta_star=(4 / 6 + 5 / 6 + 6 / 6) / 3, median_error=8 / 2)
    check(in_view_accuracy=1.0, out_of_view_accuracy=0.0, delta_reidentified=0.0)  # never placed outside
    check(occlusion_accuracy=7 / 8)  # wrong in frame 2 of the first point


def test_dynamic_replica_scores_as_computed_by_hand(checker):
    # 256 px: a unit is a pixel. One point moves 20 px a frame and is hidden in frame 2, one stands still and
    # is first visible in frame 1: what counts of it are frames 2 and 3.
    check = checker("dynamic_replica", drift(20, visible=mask("xx.x", ".xxx")))
    check(delta_visible=2 / 4, delta_occluded=0.0, delta_all=2 / 5)
    check(survival_50=(3 + 4) / 8)  # 60 px off in frame 3; 40 px in frame 2, where it is hidden


@pytest.mark.parametrize(("x", "expected"), [((-1, 600), 2 / 3), ((-1, 100), 2 / 3), ((100, 512), 0)])
def test_a_point_is_reidentified_only_if_it_was_placed_out_of_view(root_of, x, expected):
    # It is out of view in frames 1 and 2, where it is placed at x; the border is in view. Then it is
    # 15 px off at 384 x 512, across and down.
    item = ego_clip([[[100.0, 100.0]]] * 5, mask(".xx.."), mask("....."), located=mask("x..xx"))
    tracks = torch.tensor([[100.0, 100], [x[0], 100], [x[1], 100], [115, 100], [100, 120]])
    found = open_benchmark("egopoints", root_of("egopoints")).score(item, tracked(tracks[:, None]))
    assert found["delta_reidentified"] == pytest.approx(expected, abs=1e-15)


def test_of_a_long_video_some_frames_are_drawn(root_of, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.benchmarks.tracking.DRAWN_FRAMES", 6)
    benchmark, item = open_benchmark("pointodyssey", root_of("pointodyssey")), drift(0.5, 60, size=64)
    path = benchmark.picture(item, tracked(item.tracks), tmp_path / "film_0.1")
    assert path.name == "film_0.1.mp4" and count_frames(path) == 6


@pytest.mark.parametrize(
    ("malformed", "told"),
    [
        (lambda a: a.map(lambda x: x[:, :1]), r"expected tracks \(4, 2, 2\) .*, got \(4, 1, 2\), \(4, 1\)"),
        (lambda a: a.map(lambda x: x[:1]), r"got \(1, 2, 2\), \(1, 2\) and \(1, 2\)"),
        (lambda a: replace(a, tracks=a.tracks / 0), "not finite"),
    ],
)
def test_a_malformed_answer_is_refused(malformed, told):
    with pytest.raises(ValueError, match=f"toy/0: .*{told}"):
        Toy([]).run_method(lambda *asked: malformed(stay(*asked)), drift(0.0))


def test_strided_queries_are_tracked_in_both_directions():
    def right(video, queries):
        """One pixel a frame to the right, and hidden before."""
        step = torch.arange(len(video))[:, None] - queries[:, 0]
        return tracked(queries[:, 1:] + step.clamp(min=0)[..., None] * torch.tensor([1, 0]), step >= 0)

    queries = Queries(xy=torch.tensor([[12.0, 20.0], [5.0, 5.0]]), frame=torch.tensor([2, 0]))
    answer = Toy([], query_mode="strided").run_method(right, drift(0.0, queries=queries))
    assert answer.visible.all() and answer.tracks[..., 0].T.tolist() == [[14, 13, 12, 13], [5, 6, 7, 8]]
