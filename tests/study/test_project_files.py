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
from retracker.media.units import UNITS, Axes, Scale
from retracker.study.errors import UserError
from retracker.study.project.clips import open_clip
from retracker.study.project.labelling import HIDDEN, label
from retracker.study.project.measuring import Measuring
from retracker.study.project.migrations import migrated
from retracker.study.project.points import MAX_NAME, TRACK, Anchor, Kind, Point, Predicted, checked_name
from retracker.study.project.project_file import ABOUT, TRACKS, Project, write_project
from retracker.study.project.records import Chosen, VideoRecord, edits_hash
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import Finding, Placement, Similarity
from retracker.study.setup.setups import Setup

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
    following = (
        st.builds(Axes, origin=st.sampled_from(keys), tilt=xs, flip_y=st.booleans()) if keys else st.none()
    )
    measuring = Measuring(
        axes=draw(st.none() | following),
        angles=tuple(draw(st.lists(angle, unique=True, max_size=2))) if len(keys) > 1 else (),
    )
    first, last = draw(stretches)
    return Work(
        points={key: draw(points(key)) for key in keys},
        num_frames=NUM_FRAMES,
        chosen=Chosen(draw(st.sampled_from([None, first])), draw(st.sampled_from([None, last]))),
        link=SetupLink("camera", draw(placements), draw(placements)),
        measuring=measuring,
    )


similarities = st.builds(Similarity, st.builds(complex, st.floats(0.1, 9), ys), st.builds(complex, xs, ys))
placements = st.none() | st.builds(
    Placement, camera=similarities, box=similarities, finding=st.sampled_from(Finding)
)
lengths = st.integers(1, 9999).map(lambda number: number / 100)
setups = st.builds(
    Setup,
    scale=st.none()
    | st.builds(Scale.between, st.just((0, 0)), st.just((9.5, 3)), lengths, st.sampled_from(UNITS)),
    axes=st.none() | st.builds(Axes, origin=st.tuples(xs, ys), tilt=xs, flip_y=st.booleans()),
    smoothing=st.sampled_from([None, 3, 301]),
    fps=st.none() | st.floats(1e-4, 1e6),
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
    scale = Scale.between((0.0, 0.0), (9.0, 0.0), 1.0, "m")
    setup = Setup(scale=scale, axes=Axes(origin=(1.0, 2.0)), smoothing=3, fps=240.0)
    session.edit(setup, measuring=Measuring(angles=((1, 2),)))
    return write_project(session, {"trail": "20"}, limit=0)[0].read_bytes()


def as_of_version(content, version):
    """The description of ``saved`` as the releases up to 0.8.0 have written it."""
    about = {
        key: value for key, value in about_of(content).items() if key not in ("setups", "setup", "chosen")
    }
    axes = {"origin": [1.0, 2.0], "tilt": 0.0, "flip_y": False}
    about["ruler"] = {"start": [0.0, 0.0], "end": [9.0, 0.0], "length": 1.0, "unit": "m"}
    about["measuring"] = {"axes": axes, "smoothing": 3, "angles": [[1, 2]], "fps": 240.0}
    del about["film"]["pixel_aspect"]
    return about | {"version": version, "frames": [0, NUM_FRAMES - 1]}


def comparable(work):
    points = [(replace(point, track=None), point.track.tobytes()) for point in work.points.values()]
    return points, replace(work, points={}, link=replace(work.link, key=""))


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
    project.restore(session)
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


@given(work=works(), setup=setups)
def test_what_is_written_is_read_back(new_session, work, setup):
    session = new_session()
    session.setups["camera"] = setup
    session.restore(work, {})
    path, _ = write_project(session, {"trail": "7", "hidden": False}, limit=0)
    again = opened(new_session(), path.read_bytes())
    assert comparable(again.work) == comparable(work) and again.settings == {"trail": "7", "hidden": False}
    assert again.setup == setup


def test_a_project_opens_if_tracking_found_its_video_shorter_than_declared(new_session):
    session = new_session()
    session.add(0, [[10.0, 20.0]])
    session.shorten(4)
    again = opened(new_session(), write_project(session, {}, limit=0)[0].read_bytes())
    assert again.clip.num_frames == 4
    assert comparable(again.work) == comparable(session.work)


def test_a_project_of_version_1_opens(new_session, saved):
    about = as_of_version(saved, 1)
    del about["measuring"]
    for point in about["points"]:
        del point["wrong"]
    stored = dict(np.load(zipfile.ZipFile(io.BytesIO(saved)).open(TRACKS)))
    del stored["stale"]
    np.savez(tracks := io.BytesIO(), **stored)
    older = with_member(with_member(saved, ABOUT, json.dumps(about)), TRACKS, tracks.getvalue())
    session = opened(new_session(), older)
    assert session.setup == Setup(scale=Scale(unit_per_px=1 / 9, unit="m"))
    assert session.work.measuring == Measuring() and session.points[1].track["known"].sum() == 4


@pytest.mark.parametrize("version", range(2, 8))
def test_an_older_project_opens_with_its_setup(new_session, saved, version):
    about = as_of_version(saved, version)
    for point in about["points"] if version == 2 else ():
        del point["kind"]
    older = opened(new_session(), with_member(saved, ABOUT, json.dumps(about)))
    present = opened(new_session(), saved)
    assert (comparable(older.work), older.setup) == (comparable(present.work), present.setup)


def test_an_older_projects_frames_and_followed_origin_stay_its_videos_own(new_session, saved):
    about = as_of_version(saved, 3) | {"frames": [2, NUM_FRAMES - 1]}
    about["measuring"]["axes"]["origin"] = 2
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(about)))
    assert (session.work.chosen, session.setup.axes, session.placed_setup.axes) == (
        (2, None),
        None,
        Axes(origin=2),
    )


