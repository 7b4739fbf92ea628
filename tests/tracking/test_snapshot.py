"""What a snapshot holds is read back to the bit; a damaged one gets one sentence, and changes nothing."""

import io
from copy import deepcopy
from dataclasses import dataclass, replace
from math import inf, nan

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from retracker import OnlineTracker, load
from retracker.stages import pipeline
from retracker.stages.state import GroupState
from retracker.tracking import groups

SIZE = 32  # the working size
TEXTURE = torch.randint(0, 256, (3, 64, 96), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
FRAMES = [TEXTURE[:, :, t : t + 64] for t in range(12)]
REMOVED = object()

POINTS = st.lists(st.tuples(st.floats(1, 63), st.floats(1, 63)), min_size=1, max_size=5)
EVENTS = st.lists(st.just("step") | st.just("remove") | POINTS, max_size=8)
ARGUMENTS = st.fixed_dictionaries(
    {"image_size": st.sampled_from([SIZE, np.int64(SIZE), 40.5])},
    optional={
        "group_size": st.sampled_from([2, 9, np.int32(3)]),
        "subpixel": st.booleans(),
        "max_size": st.sampled_from([20, 48]),
        "visible_threshold": st.sampled_from([0, 1, np.float64(0.5)]),
        "config": st.sampled_from([{"motion.enabled": False}, {"motion.reach": np.float64(9)}]),
    },
)
OTHER_VALUES = st.sampled_from(
    [REMOVED, None, True, 0, -1, 1, 10**30, 0.5, nan, inf, "", "two\nlines", b"x", [], [0, 0], [None], {}]
    + [{"x": 1}, {0: 0}, torch.zeros(()), torch.zeros(2), torch.zeros(0, 0), np.zeros(2)]
)
TENSOR_CHANGES = st.sampled_from(
    [
        lambda x: x[:0],
        lambda x: x[..., :0],
        lambda x: x[..., :-1],
        lambda x: x[None],
        lambda x: torch.cat([x, x]),
        lambda x: x.double(),
        lambda x: x.to(torch.int16),
        lambda x: x.to("meta"),
        lambda x: x.to_sparse(),
        lambda x: x.numpy(),
        lambda x: x * nan,
    ]
)


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


@pytest.fixture(scope="module")
def snapshot(tiny):
    """Of two groups with a free slot and two sizes of patches, and a point that starts in the next frame."""
    tracker = OnlineTracker(tiny, image_size=SIZE, group_size=2)
    tracker.add_queries([[20.0, 20.0], [30.0, 40.0], [50.0, 10.0]])
    tracker.step(FRAMES[0])
    tracker.step(FRAMES[1])
    tracker.add_queries([[9.0, 9.0]])
    return tracker.snapshot()


def through_a_file(snapshot):
    file = io.BytesIO()
    torch.save(snapshot, file)
    file.seek(0)
    return torch.load(file, weights_only=True)


def parts(value):
    """Every container inside, with each of its keys."""
    keys = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    for key in keys:
        yield value, key
        if key != "config":  # its many values are checked as any override is
            yield from parts(value[key])


def assert_same_tracks(one, other, frames):
    for frame in frames:
        torch.testing.assert_close(vars(one.step(frame)), vars(other.step(frame)), rtol=0, atol=0)


@settings(max_examples=settings().max_examples // 3)
@given(arguments=ARGUMENTS, events=EVENTS)
def test_what_is_written_is_read_back(tiny, arguments, events):
    tracker = OnlineTracker(tiny, **arguments)
    frames = iter(FRAMES)
    ids = []
    for event in events:
        if event == "step":
            tracker.step(next(frames))
        elif event == "remove":
            tracker.remove_queries(ids[:2])
            del ids[:2]
        else:
            ids += tracker.add_queries(event).tolist()
    other = OnlineTracker(tiny)
    other.restore(through_a_file(tracker.snapshot()))
    assert other.snapshot()["checksum"] == tracker.snapshot()["checksum"]
    assert_same_tracks(other, tracker, [next(frames), next(frames)])


@given(data=st.data(), version=st.sampled_from([6, 7]))
def test_a_damaged_snapshot_gets_one_sentence_or_can_be_tracked_on(tiny, snapshot, data, version):
    damaged = deepcopy(snapshot) | {"version": version}  # 6 has no checksum to give it away
    places = [(container, key) for container, key in parts(damaged) if key != "weights"]
    container, key = places[data.draw(st.integers(0, len(places) - 1), label="place")]
    if isinstance(container[key], torch.Tensor) and data.draw(st.booleans()):
        container[key] = data.draw(TENSOR_CHANGES)(container[key])
    else:
        container[key] = data.draw(OTHER_VALUES)
    if container[key] is REMOVED:
        del container[key]

    tracker = OnlineTracker(tiny)
    untouched = vars(tracker) | {"backend": tracker.backend}
    try:
        tracker.restore(damaged)
    except ValueError as error:
        assert "snapshot" in str(error) and "\n" not in str(error) and len(str(error)) < 300
        assert vars(tracker) == untouched
    else:
        assert tracker.step(FRAMES[2]).tracks.isfinite().all()


def test_spots_without_their_origins_are_refused(tiny, snapshot):
    damaged = deepcopy(snapshot) | {"version": 6}
    del damaged["groups"][1]["spots"]["origin"]
    with pytest.raises(ValueError, match="damaged: group.spots.origin"):
        OnlineTracker(tiny).restore(damaged)


@settings(max_examples=settings().max_examples // 5)
@given(data=st.data())
def test_one_changed_bit_of_a_tensor_is_noticed(tiny, snapshot, data):
    damaged = deepcopy(snapshot)
    tensors = [container[key] for container, key in parts(damaged) if torch.is_tensor(container[key])]
    tensor = tensors[data.draw(st.integers(0, len(tensors) - 1))]
    index = tuple(data.draw(st.integers(0, length - 1)) for length in tensor.shape)
    tensor[index].reshape(1).view(torch.uint8)[0] ^= 1
    with pytest.raises(ValueError, match="damaged: its numbers have changed"):
        OnlineTracker(tiny).restore(damaged)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"small": (0, 0)}, r"small: expected a height and a width, got \(0, 0\)"),
        ({"size": (640, 640)}, r"group.patches.levels: expected a list of length 5"),
        ({"next_id": 3}, r"ids: expected different whole numbers that end with next_id"),
        ({"weights": None}, "weights: expected a hash, got None"),
    ],
)
def test_the_sentence_names_the_damaged_part(tiny, snapshot, change, message):
    with pytest.raises(ValueError, match=f"^this snapshot is damaged: {message}"):
        OnlineTracker(tiny).restore(snapshot | change)


