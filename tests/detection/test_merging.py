"""A later source changes the cells that it states, and what is ambiguous is refused."""

from itertools import product

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from retracker import Label, Provenance, StoredVideo
from retracker.detection.labels.checks import usable_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.naming import known_names

PARTS = {"nose": 0, "ear": 8 + 4j, "tail": 20}
PLACES = 10 + 10j, 60 + 10j, 10 + 60j  # of three animals, which are 20 px long


def video(name, grey):
    return StoredVideo.of([np.full((100, 100, 3), grey + t, np.uint8) for t in range(6)], name)


DAY1, DAY2 = video("day1", 0), video("day2", 100)


def at(part, z, individual=None, frame=1, **others):
    return Label(part, frame, z.real, z.imag, individual, **{"video": DAY1} | others)


def body(individual=None, place=0, frame=1, prefix="", **others):
    return [at(prefix + part, PLACES[place] + z, individual, frame, **others) for part, z in PARTS.items()]


def pair(frame=1):
    return body("ann", 0, frame) + body("bob", 1, frame)


def read(*sources, **options):
    return read_labelled_frames(sources, **options)


def cells(labels):
    """The position of each (frame, individual, part), landmarks included."""
    found = {}
    for own in filter(None, (labels, labels.landmarks)):
        for frame in own.frames:
            points = zip(product(own.individuals, own.parts), frame.points.reshape(-1, 2), strict=True)
            found |= {(frame.frame, *point): complex(*xy) for point, xy in points if np.isfinite(xy).all()}
    return found


def counts(labels):
    return dict(zip(labels.individuals, labels.frames[0].labelled.sum(1).tolist(), strict=True))


@st.composite
def studies(draw):
    """Some of the labels of up to three animals and two landmarks."""
    animals = draw(st.sampled_from([[None], [""], ["mouse"], ["ann", "bob"], ["rat1", "rat2", "rat3"]]))
    labels = [one for t in range(3) for n, name in enumerate(animals) for one in body(name, n, t)]
    labels += [at(part, z, "single", t) for t in range(3) for part, z in (("lamp", 90 + 5j), ("door", 90j))]
    return draw(st.lists(st.sampled_from(labels), min_size=1, unique_by=lambda label: label[:5]))


@given(studies(), st.data())
def test_labels_that_are_split_in_any_way_give_what_one_source_gives(labels, data):
    shares = data.draw(st.lists(st.integers(0, 3), min_size=len(labels), max_size=len(labels)))
    sources = [[one for one, own in zip(labels, shares, strict=True) if own == n] for n in set(shares)]
    whole, split = read(labels), read(*sources)
    assert (cells(split), set(split.names)) == (cells(whole), set(whole.names))


@given(studies(), st.booleans())
def test_a_source_that_is_given_twice_changes_nothing(labels, is_pasted):
    once, twice = read(labels), read(labels + labels) if is_pasted else read(labels, labels)
    assert (cells(twice), twice.names, twice.remarks) == (cells(once), once.names, once.remarks)


@given(st.lists(st.tuples(st.integers(0, 1), st.sampled_from(list(PARTS)), st.integers(0, 3)), max_size=6))
def test_each_correction_changes_only_its_cell_however_it_names_the_animal(corrections):
    sources, expected = [pair()], cells(read(pair()))
    for n, (place, part, spelling) in enumerate(corrections):
        animal, z = ("ann", "bob")[place], PLACES[place] + PARTS[part] + n / 4
        name = f"{animal}_{part}"
        spellings = at(part, z, animal), at(part, z, animal, name=name), at(name.upper(), z), at(part, z)
        sources.append([spellings[spelling]])
        expected[1, animal, part] = z
    assert cells(read(*sources)) == expected


@pytest.mark.parametrize("individual", [None, ""])
def test_unnamed_animals_that_are_given_again_in_another_order_stay_two(individual):
    first, second = body(individual, 0), body(individual, 1)
    assert cells(read(first + second, second + first)) == cells(read(first + second))


def test_a_later_source_with_most_points_leaves_the_others():
    assert cells(read(body(), [at("nose", 11 + 11j), at("ear", 12j)]))[1, "", "tail"] == 30 + 10j


@pytest.mark.parametrize("provenance", [Provenance.HIDDEN, Provenance.REJECTED])
def test_an_empty_or_rejected_cell_of_a_later_source_is_emptied(provenance):
    later = [body()[0], body()[1]._replace(provenance=provenance)]
    assert {part for _, _, part in cells(read(body(), later))} == {"nose", "tail"}


