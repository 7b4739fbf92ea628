"""Most trainings here see the same few clips."""

import pytest
import torch

from retracker.data.datasets import synthetic

CLIPS = {}  # by their seeds and settings
MOST_PIXELS = 2**18  # of a clip that is kept


@pytest.fixture(scope="module", autouse=True)
def rendered_once():
    """A clip is a function of its seed and settings, as tests/data shows, and takes a tenth of a step."""
    render = synthetic.render_one

    def copy_of(seed, settings, *renderer):
        if settings.num_frames * settings.height * settings.width > MOST_PIXELS:
            return render(seed, settings, *renderer)
        if (seed, settings) not in CLIPS:
            CLIPS[seed, settings] = render(seed, settings, *renderer)
        return CLIPS[seed, settings].map(torch.clone)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(synthetic, "render_one", copy_of)
        yield
