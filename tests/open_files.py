"""Files that another program has open."""

from contextlib import contextmanager

import pytest

from retracker import host


@contextmanager
def held_open(path):
    """Refuse to replace a file, as Windows does while another program has it open."""
    usual = host.replace

    def refusing(source, target):
        if target == path:
            error = PermissionError()
            error.winerror = 32
            raise error
        usual(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "replace", refusing)
        yield
