"""One backend for each kind of device. The stages are the same on all; a backend says how they are run.

base.py        what a tracker asks of its backend. Start here.
choice.py      which backend a model gets
cpu.py         kernels of ``retracker/cpu/``, threads, and points that are picked out exactly
gpu.py         pure functions of fixed shapes, with capacities, and one wait a frame
capacities.py  how many slots their rare work gets
replay.py      such functions as CUDA graphs
stacking.py    such functions for several videos at once
batch.py       how the trackers of several videos meet for that
slots.py       how many points go through the stages at once
flow.py        the optical flow, which the host computes for every device
"""
