# BADJA, CoTracker's protocol: the joints of seven animals in DAVIS, found within two thresholds.
_target_: retracker.benchmarks.badja.BadjaBenchmark
name: badja
root: ${data_root}
needs: [BADJA*/joint_annotations/*.json, badja/joint_annotations/*.json, joint_annotations/*.json]
