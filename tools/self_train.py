"""The same as ``retracker self-train``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys

from retracker.__main__ import alias
from retracker.commands.arguments.self_train import TEACHERS
from retracker.labelling.control import tally_clip
from retracker.labelling.held_out import mean_scores, measure
from retracker.labelling.teachers import teacher_names, teachers_of
from retracker.labelling.workspace import films_in

main = alias("self-train")

if __name__ == "__main__":
    sys.exit(main())
