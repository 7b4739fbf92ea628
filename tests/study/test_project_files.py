"""Properties of project files: what is written is read back, and what is damaged gets one sentence."""

import io
import json
import zipfile
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra.numpy import arrays

from retracker.demo.downloads import measure_points
from retracker.media.units import UNITS, Axes
from retracker.study.errors import UserError
from retracker.study.project.clips import Ruler, open_clip
from retracker.study.project.labelling import HIDDEN, label
from retracker.study.project.measuring import Measuring
from retracker.study.project.points import MAX_NAME, TRACK, Anchor, Kind, Point, Predicted, checked_name
from retracker.study.project.project_file import ABOUT, TRACKS, Project, write_project
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work

NUM_FRAMES, HEIGHT, WIDTH = 6, 96, 128  # of the clip

frames = st.integers(0, NUM_FRAMES - 1)
stretches = st.lists(frames, min_size=2, max_size=2).map(sorted)
xs, ys = st.floats(0, WIDTH), st.floats(0, HEIGHT)
scalars = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3)
json_values = st.recursive(
    scalars,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=2),
)
AWKWARD = [None, True, -1, 10**30, 1e-320, 1e308, float("nan"), float("inf"), "", "\ud800", [], [[]], {}]


@st.composite
def points(draw, key):
    track = np.zeros(NUM_FRAMES, TRACK)
    track["tracks"] = draw(arrays(np.float32, (NUM_FRAMES, 2), elements=st.floats(-999, 999, width=32)))
    track["confidence"] = draw(arrays(np.float32, NUM_FRAMES, elements=st.floats(0, 1, width=32)))
    for name in ("visible", "known", "stale"):
        track[name] = draw(arrays(bool, NUM_FRAMES))
    anchors = tuple(Anchor(t, draw(xs), draw(ys)) for t in sorted(draw(st.sets(frames, min_size=1))))
    name = checked_name(draw(st.text(max_size=MAX_NAME)))
    point = Point(key, draw(st.floats(0, 360)), anchors, track, name, kind=draw(st.sampled_from(Kind)))
    point = replace(point, occluded=draw(st.dictionaries(frames, st.just(()) | st.tuples(xs, ys))))
    return point.with_wrong(draw(st.lists(stretches, max_size=2)))


@st.composite
def works(draw):
    keys = draw(st.lists(st.integers(1, 9999), unique=True, max_size=3))
    angle = st.permutations(keys).map(tuple)
    origins = st.one_of(st.tuples(xs, ys), *map(st.just, keys))
    measuring = Measuring(
        axes=draw(st.none() | st.builds(Axes, origin=origins, tilt=xs, flip_y=st.booleans())),
        smoothing=draw(st.sampled_from([None, 3, 301])),
        angles=tuple(draw(st.lists(angle, unique=True, max_size=2))) if len(keys) > 1 else (),
        fps=draw(st.none() | st.floats(1e-4, 1e6)),
    )
    ruler = st.builds(Ruler, st.just((0, 0)), st.just((9.5, 3)), st.floats(0.01, 99), st.sampled_from(UNITS))
    first, last = draw(stretches)
    return Work(
        points={key: draw(points(key)) for key in keys},
        span=range(first, last + 1),
        ruler=draw(st.none() | ruler),
        measuring=measuring,
    )


@pytest.fixture(scope="module")
def new_session(clip, tmp_path_factory):
    opened, folder = open_clip(clip, "street.mp4"), tmp_path_factory.mktemp("projects")
    return lambda: Session(opened, folder)


@pytest.fixture(scope="module")
def saved(new_session):
    """The bytes of a project that uses every feature."""
    session = new_session()
    session.add(0, [[10.0, 20.0], [30.0, 40.0]])
    for t in range(1, 4):
        session.correct(1, t, [11.0 + t, 20.0])
    session.mark_wrong(2, [[1, 2]])
    measuring = Measuring(axes=Axes(origin=(1.0, 2.0)), smoothing=3, angles=((1, 2),), fps=240.0)
    session.edit(ruler=Ruler((0.0, 0.0), (9.0, 0.0), 1.0, "m"), measuring=measuring)
    return write_project(session, {"trail": "20"}, limit=0)[0].read_bytes()


