"""The frames among a folder's files, and their order, however people and programs name them."""

import warnings
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from retracker.media.series import find_series, order_listed

# Hypothesis looks for what holds its generator, and cannot see it: conftest.py has frozen those objects.
pytestmark = pytest.mark.filterwarnings("error", "ignore:It looks like `register_random`")
quick = settings(max_examples=60, derandomize=True, deadline=None, database=None)
words = st.text("abcxyzÄöé細胞 _()#", max_size=6)


def found(names):
    return [path.name for path in find_series([Path(name) for name in sorted(names)], "folder")]


def png(stems):
    return [f"{stem}.png" for stem in stems.split("|")]


SERIES = {
    "unpadded": png("f8|f9|f10|f11"),
    "padding outgrown": png("f98|f99|f100"),
    "hyphens": png("f-1|f-2|f-10"),
    "negative": png("t-2|t-1|t0|t1"),
    "all negative": png("t_-10|t_-9|t_-8"),
    "decimals": png("t_0|t_0.25|t_0.5|t_0.75|t_1|t_1.25"),
    "decimal commas": png("0,5s|0,75s|1,0s"),
    "even decimals": png("0.0|0.3|0.6|0.9|1.2|1.5|1.8|2.1|2.4|2.7"),
    "decimals that count down": png("1.9|3.8|5.7"),
    "a point before the counter": png("v1.8|v1.9|v1.10|v1.11"),
    "epoch": png("1305031102.911|1305031102.943|1305031102.979|1305031103.011"),
    "seconds and milliseconds": png("7_900|7_950|8_0|8_50"),
    "units": png("0m30s|0m45s|1m00s|10m00s"),
    "days and hours": png("day1_09h|day1_12h|day2_09h|day2_12h"),
    "timecode": png("00_00_01_23|00_00_01_24|00_00_02_00|00_00_02_01"),
    "fractions of seconds": png("12-00-49.25|12-00-56.25|12-01-03.25|12-01-10.25"),
    "fractions left out where zero": png("2024-01-31T23-59-52|2024-01-31T23-59-59.5|2024-02-01T00-00-07"),
    "fractions without separators": png("20240131_190508.316|20240201_070143.316|20240201_185818.316"),
    "minutes and fractions": png("07-46.130|07-57.130|08-08.130|08-19.130"),
    "time without separators": png("120057|120058|120059|120100|120101"),
    "overnight": png("20240131_090000|20240131_100000|20240201_090000|20240201_100000"),
    "day first": png("31.01.2024|01.02.2024|02.02.2024"),
    "month first": png("12-31-2023|01-01-2024|01-02-2024"),
    "screenshots": png(
        "Shot 2024-01-31 at 11.59.58 AM|Shot 2024-01-31 at 12.00.03 PM|Shot 2024-01-31 at 1.00.00 PM"
    ),
    "a reading before the counter": png("37.2C_001|36.9C_002|37.0C_003"),
    "counter and time": png("1_0ms|2_33ms|3_67ms"),
    "copies": png("image|image (2)|image (3)"),
    "letters": png("view_ay|view_az|view_ba"),
    "hexadecimal": png("f09|f0a|f0b|f0c|f0d|f0e|f0f|f10"),
    "remarks": png("1_start|2_jump|3|4_landing"),
    "hashes": png("f_1.rf.9a3c|f_2.rf.e17|f_3.rf.0b"),
    "a mended frame": png("f1|f2|f3_fixed|f4"),
    "case and Unicode forms": png("Ma\u0308use1|mäuse2|MÄUSE3"),
    "formats": ["1.jpg", "2.JPEG", "3.png"],
    "a square": png("m²1|m²2"),
}


@pytest.mark.parametrize("names", SERIES.values(), ids=SERIES)
def test_a_series_is_put_in_order_without_a_word(names):
    assert found(names) == names


@pytest.mark.parametrize(
    ("names", "remark"),
    [
        (png("IMG_9998|IMG_9999|IMG_0001|IMG_0002"), "start over; IMG_9998.png"),
        (png("23-59-50|23-59-55|00-00-00|00-00-05"), "start over; 23-59-50.png"),
        (png("23-59-50.1|23-59-55.1|00-00-00.1|00-00-05.1"), "start over; 23-59-50.1.png"),
        (png("1|2|3|5|6|7|11"), "no frames numbered 4, 8 to 10"),
    ],
)
def test_numbers_that_jump_are_told(names, remark):
    with pytest.warns(UserWarning, match=remark):
        assert found(names) == names