def test_a_source_of_only_rejected_labels_takes_them_back_and_says_so():
    labels = read(body(), [body()[1]._replace(provenance=Provenance.REJECTED)])
    assert "removes 1 of the earlier labels, in day1, frame 1." in labels.remarks


def test_a_correction_that_moves_farther_than_the_body_is_long_is_named():
    assert "They move by up to 50 px" in read(body(), body(place=1)).remarks[0]


@pytest.mark.parametrize(
    ("sources", "message"),
    [
        ([pair(), [at("nose", 45 + 10j)]], "frame 1 has labels .nose. of which it is not clear"),
        ([pair(), [at("nose", 90 + 90j)]], "frame 1 has labels .nose. of which it is not clear"),
        ([pair(), [at("bobb_nose", 60 + 10j)]], "bobb_nose is neither a known part nor"),
        ([pair(), [*body()[:2], body(place=1)[2]]], "of which it is not clear"),
        ([pair(2) + body("ann"), [at("nose", 10 + 25j)]], "of which it is not clear"),
        ([body("mouse"), [at("nose", 11 + 11j, "individual1")]], "has individual1 where an earlier source"),
        ([pair(), [at("nose", 61 + 10j, "ann")]], "has nose on the animal that an earlier source calls bob"),
        ([pair(), [at("nose", 61 + 10j, "ann"), at("nose", 11 + 10j, "bob")]], "an earlier source calls bob"),
        ([pair(), body("ann", 1) + body("bob", 0)[:2]], "an earlier source calls bob"),
        ([pair(), [*body("ann"), at("nose", 11 + 10j, "bob")]], "an earlier source calls ann"),
        ([pair(), body("cy", 0)], "frame 1 has cy where an earlier source has ann"),
        ([[*pair(), at("nose", 5j, "ann")]], "frame 1 has several labels of ann_nose"),
        ([[*body(), at("nose", 5j)]], "frame 1 has several labels of nose"),
        (
            [body() + body(frame=2) + body(frame=3), [at("nose", 5j), at("nose", 6j)]],
            "several labels of nose",
        ),
        ([pair(), [at("nose", 10 + 9j), at("nose", 10 + 8j)]], "frame 1 has several labels of nose"),
    ],
)
def test_what_is_ambiguous_is_refused(sources, message):
    with pytest.raises(ValueError, match=message):
        read(*sources)


@pytest.mark.parametrize("is_from_table", [False, True])
@pytest.mark.parametrize(
    ("earlier", "expected"),
    [
        (body(""), {"animal1": 3}),
        (body("mouse"), {"mouse": 3}),
        (pair(), {"ann": 3, "bob": 3}),
        (body(prefix="rat1_") + body(place=1, prefix="rat2_"), {"rat1": 3, "rat2": 3}),
    ],
)
def test_a_point_of_a_further_animal_joins_a_labelled_frame(earlier, expected, is_from_table):
    individual, part = (None, "animal3_nose") if is_from_table else ("animal3", "nose")
    later = [at(part, PLACES[2], individual, name="animal3_nose")]
    assert counts(read(earlier, later)) == expected | {"animal3": 1}


def test_a_whole_frame_may_exchange_two_animals():
    exchanged = body("ann", 1) + body("bob", 0)
    assert cells(read(pair(), exchanged)) == cells(read(exchanged))


@pytest.mark.parametrize(("shift", "is_named"), [(0, True), (1, False)])
def test_a_part_that_only_a_later_copy_has_renamed_is_named(shift, is_named):
    earlier = [label for frame in range(3) for label in body(frame=frame)]
    later = [one._replace(part="snout", x=one.x + shift) if one.part == "nose" else one for one in earlier]
    assert ("two (nose and snout)" in " ".join(usable_labels(read(earlier, later)).remarks)) == is_named


def test_a_sniffing_nose_stays_with_its_animal():
    bob = [at(part, 35 + 10j + z, "bob") for part, z in PARTS.items()]
    assert cells(read(body("ann") + bob, [at("nose", 31 + 10j)]))[1, "bob", "nose"] == 31 + 10j


def test_a_correction_goes_to_the_only_animal_of_its_video():
    labels = read(body("ann") + body("ann", video=DAY2) + body("bob", 1, video=DAY2), [at("nose", 10 + 25j)])
    assert labels.frames[0].points[0, 0].tolist() == [10, 25]


