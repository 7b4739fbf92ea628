"""tools/ablations.py: its variants are real settings, and its table shows paired differences."""

import ablations
import numpy as np

from retracker.benchmarks.synthetic import SyntheticValBenchmark
from retracker.checkpoint import load
from retracker.configuration import compose_config, to_dict
from retracker.media.video_writer import write_video


def test_the_table_is_as_computed_by_hand():
    # The videos change by -1, -2 and -3: their standard error is 1 / sqrt(3), and t is 4.30 for two degrees.
    # The clicks change by -1.5 and -2.5: their standard error is 0.5, and t is 12.71 for one degree.
    baseline = np.array([[20.0, 20.0], [50.0, 50.0], [80.0, 80.0]])
    off = baseline - [[0.5, 1.5], [1.5, 2.5], [2.5, 3.5]]
    scores = {ablations.BASELINE: {"right": baseline}, "off": {"right": off}}
    assert ablations.markdown_table("A", scores).splitlines()[2:] == [
        "| all stages on | 50.0 |  |  |  |",
        "| off | 48.0 | -2.0 | 6.4 | 2.5 |",
    ]


def test_a_single_video_gives_no_interval():
    assert ablations.half_width(np.array([10.0])) == ""


def test_each_click_is_scored_by_itself(sample, tmp_path):
    """A point that stays is right only after the click that follows its label's one jump."""
    write_video(tmp_path / "clip.mp4", [sample.video[0]] * 8, 10)
    tracks = np.array([10.0] * 2 + [40.0] * 6)[:, None, None].repeat(2, -1)
    np.savez(tmp_path / "clip.npz", tracks=tracks, visible=np.ones((8, 1), bool))
    words = [
        "benchmark=tracks_folder",
        f"data_root='{tmp_path}'",
        f"outputs='{tmp_path}/out'",
        "tracker=stay",
    ]
    scores = ablations.score_videos([*words, "benchmark.clicks=2", "baselines=[]", "worst=0"])
    np.testing.assert_allclose(scores["right"], [[100 / 7, 100]])


def test_every_override_of_a_stage_changes_how_tiny_tracks():
    packaged = load("tiny").tracking
    for variant, overrides in ablations.VARIANTS.items():
        cfg = compose_config("eval", [*ablations.DAVIS, *overrides])
        if any(override.startswith("tracking.") for override in overrides):
            assert packaged.override(to_dict(cfg.tracking)) != packaged, variant


def test_missing_data_is_reported_in_one_line(tmp_path, capsys):
    assert ablations.main(["--data-root", str(tmp_path), "--out", str(tmp_path)]) == 2
    assert "tapvid_davis.pkl" in capsys.readouterr().err.splitlines()[-1]


def test_every_variant_gets_a_row(sample, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(SyntheticValBenchmark, "read", lambda *_: sample)  # a short and small clip
    assert ablations.main(["--out", str(tmp_path), "--also", "limit=1"]) == 0
    rows = capsys.readouterr().out.splitlines()[2:]
    assert [row.split(" | ")[0].removeprefix("| ") for row in rows] == list(ablations.VARIANTS)
