# EgoPoints, its authors' protocol: delta, accuracy of in-view and out-of-view, re-identification.
_target_: retracker.benchmarks.egopoints.EgoPointsBenchmark
name: egopoints
root: ${data_root}
needs: [ego_points/*/annot.npz, egopoints/*/annot.npz, k_epic/ego_points/*/annot.npz, "*/annot.npz"]
resolution: [384, 512] # height and width of the tracker's input, or native