def comparable(work):
    points = [(replace(point, track=None), point.track.tobytes()) for point in work.points.values()]
    return points, replace(work, points={})


def with_member(content, name, body):
    target = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(content)) as old, zipfile.ZipFile(target, "w") as new:
        for member in old.namelist():
            new.writestr(member, body if member == name else old.read(member))
    return target.getvalue()


def about_of(content):
    return json.loads(zipfile.ZipFile(io.BytesIO(content)).read(ABOUT))


def places_in(value, place=()):
    """The keys that lead to each part of a JSON value."""
    children = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    for key in children:
        yield (*place, key)
        yield from places_in(value[key], (*place, key))


def with_value(content, place, value=...):
    """The project with another value at a place of its description, or with none."""
    parent = about = about_of(content)
    for key in place[:-1]:
        parent = parent[key]
    parent[place[-1]] = value
    if value is ...:
        del parent[place[-1]]
    return with_member(content, ABOUT, json.dumps(about))


def opened(session, content):
    path = session.folder / "upload"
    path.write_bytes(content)
    project = Project(path, "walk.retracker")
    session.restore(project.work_on(session.clip)[0], project.settings)
    return session


def check_usable_or_refused(session, content):
    """It can be shown, measured and saved again; or one line names it, and no path of the server."""
    try:
        opened(session, content)
    except UserError as error:
        message = str(error)
    else:
        json.dumps(session.settings, allow_nan=False, ensure_ascii=False).encode()
        measure_points(session, list(session.points))
        write_project(session, session.settings, limit=0)[0].unlink()
        return
    assert "walk.retracker" in message and message.isprintable() and str(session.folder) not in message


@given(work=works())
def test_what_is_written_is_read_back(new_session, work):
    session = new_session()
    session.restore(work, {})
    path, _ = write_project(session, {"trail": "7", "hidden": False}, limit=0)
    again = opened(new_session(), path.read_bytes())
    assert comparable(again.work) == comparable(work) and again.settings == {"trail": "7", "hidden": False}


def test_a_project_opens_if_tracking_found_its_video_shorter_than_declared(new_session):
    session = new_session()
    session.add(0, [[10.0, 20.0]])
    session.shorten(4)
    again = opened(new_session(), write_project(session, {}, limit=0)[0].read_bytes())
    assert again.clip.num_frames == 4
    assert comparable(again.work) == comparable(session.work)


def test_a_project_of_version_1_opens_and_stays_one(new_session, saved):
    about = about_of(saved) | {"version": 1}
    del about["measuring"]
    for point in about["points"]:
        del point["wrong"]
    stored = dict(np.load(zipfile.ZipFile(io.BytesIO(saved)).open(TRACKS)))
    del stored["stale"]
    np.savez(tracks := io.BytesIO(), **stored)
    older = with_member(with_member(saved, ABOUT, json.dumps(about)), TRACKS, tracks.getvalue())
    session = opened(new_session(), older)
    assert session.work.measuring == Measuring() and session.points[1].track["known"].sum() == 4
    again, _ = write_project(session, {}, limit=0)
    assert (about_of(again.read_bytes())["version"], about_of(saved)["version"]) == (1, 2)


def test_a_project_of_version_2_opens_and_stays_one_until_a_point_is_fixed(new_session, saved):
    about = about_of(saved)
    for point in about["points"]:
        del point["kind"]
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(about)))
    assert (
        about_of(write_project(session, {}, limit=0)[0].read_bytes())["points"] == about_of(saved)["points"]
    )
    session.fix(0, (5, 5), None)
    assert (about["version"], about_of(write_project(session, {}, limit=0)[0].read_bytes())["version"]) == (
        2,
        3,
    )


