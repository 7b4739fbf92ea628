"""A stand-in for a GPU that computes real numbers, and notes each time the host would copy or wait.

Its tensors are ordinary ones with a mark, and claim to be on ``GPU``. Like Apple's GPU it has no float64, and
like any GPU it refuses to mix its tensors with the host's, or to show them to NumPy.
"""

import traceback

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves

GPU = torch.device("mps", 1)  # no Mac has a second one, so cached constants cannot be taken for real ones
READS = {"item", "tolist", "__bool__", "__int__", "__float__", "__index__", "__contains__", "equal"}
READS |= {"allclose", "is_nonzero", "__format__"}
# The host needs a number from the device: the size of the result, or whether there is one.
WAITS = {"nonzero", "argwhere", "masked_select", "unique", "unique_consecutive", "bincount"}
WAITS |= {f"linalg_{name}" for name in ("solve", "inv", "cholesky", "lstsq", "svd", "eigh", "pinv")}
FROM_DATA = {"tensor", "as_tensor", "asarray", "new_tensor"}
INDEXING = {"__getitem__", "__setitem__", "index_put", "index_put_"}
UNCOMPUTED = {"_parse_to", "device", "_has_compatible_shallow_copy_type"}


class StandInGpu(TorchFunctionMode):
    """Inside it, tensors can be made on ``GPU`` and moved there. ``stalls`` lists the copies and waits.

    ``waits`` are those without the copies to the device, which need not wait for it.
    ``num_operators`` counts the calls that make a tensor there, views aside.
    """

    def __init__(self):
        super().__init__()
        self.stalls = []
        self.num_operators = 0

    @property
    def waits(self):
        return [stall for stall in self.stalls if not stall.startswith("upload")]

    def __torch_function__(self, function, types, args=(), kwargs=None):
        kwargs = kwargs or {}
        name = function.__name__
        if name in UNCOMPUTED:
            return function(*args, **kwargs)
        if name in ("__get__", "__set__"):
            return attribute(function, *args)
        if name in ("to", "cpu"):
            return self.move(*args, **(kwargs if name == "to" else {"device": "cpu"}))

        tensors = [x for x in tree_leaves((args, kwargs)) if isinstance(x, Tensor)]
        is_on_gpu = any(map(is_marked, tensors))
        if is_on_gpu:
            self.check(name, args, tensors)
        if kwargs.get("device") is not None:
            is_on_gpu = torch.device(kwargs["device"]).type == GPU.type
            kwargs = kwargs | {"device": "cpu"}
        if is_on_gpu and name in FROM_DATA and not (name == "as_tensor" and is_marked(args[0])):
            self.note(name)
        result = function(*args, **kwargs)
        self.num_operators += is_on_gpu and is_new(result, tensors)
        return marked(result) if is_on_gpu and name != "copy_" else result

    def move(self, tensor, *args, copy=False, **kwargs):
        if args and isinstance(args[0], Tensor):
            device, dtype = GPU if is_marked(args[0]) else None, args[0].dtype
            device = device or torch.device("cpu")
        else:
            device, dtype, *_ = torch._C._nn._parse_to(*args, **kwargs)
        is_on_gpu = is_marked(tensor) if device is None else device.type == GPU.type
        crosses = is_on_gpu != is_marked(tensor)
        if crosses:
            self.note("upload" if is_on_gpu else "download")
        layout = kwargs.get("memory_format", torch.preserve_format)
        result = tensor.to(dtype or tensor.dtype, copy=copy or crosses, memory_format=layout)
        return marked(result) if is_on_gpu else result

    def check(self, name, args, tensors):
        """Note what an operator on the GPU's tensors costs the host; raise what a GPU would."""
        if name in ("numpy", "__array__"):
            raise TypeError("NumPy cannot read a tensor on a GPU")
        has_host_tensor = any(not is_marked(x) and x.ndim for x in tensors)
        if name in INDEXING and is_marked(args[0]):
            parts = args[1] if isinstance(args[1], tuple) else (args[1],)
            if has_host_tensor or any(map(is_read_by_host, parts)):
                self.note(name)
        elif name == "copy_":
            if is_marked(args[0]) != is_marked(args[1]):
                self.note(name)
        elif has_host_tensor:
            raise RuntimeError(f"{name}: expected all tensors on one device")
        is_ragged = name == "repeat_interleave" and len(tensors) > 1
        if name in READS | WAITS or is_ragged or (name == "where" and len(args) == 1):
            self.note(name)

    def note(self, name):
        caller = [frame for frame in traceback.extract_stack() if frame.filename != __file__][-1]
        self.stalls.append(f"{name} in {caller.name}")


def attribute(function, tensor, *value):
    """Get or set an attribute of a tensor."""
    name = function.__self__.__name__ if hasattr(function.__self__, "__name__") else ""
    if value:
        if name == "data":  # as ``Module.to`` moves parameters
            tensor.is_on_stand_in = is_marked(value[0])
        return function(tensor, *value)
    if not is_marked(tensor):
        return function(tensor)
    return (
        {"device": GPU, "is_cpu": False}[name] if name in ("device", "is_cpu") else marked(function(tensor))
    )


def is_read_by_host(index):
    """Whether an index is copied from Python, or is a mask or a number whose value the host needs."""
    if isinstance(index, Tensor):
        return is_marked(index) and (index.dtype == torch.bool or not index.ndim)
    return isinstance(index, list)


def is_new(result, tensors):
    """Whether a result has memory of its own."""
    given = {x.untyped_storage().data_ptr() for x in tensors}
    made = (x for x in tree_leaves(result) if isinstance(x, Tensor))
    return any(x.untyped_storage().data_ptr() not in given for x in made)


def is_marked(tensor):
    return getattr(tensor, "is_on_stand_in", False)


def marked(result):
    for x in result if isinstance(result, tuple | list) else [result]:
        if isinstance(x, Tensor):
            if x.dtype == torch.float64:
                raise TypeError("this GPU has no float64")
            x.is_on_stand_in = True
    return result