@pytest.mark.parametrize(
    "stray", png("background|f|f003 copy|f003 (1)|f003_mask|f000_dark|mask2") + ["f002.jpg"]
)
def test_a_stray_file_is_left_out_by_name(stray):
    frames = png("f001|f002|f003|f004")
    with pytest.warns(UserWarning, match="left out") as told:
        assert found([*frames, stray]) == frames
    assert stray in str(told[0].message)


@pytest.mark.parametrize(
    ("names", "pattern"),
    [
        (png("t0_ch0|t0_ch1|t0_ch2|t1_ch0|t1_ch1|t1_ch2"), "t*_ch0.png"),
        (png("left1|left2|right1|right2"), "left*.png"),
        (png("1_gfp|1_rfp|2_gfp|2_rfp"), "*_gfp.png"),
        (png("1_gfp|2_rfp|3_gfp|4_rfp"), "*_gfp.png"),
        (png("1_w1|2_w2|3_w1|4_w2"), "*_w1.png"),
        (png("1_0|1_1|2_0|2_1|3_0|3_1"), "*_0.png"),
        (png("cam1.01|cam1.02|cam2.01|cam2.02"), "cam1.*.png"),
        (png("cam1_1001|cam1_1034|cam2_1003|cam2_1002"), "cam1_*.png"),
        (png("00_00_00|00_00_01|00_01_00|00_01_01|00_02_00|00_02_01"), "00_*_00.png"),
        ([f"s{s}_t{t}.png" for s in (1, 2) for t in range(10)], "s1_t*.png"),
        (png("01|02|1|2"), "*.png"),
        (["1.png", "2.png", "1.tif", "2.tif"], "*.png"),
    ],
)
def test_two_series_are_refused_with_a_pattern_for_one(names, pattern):
    with pytest.raises(ValueError, match="folder: holds more than one series") as told:
        found(names)
    assert f'"{pattern}"' in str(told.value)


@pytest.mark.parametrize("names", [png("after|before"), png("cat1|dog2|bird3"), png("one|two|three|mask1")])
def test_names_without_an_order_are_refused(names):
    with pytest.raises(ValueError, match="give no order"):
        found(names)


def test_a_list_is_put_in_order_unless_it_was_arranged():
    one, two, ten = frames = [Path("nowhere", name) for name in png("9|10|11")]
    assert order_listed(sorted(frames), "list") == frames
    with pytest.warns(UserWarning, match="in the order of their numbers"):
        assert order_listed([two, one, ten], "list") == frames
    for arranged in ([ten, two, one], [one, two, one], [Path("before.png"), Path("after.png")]):
        assert order_listed(arranged, "list") == arranged


def test_frames_may_be_numbered_by_their_folders():
    frames = [Path(f"t{t}", "image.png") for t in (9, 10, 11)]
    assert order_listed(sorted(frames), "list") == frames


@quick
@given(words, words, st.integers(0, 2000), st.integers(1, 50), st.integers(2, 30), st.integers(0, 6))
def test_any_counter_is_found(before, after, start, step, count, width):
    names = [f"{before}{start + step * t:0{width}d}{after}.tif" for t in range(count)]
    assert found(names) == names


@quick
@given(
    st.datetimes(datetime(2000, 1, 1), datetime(2040, 1, 1)),
    st.integers(1, 100_000),
    st.sampled_from(["%Y%m%d_%H%M%S", "%Y-%m-%dT%H-%M-%S.%f", "%d.%m.%Y %H.%M.%S", "%Yy%mm%dd_%Hh%Mm%Ss"]),
)
def test_any_timestamps_are_put_in_order(start, step_s, form):
    names = [f"cam2_{start + timedelta(seconds=step_s * t):{form}}.jpg" for t in range(12)]
    assert found(names) == names


@quick
@given(
    st.integers(2, 12),
    st.integers(2, 4),
    st.sampled_from(["t{t}_c{c}", "{c}_{t:03d}", "{t}-{c}", "w{c}t{t}"]),
)
def test_channels_are_never_woven_into_one_video(num_frames, num_channels, form):
    names = [form.format(t=t, c=c) + ".tif" for t in range(num_frames) for c in range(num_channels)]
    with pytest.raises(ValueError, match="more than one series"):
        found(names)


@settings(quick, max_examples=300)
@given(st.lists(st.text("0129-._ ptc²٣", min_size=1, max_size=7), min_size=1, max_size=6, unique=True))
def test_any_names_give_frames_or_one_sentence_and_no_file_is_dropped_in_silence(stems):
    names = [f"f{stem}.png" for stem in stems]
    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        try:
            frames = found(names)
        except ValueError as error:
            assert str(error).startswith("folder: ")
            return
    assert len(set(frames)) == len(frames) and set(frames) <= set(names)
    assert len(frames) == len(names) or "left out" in str(told[0].message)
