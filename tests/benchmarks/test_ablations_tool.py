"""tools/ablations.py: its variants are real settings, and its table shows paired differences."""

import ablations
import pytest

from retracker.checkpoint import load
from retracker.configuration import compose_config, to_dict


def videos(*jaccards):
    scores = {"average_pts_within_thresh": 0.8, "occlusion_accuracy": 0.9}
    return {f"video{index}": scores | {"average_jaccard": value} for index, value in enumerate(jaccards)}


def test_the_table_is_as_computed_by_hand():
    # The changes are -1, -2 and -3: their standard error is 1 / sqrt(3), and t is 4.30 for two degrees.
    scores = {ablations.BASELINE: {"A": videos(0.2, 0.5, 0.8)}, "off": {"A": videos(0.19, 0.48, 0.77)}}
    assert ablations.markdown_table(scores).splitlines()[2:] == [
        "| all stages on | 50.0 |  | 80.0 | 90.0 |",
        "| off | 48.0 | -2.0 ± 2.5 | 80.0 | 90.0 |",
    ]


def test_a_single_video_gives_no_interval():
    assert ablations.paired_change(videos(0.6), videos(0.5)) == "+10.0"


def test_every_override_of_a_stage_changes_how_tiny_tracks():
    packaged = load("tiny").tracking
    for variant, overrides in ablations.VARIANTS.items():
        cfg = compose_config("eval", [*ablations.DAVIS, *overrides])
        if any(override.startswith("tracking.") for override in overrides):
            assert packaged.override(to_dict(cfg.tracking)) != packaged, variant


def test_missing_data_is_reported_in_one_line(tmp_path, capsys):
    assert ablations.main(["--data-root", str(tmp_path), "--out", str(tmp_path)]) == 2
    assert "tapvid_davis.pkl" in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.slow
def test_every_variant_gets_a_row(tmp_path, capsys):
    assert ablations.main(["--out", str(tmp_path), "--also", "limit=1"]) == 0
    rows = capsys.readouterr().out.splitlines()[2:]
    assert [row.split(" | ")[0].removeprefix("| ") for row in rows] == list(ablations.VARIANTS)