def test_an_unnamed_animal_that_a_later_source_adds_is_named_in_a_remark():
    labels = read(pair(2) + body("ann"), body("", 1))
    assert "adds an animal without a name to day1, frame 1" in labels.remarks[0]


def test_animals_of_two_files_may_lie_on_each_other_in_one_frame():
    labels = read(body("ann") + body("ann", frame=2), body("bob") + body("bob", 1, frame=2))
    assert labels.individuals == ("ann", "bob")


def test_numbered_parts_that_a_table_adds_to_a_known_body_are_no_animals():
    labels = read(body(""), [at("wing1_tip", 15 + 5j), at("wing2_tip", 15 + 15j)])
    assert labels.names == (*PARTS, "wing1_tip", "wing2_tip")


def test_a_correction_finds_its_photograph_whatever_number_that_has_in_its_source(tmp_path):
    write_image(tmp_path / "dog.png", DAY1.frames.read([0])[0])
    image = {"image": str(tmp_path / "dog.png"), "video": StoredVideo()}
    table = tmp_path / "fix.csv"
    table.write_text("scorer,m,m\nbodyparts,nose,nose\ncoords,x,y\ndog.png,4.5,5.5\n")
    [frame] = read(body("", frame=3, **image), table).frames
    assert frame.points[0, 0].tolist() == [5, 6]


def test_a_named_animal_is_the_unnamed_one_on_which_it_lies():
    labels = read(body("", 0) + body("", 1), [at("nose", 61 + 11j, "ann")])
    assert cells(labels)[1, "ann", "tail"] == 80 + 10j


def test_a_bare_correction_does_not_make_numbered_animals_one():
    table = body(prefix="rat1_") + body(place=1, prefix="rat2_")
    assert cells(read(table, [at("nose", 61 + 11j)]))[1, "rat2", "nose"] == 61 + 11j


def test_names_come_back_as_they_were_first_given():
    table = body(prefix="rat1-") + body(place=1, prefix="rat2-")
    proposed = body("rat1", 0, 2) + body("rat2", 1, 2)
    assert read(table, proposed).names == tuple(label.part for label in table)


@pytest.mark.parametrize(
    "correction", [at("mouse_center", 5j), at("center", 5j, "mouse", name="mouse_center")]
)
def test_a_part_that_begins_with_its_animal_stays_whole(correction):
    labels = read([*body("mouse"), at("mouse_center", 4j, "mouse")], [correction])
    assert labels.parts == labels.names == (*PARTS, "mouse_center")


@pytest.mark.parametrize(
    "name", ["Left_Ear", "left ear", "leftear", "left-ear", "left ear.", "ｌｅｆｔ_ｅａｒ"]
)
def test_capitals_and_separators_make_no_other_part(name):
    assert cells(read([at("left_ear", 4j)], [at(name, 5j)])) == {(1, "", "left_ear"): 5j}


def test_an_animal_that_one_row_spells_otherwise_is_no_further_animal():
    assert read([*body("ann"), at("paw", 4j, "ANN"), *body("bob")]).individuals == ("ann", "bob")


def test_a_point_of_a_respelt_animal_is_named_like_its_others():
    later = [at("paw", 15 + 12j, "ANN"), at("paw", 65 + 12j, "bob")]
    assert "ann_paw" in read(pair(), later).names


@pytest.mark.parametrize("part", ["rear", "inner_ear"])
def test_a_new_part_whose_name_ends_like_another_is_added(part):
    assert read(body(), [at(part, 12 + 12j)]).names == (*PARTS, part)


def test_other_names_in_other_videos_do_not_double_the_animals():
    labels = read(pair(), body("cy", 0, video=DAY2) + body("di", 1, video=DAY2))
    assert labels.individuals == ("ann", "bob") and labels.frames[1].labelled.all()


def test_animals_that_share_a_video_but_no_frame_are_two_with_a_remark():
    labels = read(body("ann"), body("bob", frame=2))
    assert labels.individuals == ("ann", "bob") and "No frame has more than 1 of the 2" in labels.remarks[0]


def test_one_numbered_animal_in_each_video_is_one():
    assert read(body("animal12"), body("animal13", video=DAY2)).names == tuple(PARTS)


def test_landmarks_in_a_source_of_their_own_leave_the_animals():
    labels = read(body() + body(place=1), [at("lever", 7j, "single")])
    assert (labels.individuals, labels.landmarks.names) == (("animal1", "animal2"), ("lever",))


