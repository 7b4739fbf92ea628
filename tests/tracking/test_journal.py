"""A journal gives back what was saved, writes each row once, and is never trusted if it is damaged."""

import errno
from unittest.mock import Mock

import pytest
import torch

import retracker
from retracker.tracking import journal as journals
from retracker.tracking.journal import Journal, read_state, write_state


class Summing:
    """A pass whose state holds all its rows."""

    def __init__(self):
        self.state = {"total": torch.zeros(()), "rows": torch.zeros(0, 100)}

    def step(self, value):
        total = self.state["total"] + value
        self.state = {"total": total, "rows": torch.cat([self.state["rows"], total.expand(1, 100)])}

    def state_dict(self):
        return self.state

    def load_state_dict(self, state):
        self.state = state


def opened(folder):
    journal, part = Journal(folder), Summing()
    journal.attach("sum", part, growing=["rows"])
    return journal, part


def saved_after_each(folder, values):
    journal, part = opened(folder)
    for value in values:
        part.step(value)
        assert journal.save()
    return part


def sums(folder):
    return opened(folder)[1].state["rows"][:, 0].tolist()


def test_tensors_of_any_type_and_shape_come_back_to_the_bit(tmp_path):
    tensors = [torch.rand(2, 3).bfloat16().T, torch.tensor(7), torch.zeros(0, 2), torch.rand(5)[::2] > 0.5]
    plain = {3: None, "items": [0.1, float("inf")], "tensor": {}}
    write_state(tmp_path / "state.zip", {"tensors": tensors, "plain": plain})
    state = read_state(tmp_path / "state.zip")
    assert state["plain"] == plain
    torch.testing.assert_close(state["tensors"], tensors, rtol=0, atol=0)


def test_a_pass_goes_on_in_each_new_process(tmp_path):
    for values in ([1, 2], [], [3], [4, 5]):
        saved_after_each(tmp_path, values)
    assert sums(tmp_path) == [1, 3, 6, 10, 15]


def test_a_late_save_writes_as_much_as_an_early_one(tmp_path):
    saved_after_each(tmp_path / "short", range(10))
    saved_after_each(tmp_path / "long", range(40))
    for name in ("state.zip", "rows_9.zip"):
        assert (tmp_path / "long" / name).stat().st_size == (tmp_path / "short" / name).stat().st_size
    assert (tmp_path / "long/rows_39.zip").stat().st_size == (tmp_path / "long/rows_0.zip").stat().st_size


def test_a_kill_between_the_rows_and_the_state_loses_only_that_save(tmp_path):
    saved_after_each(tmp_path, [1])
    state = (tmp_path / "state.zip").read_bytes()
    saved_after_each(tmp_path, [100])
    (tmp_path / "state.zip").write_bytes(state)
    saved_after_each(tmp_path, [2])
    assert sums(tmp_path) == [1, 3]


def test_a_save_that_fails_is_made_up_for_by_the_next(tmp_path, monkeypatch):
    journal, part = opened(tmp_path)
    part.step(1)
    with monkeypatch.context() as patch, pytest.warns(UserWarning, match="cannot be saved .No space"):
        patch.setattr(journals, "write_state", Mock(side_effect=OSError(errno.ENOSPC, "No space")))
        assert not journal.save()
    part.step(2)
    assert journal.save()
    assert sums(tmp_path) == [1, 3]


@pytest.mark.parametrize("name", ["state.zip", "rows_0.zip"])
@pytest.mark.parametrize(
    "damage",
    [lambda _: b"", lambda whole: whole[:200], lambda whole: whole.replace(b"\0\0\x80?", b"\0\1\x80?", 1)],
    ids=["empty", "cut off", "one bit"],
)
def test_a_damaged_journal_starts_anew_and_says_so(tmp_path, name, damage):
    saved_after_each(tmp_path, [1])
    (tmp_path / name).write_bytes(damage((tmp_path / name).read_bytes()))
    with pytest.warns(UserWarning, match=f"starts anew.*{name}"):
        assert sums(tmp_path) == []


def test_a_journal_of_another_version_starts_anew(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "JOURNAL_VERSION", journals.JOURNAL_VERSION + 1)
    saved_after_each(tmp_path, [1])
    with pytest.warns(UserWarning, match="another release"):
        assert sums(tmp_path) == []


@pytest.mark.parametrize("progress", [True, False])
def test_progress_is_a_switch_for_a_bar(model, sample, capsys, progress):
    retracker.track(model, sample.video[:2], [[0, 9, 9]], progress=progress)
    assert ("2/2" in capsys.readouterr().err) == progress


def test_a_journal_of_an_earlier_release_goes_on(tmp_path):
    Journal(tmp_path).save()
    state = journals.read_state(tmp_path / "state.zip")
    journals.write_state(tmp_path / "state.zip", state | {"version": 1, "release": "0.4.0"})
    assert Journal(tmp_path).exists
