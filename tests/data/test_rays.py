"""The ray caster, in scenes whose tracks, visibility and pixels were computed by hand."""

import logging
import multiprocessing
import re
from dataclasses import replace
from math import cos, radians, sin

import numpy as np
import pytest
import torch

from retracker.data.rays import process
from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.kernels import BOX, CYLINDER, ELLIPSOID, FORM, PAINT, SHEET
from retracker.data.rays.process import RenderProcess, render_process
from retracker.data.rays.rendering import Light, Sensor, render
from retracker.data.rays.shot import Shot, dense_flow, follow, raycast

HEIGHT, WIDTH, FOCAL = 60, 80, 100.0


def at(x, y, z, radii=1.0, degrees=0.0):
    """The pose of a form that is turned about the camera's y, which points down."""
    c, s = cos(radians(degrees)), sin(radians(degrees))
    return np.column_stack([np.array([[c, 0, s], [0, 1, 0], [-s, 0, c]]) * radii, [x, y, z]])


def shot_of(kinds, *frames):
    forms = np.zeros(len(kinds), FORM)
    forms["kind"], forms["radii"] = kinds, 1
    flat = np.zeros((len(frames), len(kinds), 2))
    return Shot(
        forms=forms,
        to_camera=np.array(frames),
        bend=flat,
        phase=flat,
        focal=np.full(len(frames), FOCAL),
        height=HEIGHT,
        width=WIDTH,
        textures=[torch.zeros(3, 4, 4, dtype=torch.uint8)],
    )


def track(shot, x, y):
    """Of what the first frame shows at a place: its depth there, its positions, and where it is visible."""
    depth, points = raycast(shot.frames([0]), torch.tensor([[x]]), torch.tensor([[y]]))
    xy, visible, _ = follow(shot, points)
    return depth.item(), xy[:, 0, 0].numpy(), visible[:, 0, 0].tolist()


def frames_of(shot, greys, light=None, renderer=on_cpu):
    paints = np.zeros(len(greys), PAINT)
    paints["mixing"][:, :, 3], paints["is_lit"] = np.array(greys)[:, None], True
    return render(shot, paints, light, Sensor(gain=torch.ones(len(shot.focal), 3)), renderer)[:, 0]


def test_a_point_of_a_turning_ball_goes_round_and_is_hidden_by_the_ball():
    shot = shot_of([ELLIPSOID], *([at(0, 0, 10, 2.0, degrees)] for degrees in (0, 30, 75, 80, 180)))
    depth, xy, visible = track(shot, 40.0, 30.0)
    assert depth == pytest.approx(8)
    # 40 - 100 * 2 sin(a) / (10 - 2 cos(a)). The camera sees as far round as acos(2 / 10), 78.5 degrees.
    np.testing.assert_allclose(xy[:, 0], [40, 27.9051, 19.6269, 19.5953, 40], atol=0.01)
    np.testing.assert_allclose(xy[:, 1], 30, atol=0.01)
    assert visible == [True, True, True, False, False]


def test_a_point_of_a_box_passes_behind_a_pole_and_leaves_the_frame():
    pole = np.array([[0.1, 0, 0, 1], [0, 0, 5, 0], [0, 0.1, 0, 5]])  # upright; from x = 57.96 to 62.04 px
    shot = shot_of([BOX, CYLINDER], *([at(x, 0, 11), pole] for x in (0, 1.28, 1.31, 1.69, 1.72, 3.6)))
    depth, xy, visible = track(shot, 45.0, 22.0)  # (0.5, -0.8, 10)
    assert depth == pytest.approx(10)
    np.testing.assert_allclose(xy, [[x, 22] for x in (45, 57.8, 58.1, 61.9, 62.2, 81)], atol=0.01)
    assert visible == [True, True, False, False, True, False]


