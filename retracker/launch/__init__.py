"""How the processes of a run are started, named, compared and found again."""

DATE = "RETRACKER_DATE"  # environment variable: the name that all processes and restarts of a run share
MAY_SEARCH = "RETRACKER_MAY_SEARCH"  # if set, DATE is only proposed: a run may take an earlier or a free one
REQUEUES = "RETRACKER_REQUEUES"  # a file of scripts/train.slurm; once deleted, the job is not requeued