def test_a_known_landmark_on_a_track_of_its_own_is_no_animal():
    labels = read(pair(), [at("corner", 7j, "arena")], landmarks=["corner"])
    assert labels.individuals == ("ann", "bob")


def test_a_landmark_of_the_earlier_detector_stays_one_although_an_animal_lists_it():
    labels = read([*pair(), at("corner", 7j, "ann")], known={"corner": ("single", "corner")})
    assert (labels.parts, labels.landmarks.parts) == (tuple(PARTS), ("corner",))


def test_a_landmark_that_the_labels_lack_is_refused():
    with pytest.raises(ValueError, match="the labels have no corner, but nose"):
        read(body(), landmarks=["corner"])


ONE = {"nose": ("", "nose"), "lamp": ("single", "lamp")}
TWO = {"rat1-nose": ("rat1", "nose"), "rat2-nose": ("rat2", "nose"), "lamp": ("single", "lamp")}


@pytest.mark.parametrize(
    ("known", "name", "individual", "expected"),
    [
        (TWO, "nose", "rat2", "rat2-nose"),
        (TWO, "rat2_Nose", "", "rat2-nose"),
        (TWO, "rat2-nose", "rat2", "rat2-nose"),
        (TWO, "lamp", "", "lamp"),
        (TWO | {"nose": ("single", "nose")}, "nose", "rat1", "rat1-nose"),
        (ONE, "nose", "bob", "nose"),
        (ONE, "lamp", "single", "lamp"),
    ],
)
def test_a_keyframe_finds_its_point_by_individual_and_part(known, name, individual, expected):
    assert known_names([name], [individual], known) == [expected]


@pytest.mark.parametrize(
    ("known", "individual", "message"),
    [
        (TWO, "", "name each keyframe's animal"),
        (TWO, "cy", "no cy_nose"),
        (ONE, "animal2", "no animal2_nose"),
    ],
)
def test_a_keyframe_of_no_known_animal_is_refused(known, individual, message):
    with pytest.raises(ValueError, match=message):
        known_names(["nose"], [individual], known)


def test_a_removal_in_a_frame_without_labels_is_named():
    removal = at("nose", complex(np.nan, np.nan), frame=2, provenance=Provenance.REJECTED)
    assert "or to remove in day1, frame 2" in read(body(), [removal]).remarks[0]


def test_a_part_that_one_of_two_animals_spells_otherwise_is_no_further_part():
    assert read([*body("ann"), at("Nose", PLACES[1], "bob")]).parts == tuple(PARTS)


def test_a_landmark_keeps_the_spelling_that_tells_it_from_a_part():
    assert read([*body("ann"), at("Nose", 90j, "single")]).landmarks.parts == ("Nose",)


@pytest.mark.parametrize(("count", "is_named"), [(1, False), (3, True), (6, False)])
def test_an_animal_that_a_later_copy_lacks_is_said_to_stay(count, is_named):
    assert ("lacks an animal" in " ".join(read(pair(), pair()[:count]).remarks)) == is_named


def test_a_wholly_empty_frame_is_not_said_to_be_left_out_while_it_is_learnt():
    empty = [at(part, complex(np.nan, np.nan), provenance=Provenance.HIDDEN) for part in PARTS]
    assert "keep any labels of other sources" in " ".join(read(body(), empty + body(frame=2)).remarks)


def test_animals_that_are_told_apart_by_the_order_of_rows_are_named():
    assert "second row of a name" in " ".join(read(body() + body(place=1)).remarks)


def test_a_lone_animal_that_is_counted_with_a_named_one_is_said_to_be():
    assert "(ann in day2)" in " ".join(read(pair(), body("", video=DAY2)).remarks)


def test_a_removal_for_a_misspelt_animal_is_named():
    removal = at("nose", complex(np.nan, np.nan), "anne", provenance=Provenance.REJECTED)
    assert "to remove in day1, frame 1 for anne" in " ".join(read(pair(), [removal]).remarks)


def test_a_row_without_a_position_is_said_not_to_be_a_hidden_part():
    empty = at("nose", complex(np.nan, np.nan), provenance=Provenance.REJECTED)
    assert "not as hidden (1 of nose)" in " ".join(read([empty, *body()[1:], *body(frame=2)]).remarks)


def test_a_landmark_of_which_a_second_label_is_dropped_is_named():
    assert "the first label counts: ear" in " ".join(read(pair(), landmarks=["ear"]).remarks)