def test_a_wall_that_comes_nearer_flows_outwards():
    shot = shot_of([SHEET], [at(0, 0, 10)], [at(0, 0, 8)])
    flow = dense_flow(shot, 0, [1])
    np.testing.assert_allclose(flow.displacement[0, 10, 50], [10.5 / 4, -19.5 / 4], atol=0.01)
    assert flow.valid[0].nonzero().amin(0).tolist() == [6, 8] and flow.valid[0].sum() == 48 * 64
    assert torch.equal(flow.absent, ~flow.valid)


def test_what_is_behind_the_camera_is_neither_visible_nor_in_the_way():
    shot = shot_of([SHEET, ELLIPSOID], [at(0, 0, 10), at(0, 0, 5)], [at(0, 0, 10), at(0, 0, -5)])
    assert track(shot, 40.0, 30.0)[2] == [True, False]
    assert frames_of(shot, [50, 200])[:, 30, 40].tolist() == [200, 50]


def test_a_point_is_seen_through_the_holes_of_foliage():
    shot = shot_of([SHEET, BOX], [at(0, 0, 10), at(0, 0, 5)])
    shot.forms["holes"][1], shot.forms["mask_scale"][1] = 128, 1
    for grey, depth in ((100, 10), (150, 4)):
        masked = replace(shot, textures=[torch.full((3, 4, 4), grey, dtype=torch.uint8)])
        assert track(masked, 40.0, 30.0)[0] == pytest.approx(depth)
        assert frames_of(masked, [50, 200])[0, 30, 40] == (50 if depth == 10 else 200)


def test_an_edge_is_drawn_where_the_labels_have_it():
    shot = shot_of([SHEET, BOX], [at(0, 0, 20), at(0.05, 0.025, 11)])  # from (30.5, 20.25) to (50.5, 40.25)
    [frame] = frames_of(shot, [0, 200])
    assert frame[30, [29, 30, 31, 49, 50, 51]].tolist() == [0, 100, 200, 200, 100, 0]
    assert frame[[19, 20, 21, 39, 40, 41], 40].tolist() == [0, 150, 200, 200, 50, 0]


def test_motion_blur_spreads_an_edge_evenly_about_its_place():
    shot = shot_of([SHEET, BOX], [at(0, 0, 20), at(0, 0, 11, [1, 9, 1])])  # from x = 30 to 50
    exposure = [[[at(0, 0, 20), at(x, 0, 11, [1, 9, 1])]] for x in (-0.4, 0.4)]
    edge = frames_of(replace(shot, exposure=np.array(exposure)), [0, 200])[0, :, 25:35].float()
    np.testing.assert_allclose(edge.mean(0), [0, *np.arange(12.5, 200, 25), 200], atol=8)
    assert edge.std(0).mean() < 18  # without further samples it would be speckled


def test_a_ball_throws_its_shadow_along_the_light():
    shot = shot_of([SHEET, ELLIPSOID], [at(0, 0, 10), at(-1.5, 0, 8, 0.5)])
    light = Light(direction=np.array([[-0.6, 0, -0.8]]), ambient=0.2, direct=1.0, shadow=0.5)
    [frame] = frames_of(shot, [100, 0], light)
    # An ellipse about the middle, with radii of 0.5 / 0.8 and 0.5: 6.25 and 5 px.
    assert frame[30, [32, 34, 45, 47]].tolist() == frame[[24, 25, 34, 35], 40].tolist() == [100, 60, 60, 100]


def a_ball(renderer):
    return frames_of(shot_of([SHEET, ELLIPSOID], [at(0, 0, 10), at(0, 0, 5)]), [50, 200], None, renderer)


def serving(body):
    """A render process with a CPU in place of the GPU."""
    program = f"""
from retracker.data.rays.process import on_cpu, serve
calls = []
def renderer(*scene):
    calls.append(print("a library's remark", flush=True))
    {body}
serve(renderer)
"""
    return RenderProcess(["-c", program], {})


def in_a_worker(renderer, results):
    results.put(a_ball(renderer).numpy())