def test_the_edits_of_a_record_have_the_hash_that_release_0_8_0_has_put_into_its_results():
    film = {"name": "a", "bytes": 1, "height": 9, "width": 9, "num_frames": 12, "sha256": ""}
    points = [
        {"id": 1, "name": "nose", "hue": 3.5, "anchors": [[5, 50.0, 44.0]], "wrong": [], "tracks": None}
    ]
    about = {
        "version": 7,
        "film": film,
        "frames": [0, 11],
        "ruler": None,
        "points": points,
        "exchanges": [[3, [[1, 2]]]],
    }
    assert edits_hash(VideoRecord.from_json(migrated(about))) == "5bed9d6b2087dd770bb60014"


def test_a_project_of_version_3_has_a_persons_anchors_and_can_get_a_predicted_one(new_session, saved):
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(as_of_version(saved, 3))))
    assert not any(point.predicted for point in session.points.values())
    session.add_queries([Predicted(2, 5, 6), Anchor(3, 7, 8)], ["paw", "paw"])
    content = write_project(session, {}, limit=0)[0].read_bytes()
    *_, paw = opened(new_session(), content).points.values()
    assert (paw.predicted, paw.labels) == ([(2, 5, 6)], [(3, 7, 8)])


@pytest.mark.parametrize("is_older", [False, True])
def test_no_missing_or_awkward_value_gets_past_the_reader(new_session, saved, is_older):
    content = with_member(saved, ABOUT, json.dumps(as_of_version(saved, 7))) if is_older else saved
    for place in places_in(about_of(content)):
        for value in (..., *AWKWARD):
            check_usable_or_refused(new_session(), with_value(content, place, value))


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


def test_a_project_of_version_4_gets_its_parts_from_its_names(new_session, saved):
    about = as_of_version(saved, 4)
    for point, name in zip(about["points"], ("ann_nose", "bob_nose"), strict=True):
        point |= {"name": name, "individual": name[:3]}
    session = opened(new_session(), with_member(saved, ABOUT, json.dumps(about)))
    assert [point.part for point in session.points.values()] == ["nose", "nose"]
