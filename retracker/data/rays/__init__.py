"""The ray caster of all rendered 3-D data: frames, depth, tracks and dense flow from one geometry.

shot.py       shapes before a camera: what a pixel shows, and where a point of a shape is. Start here.
rendering.py  paint, light and sensor, and the frames of a shot
kernels.py    what is computed for one ray or pixel, on a CPU and on CUDA alike
cpu.py        those kernels on a CPU
gpu.py        and on CUDA
process.py    the process in which a GPU renders for the data workers
"""
