"""A table of the curves that goes on when a run is resumed. Lightning's logger would delete it."""

import csv
import os
from pathlib import Path

from pytorch_lightning import loggers
from pytorch_lightning.loggers.csv_logs import ExperimentWriter
from pytorch_lightning.loggers.logger import rank_zero_experiment


class CSVLogger(loggers.CSVLogger):
    """Appends the rows of each start to ``metrics.csv``."""

    _experiment: ExperimentWriter | None

    @property
    @rank_zero_experiment
    def experiment(self) -> object:
        if self._experiment is None:
            self._experiment = AppendingWriter(self.log_dir)
        return self._experiment


class AppendingWriter(ExperimentWriter):
    def _check_log_dir_exists(self) -> None:
        """Take over the columns of an earlier start, and drop a row that was cut off when it was killed."""
        path = Path(self.metrics_file_path)
        content = path.read_bytes() if path.exists() else b""
        if size := content.rfind(b"\n") + 1:
            os.truncate(path, size)
            self.metrics_keys = next(csv.reader([content.partition(b"\n")[0].decode()]))
        else:
            path.unlink(missing_ok=True)