def test_a_snapshot_of_version_6_goes_on_without_a_checksum(tiny, snapshot):
    older = {key: value for key, value in snapshot.items() if key != "checksum"} | {"version": 6}
    one, other = OnlineTracker(tiny), OnlineTracker(tiny)
    one.restore(older)
    other.restore(snapshot | {"note of the user": 1})
    assert_same_tracks(one, other, FRAMES[2:3])


def test_a_snapshot_without_a_checksum_is_refused_if_it_holds_nan(tiny, snapshot):
    older = deepcopy(snapshot) | {"version": 6}
    older["groups"][1]["state"]["velocity"][0, 0, 0] = nan
    with pytest.raises(ValueError, match="damaged: some of its numbers are not finite"):
        OnlineTracker(tiny).restore(older)


def test_a_snapshot_taken_in_mixed_precision_goes_on_to_the_bit(model):
    with torch.autocast("cpu"):
        tracker = OnlineTracker(model, image_size=SIZE, group_size=1)
        tracker.add_queries([[20.0, 20.0]])
        tracker.step(FRAMES[0])
    other = OnlineTracker(model)
    other.restore(tracker.snapshot())
    with torch.autocast("cpu"):
        assert_same_tracks(other, tracker, FRAMES[1:2])


@dataclass(frozen=True, kw_only=True)
class StateWithAge(GroupState):
    age: torch.Tensor | None = None


def test_the_state_of_a_new_stage_is_stored_and_checked_without_further_code(tiny, snapshot, monkeypatch):
    usual_step = pipeline.step

    def step(net, frame, state, births, config):
        tracks, following = usual_step(net, frame, state, births, config)
        age = torch.zeros(len(births.born)) if state.age is None else state.age + 1
        return replace(tracks, confidence=age), StateWithAge(**vars(following), age=age)

    monkeypatch.setattr(pipeline, "step", step)
    monkeypatch.setattr(groups, "GroupState", StateWithAge)
    tracker = OnlineTracker(tiny)
    tracker.restore(snapshot)  # which lacks it
    tracker.step(FRAMES[2])
    later = tracker.snapshot()
    tracker.restore(later)
    assert tracker.step(FRAMES[3]).confidence.tolist() == [1, 1, 1, 1]
    later["groups"][0]["age"] = torch.zeros(3, 3)
    with pytest.raises(ValueError, match=r"group.age: expected a tensor .* shape \(3, 3\)"):
        tracker.restore(later)
