"""Panels share frame, points and colours; a contact sheet shows every clip with its marks."""

from dataclasses import replace

import pytest
import torch

from retracker.data.recordings import labelled_clip
from retracker.visualize.drawing import GAP_PX
from retracker.visualize.panels import MatchLines, SideBySide, contact_sheet, draw_clip, reference_frame
from retracker.visualize.tracks import TrackPainter, TrackStyle

GREY = torch.full((3, 60, 80), 40, dtype=torch.uint8)
PLAIN = TrackStyle(dimming=0.0, trail=0, legend=False)


def painter(xy, visible=True, anchors=None):
    """Of one frame, or of several."""
    tracks = torch.tensor(xy).reshape(-1, *torch.tensor(xy).shape[-2:])
    return TrackPainter(tracks, torch.full(tracks.shape[:2], visible), None, PLAIN, anchors=anchors)


@pytest.mark.parametrize(
    ("count", "height", "width", "rows", "columns"),
    [(1, 60, 80, 1, 1), (3, 60, 80, 2, 2), (2, 30, 120, 1, 2), (3, 30, 120, 3, 1), (4, 120, 60, 1, 4)],
)
def test_panels_stand_in_a_grid_that_fits_a_screen(count, height, width, rows, columns):
    panels = {f"{'long ' * 50}{n}": painter([(40.5, 40.5)]) for n in range(count)}
    picture = SideBySide(panels=panels).draw(GREY.new_zeros(3, height, width), 0)
    assert picture.shape == (3, rows * (height + GAP_PX) - GAP_PX, columns * (width + GAP_PX) - GAP_PX)


def test_points_have_the_same_colour_in_all_panels_and_red_lines_lead_to_the_truth():
    anchors = torch.tensor([[10.0, 10.0], [70.0, 50.0]])
    panels = {
        "a": painter([(20.5, 40.5), (60.5, 20.5)], anchors=anchors),
        "b": painter([(20.5, 50.5), (50.5, 25.5)], anchors=anchors),
    }
    picture, right = SideBySide(panels=panels).draw(GREY, 0), 80 + GAP_PX
    assert torch.equal(picture[:, 40, 20], picture[:, 50, right + 20])
    assert torch.equal(picture[:, 20, 60], picture[:, 25, right + 50])
    assert not torch.equal(picture[:, 40, 20], picture[:, 20, 60])
    for visible in (True, False):
        truth = painter([(60.5, 40.5), (60.5, 20.5)], visible)
        drawn = SideBySide(panels=panels, truth=truth).draw(GREY, 0).int()
        for top, left, is_red in ((0, 0, visible), (0, right, visible), (60 + GAP_PX, 0, False)):
            tile = drawn[:, top + 26 : top + 52, left + 30 : left + 50]
            assert bool(((tile[0] - tile[1]) > 120).any()) == is_red


def test_match_lines_join_points_to_where_they_were_unless_they_are_hidden():
    for visible in (True, False):
        paths = painter([[(20.5, 20.5)], [(60.5, 20.5)]])
        paths.scene.visible[1] = visible
        picture = MatchLines(paths, GREY, 0).draw(GREY, 1)
        assert picture.shape == (3, 60, 160 + GAP_PX)
        assert (picture[:, 20, 40:79] != 40).any(0).all() == visible
        assert torch.equal(picture[:, 20, 20], picture[:, 20, 80 + GAP_PX + 60]) == visible


def test_match_lines_start_where_most_points_are_born_and_join_some_of_many():
    births = torch.tensor([4, 2, 2, 6, 6])  # 6: never
    tracks, visible = torch.zeros(6, 5, 2), torch.ones(6, 5, dtype=torch.bool)
    assert reference_frame(TrackPainter(tracks, visible, births)) == 2
    assert reference_frame(TrackPainter(tracks[:, :0], visible[:, :0])) == 0
    tracks, visible = torch.rand(2, 1000, 2) * 50, torch.ones(2, 1000, dtype=torch.bool)
    visible[0, :500] = False
    lines = MatchLines(TrackPainter(tracks, visible, style=PLAIN), GREY, 0)
    assert len(lines.points) == 80 and lines.points.min() >= 500
    assert MatchLines(TrackPainter(tracks, visible & False, style=PLAIN), GREY, 0).draw(GREY, 1).any()


def clip(num_frames=7, height=60, width=80, num_points=3, name="somewhere/clip"):
    """Points that stay on a black video."""
    x = torch.linspace(10.5, width - 10.5, num_points)
    tracks = torch.stack([x, torch.full_like(x, 20.5)], dim=-1)[None].expand(num_frames, -1, -1)
    video = torch.zeros(num_frames, 3, height, width, dtype=torch.uint8)
    return labelled_clip(video, tracks, torch.ones(tracks.shape[:2], dtype=torch.bool), name=name)


def coloured(picture):
    """How many pixels are neither grey nor nearly so: those of marks."""
    values = picture.int()
    return int(((values.amax(0) - values.amin(0)) > 60).sum())


def test_a_sheet_has_one_width_and_grows_with_its_clips():
    for num_frames in (1, 2, 24):
        some = clip(num_frames, name="n" * 300)
        one, three = (contact_sheet([some] * count, "heading") for count in (1, 3))
        assert one.shape[-1] == three.shape[-1] and three.shape[-2] > one.shape[-2]
        assert coloured(one) > 20 and coloured(three) > 2 * coloured(one)
    shapes = [clip(height=200, width=60), clip(2), clip(height=30, width=300), clip(2, height=61, width=47)]
    assert contact_sheet(shapes, "heading").dtype == torch.uint8


def test_only_points_of_known_places_are_drawn_those_seen_longest_first():
    many = clip(4, num_points=40, width=800)
    assert coloured(draw_clip(many, 5, zoom=1)[0]) < coloured(draw_clip(many, 40, zoom=1)[0]) / 2
    visible = many.visible.clone()
    visible[1:, 20:] = False
    shown = draw_clip(replace(many, visible=visible), 10, zoom=1)[3]
    assert coloured(shown) > 20 and coloured(shown[:, :, 420:]) == 0  # those of the right half are hidden
    unknown = replace(many, located=torch.zeros(4, 40, dtype=torch.bool), visible=~many.visible)
    assert draw_clip(unknown, 10, zoom=1).sum() == 0 == many.video.sum()


def test_hidden_points_of_one_view_do_not_reach_into_the_other():
    """A place in view 1 that lies left of it would be in view 0."""
    pair = replace(clip(2, num_points=1), visible=torch.tensor([[True], [False]]))
    near, far = (
        contact_sheet([replace(pair, tracks=torch.tensor([[[20.5, 20.5]], [[x, 20.5]]]))], "h")
        for x in (-3.0, -3000.0)
    )
    assert torch.equal(near[..., :440], far[..., :440])
