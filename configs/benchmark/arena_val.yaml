# Rendered swarms, balls, animals and walkers: 48 frames of 256 x 256 px with 48 points, scored like tracks_folder.
_target_: retracker.benchmarks.arena.ArenaVal
name: arena_val
kinds: [swarm, balls, animals, walkers]
clips: 6 # of each kind; quick: 12 frames of one
quick: ${quick}