def test_workers_get_their_frames_from_the_render_process_until_it_fails(caplog):
    renderer = serving("return on_cpu(*scene) + [0, 0, 1, 2][len(calls) - 1]")
    expected, context = a_ball(on_cpu), multiprocessing.get_context("spawn")
    results = context.SimpleQueue()
    assert torch.equal(a_ball(renderer), expected)
    worker = context.Process(target=in_a_worker, args=(renderer, results))
    worker.start()
    assert np.array_equal(results.get(), expected + 1)
    worker.join()
    assert torch.equal(a_ball(renderer), expected + 2) and not caplog.messages
    assert torch.equal(a_ball(renderer), expected) and torch.equal(a_ball(renderer), expected)
    [line] = caplog.messages
    assert line.endswith("so the data workers do: IndexError: list index out of range")


def test_the_frame_that_compiles_the_kernel_has_the_types_of_a_real_one():
    def renderer(geometry, lighting, height, width):
        kinds = [[(x.dtype, x.ndim) for x in (*a, *b)] for a, b in ((geometry, lighting), process._nothing())]
        assert kinds[0] == kinds[1] and all(x.flags.c_contiguous for x in (*geometry, *lighting))
        return on_cpu(geometry, lighting, height, width)

    a_ball(renderer)


def test_frames_that_differ_from_the_cpus_are_not_taken(caplog):
    assert torch.equal(a_ball(serving("return on_cpu(*scene) + 3")), a_ball(on_cpu))
    assert "differs from the CPU's by 3.0 grey levels" in caplog.text


def test_a_process_that_does_not_start_costs_one_line(caplog):
    renderer = RenderProcess(["-c", "pass"], {})
    assert torch.equal(a_ball(renderer), a_ball(on_cpu)) and len(caplog.messages) == 1


def test_without_the_extra_the_run_says_what_it_would_gain(monkeypatch, caplog):
    monkeypatch.setattr(process, "find_spec", lambda _: None)
    with caplog.at_level(logging.INFO):
        assert [render_process(torch.device("cuda", index)) for index in range(2)] == [None, None]
    [line] = caplog.messages
    assert "retracker[cuda]" in line


@pytest.mark.parametrize(("visible", "own"), [("", "1"), ("4,GPU-7a", "GPU-7a")])
def test_the_process_sees_only_the_gpu_of_its_rank(visible, own, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    monkeypatch.setattr(process, "find_spec", lambda _: True)
    monkeypatch.setattr(process, "RenderProcess", lambda _, environment: environment)
    assert render_process(torch.device("cuda", 1)) == {"CUDA_VISIBLE_DEVICES": own}


@pytest.mark.slow
@pytest.mark.parametrize("capability", [(8, 0), (9, 0)])
def test_the_kernel_compiles_for_cuda_without_float64(capability):
    cuda = pytest.importorskip("numba_cuda_mlir.cuda")
    typeof = pytest.importorskip("numba_cuda_mlir.numba_cuda.typing.typeof").typeof
    kernel = pytest.importorskip("retracker.data.rays.gpu").shade_video.py_func
    compiled = []

    def renderer(geometry, lighting, height, width):
        video = on_cpu(geometry, lighting, height, width)
        types = tuple(map(typeof, (video, geometry, lighting)))
        compiled.extend(cuda.compile_ptx(kernel, types, cc=capability, fastmath=True))
        return video

    a_ball(renderer)
    ptx = compiled[0]
    assert f".target sm_{capability[0]}0" in ptx and len(re.findall(r"\.f32", ptx)) > 1000
    assert ".f64" not in ptx


@pytest.mark.gpu
def test_a_gpu_renders_what_the_cpu_does(caplog):
    pytest.importorskip("numba_cuda_mlir")
    frames = a_ball(render_process(torch.device("cuda", 0)))
    assert not caplog.messages and (frames != a_ball(on_cpu)).float().mean() < 0.01