def test_a_project_of_version_3_has_a_persons_anchors_and_becomes_4_with_a_predicted_one(new_session, saved):
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(about_of(saved) | {"version": 3})))
    assert not any(point.predicted for point in session.points.values())
    session.add_queries([Predicted(2, 5, 6), Anchor(3, 7, 8)], ["paw", "paw"])
    content = write_project(session, {}, limit=0)[0].read_bytes()
    *_, paw = opened(new_session(), content).points.values()
    assert (about_of(content)["version"], paw.predicted, paw.labels) == (4, [(2, 5, 6)], [(3, 7, 8)])


def test_no_missing_or_awkward_value_gets_past_the_reader(new_session, saved):
    for place in places_in(about_of(saved)):
        for value in (..., *AWKWARD):
            check_usable_or_refused(new_session(), with_value(saved, place, value))


def test_no_awkward_value_of_a_scheme_or_a_second_video_gets_past_the_reader(new_session, tmp_path):
    session, scheme = new_session(), Scheme(parts=("a", "b"), edges=(("a", "b"),))
    label(session, scheme, 1, {"a": HIDDEN})
    session.suggested = frozenset([2])
    content = write_project(session, {}, 0, [new_session()], scheme)[0].read_bytes()
    for place in places_in(about_of(content)):
        is_new = {"scheme", "occluded", "suggested"} & set(place) or "others" in place[-2:]
        for value in (..., *AWKWARD) if is_new else ():
            (tmp_path / "a").write_bytes(with_value(content, place, value))
            try:
                for video in Project(tmp_path / "a", "walk.retracker").videos():
                    video.restore(new_session())
            except UserError as error:
                message = str(error)
                assert message.startswith("walk.retracker: ")


@given(data=st.data(), value=json_values)
def test_any_value_in_the_description_is_usable_or_refused(new_session, saved, data, value):
    place = data.draw(st.sampled_from(list(places_in(about_of(saved)))))
    check_usable_or_refused(new_session(), with_value(saved, place, value))


@settings(max_examples=200)
@given(share=st.floats(0, 1), length=st.sampled_from([0, 1, 1, 8, 10**6]), inserted=st.binary(max_size=1))
def test_a_damaged_file_is_refused_or_unchanged(new_session, saved, share, length, inserted):
    start = round(share * len(saved))
    try:
        session = opened(new_session(), saved[:start] + inserted + saved[start + length :])
    except UserError as error:
        assert str(error) == "walk.retracker: is no project of ReTracker, or is damaged"
    else:
        assert comparable(session.work) == comparable(opened(new_session(), saved).work)


@given(
    name=st.sampled_from(["tracks", "visible", "confidence", "known"]),
    values=arrays(
        st.sampled_from(["f4", "f8", "i8", "?", "U1"]), st.sampled_from([(), (6,), (6, 2), (6, 2, 2)])
    ),
)
def test_any_array_among_the_tracks_is_usable_or_refused(new_session, saved, name, values):
    stored = dict(np.load(zipfile.ZipFile(io.BytesIO(saved)).open(TRACKS)))
    np.savez(tracks := io.BytesIO(), **stored | {name: values})
    check_usable_or_refused(new_session(), with_member(saved, TRACKS, tracks.getvalue()))


@pytest.mark.parametrize("method", [zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_damage_that_names_another_compression_is_refused(new_session, saved, method):
    place = saved.index(b"PK\x01\x02") + 10  # of the method, in the first entry of the table of contents
    with pytest.raises(UserError, match="or is damaged"):
        opened(new_session(), saved[:place] + bytes([method]) + saved[place + 1 :])


def test_a_project_of_version_4_gets_its_parts_from_its_names_and_becomes_5(new_session, saved):
    about = about_of(saved) | {"version": 4}
    for point, name in zip(about["points"], ("ann_nose", "bob_nose"), strict=True):
        point |= {"name": name, "individual": name[:3]}
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(about)))
    assert [point.part for point in session.points.values()] == ["nose", "nose"]
    assert about_of(write_project(session, {}, limit=0)[0].read_bytes())["version"] == 5
