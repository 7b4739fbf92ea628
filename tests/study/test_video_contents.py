"""Which file a known video is, after files were renamed, copied or replaced."""

from pathlib import Path
from random import Random

import pytest

from retracker.media.files import sample_of
from retracker.study.results.contents import KnownVideo, moved_videos


@pytest.fixture
def moves(tmp_path, monkeypatch):
    """Both arguments give each file's contents; a capital letter is known only by its size."""
    monkeypatch.setattr("retracker.study.results.contents.has_packets_of_one_size", lambda _: False)

    def write(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text.lower())
        return [tmp_path.resolve() / name for name in files]

    def find(before, after):
        known = {
            name: KnownVideo(str(path), len(text), sample_of(path) if text.islower() else "")
            for (name, text), path in zip(before.items(), write(before), strict=True)
        }
        for one in known.values():
            Path(one.place).rename(tmp_path / f"away{len(list(tmp_path.iterdir()))}")
        moved = moved_videos(known, write(after))
        return {name: video.relative_to(tmp_path.resolve()).as_posix() for name, video in moved.items()}

    return find


CASES = {
    "unmoved": ({"a": "x", "b": "y"}, {"a": "x", "b": "y"}, {}),
    "a copy beside it": ({"a": "x"}, {"copy": "x", "a": "x"}, {}),
    "replaced": ({"a": "x"}, {"a": "y"}, {}),
    "another of its size": ({"a": "x"}, {"b": "y"}, {}),
    "a new one at its name": ({"a": "x"}, {"a": "y", "b": "x"}, {"a": "b"}),
    "renamed and copied": ({"a": "x"}, {"b": "x", "c": "x"}, {"a": "b"}),
    "identical ones": ({"1/a": "x", "1/b": "x"}, {"2/b": "x", "2/a": "x"}, {"1/a": "2/a", "1/b": "2/b"}),
    "sizes exchanged": ({"a": "X", "b": "YY"}, {"a": "yy", "b": "x"}, {"a": "b", "b": "a"}),
    "one size, two files": ({"a": "X"}, {"b": "y", "c": "x"}, {}),
    "one size, two results": ({"a": "X", "b": "Y"}, {"c": "y"}, {}),
}


@pytest.mark.parametrize("case", CASES)
def test_a_video_is_found_only_if_that_is_certain(moves, case):
    before, after, expected = CASES[case]
    assert moves(before, after) == expected


@pytest.mark.parametrize("seed", range(5))
def test_any_exchange_of_names_is_found_among_files_of_one_size(moves, seed):
    names = list("abcdef")
    new_names = dict(zip(names, Random(seed).sample(names, len(names)), strict=True))
    moved = moves({name: name for name in names}, {new: name for name, new in new_names.items()})
    assert moved == {name: new for name, new in new_names.items() if new != name}
