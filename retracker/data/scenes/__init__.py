"""3-D scenes with exact tracks, from nothing but a seed: bodies that walk among things, under a light.

    clips.py     the dataset: a scene's textures, its frames and its labels. Start here.
    world.py     the camera, the ground and the distance, what stands around and what flies
    bodies.py    jointed bodies on two or four legs
    drawing.py   the random numbers, motions and paints that these are made of

In the world z is up, and a body is about 2 long. ``retracker/data/rays/`` casts the rays.
"""
