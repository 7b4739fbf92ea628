"""torch.hub names missing packages by the list in hubconf.py."""

import runpy
import sys

from test_imports import FILES, LAZY, PACKAGE, imported, modules_behind


def test_all_packages_that_loading_imports_are_listed():
    files = {".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts): path for path in FILES}
    files = {name.removesuffix(".__init__"): path for name, path in files.items()}
    waiting = {"retracker.checkpoint", "retracker.tracking.cotracker"}
    seen = set(LAZY)
    packages = set()
    while waiting := waiting - seen:
        module = waiting.pop()
        seen.add(module)
        for name in imported(files[module].read_text()):
            packages.add(name.partition(".")[0])
            waiting.update(modules_behind(name, files))
    listed = runpy.run_path(str(PACKAGE.parent / "hubconf.py"))["dependencies"]
    assert packages - {"retracker", *sys.stdlib_module_names, *listed} == {"flash_attn"}  # which is optional
