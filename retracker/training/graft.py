"""Put the layers that one tracker has learnt for DINOv2 on another one, without training."""

from retracker.checkpoint import check_fit
from retracker.checkpoint.building import UNCALIBRATED
from retracker.checkpoint.pretrained import external_parts
from retracker.checkpoint.settings import with_settings
from retracker.stages.tracker import FITTED_PARTS, ReTracker
from retracker.training.weight_files import rebuilt

OF_THE_BASE = ("tracking", *UNCALIBRATED, *FITTED_PARTS)  # keys of a configuration: they suit its refiner


def graft(base: ReTracker, donor: ReTracker) -> ReTracker:
    """The donor's network and working size, with the tensors, the fitted parts and the settings of ``base``.

    Only the layers that ``base`` lacks keep the donor's tensors, and it has no gate. Raises ValueError unless
    the donor's network is that of ``base`` with DINOv2 joined to it.
    """
    if external_parts(base) or not external_parts(donor):
        raise ValueError("expected first weights without DINOv2, such as tiny, then those of model=dino")
    config = {key: value for key, value in with_settings(donor.config).items() if key not in OF_THE_BASE}
    config |= {key: value for key, value in with_settings(base.config).items() if key in OF_THE_BASE}
    config.pop("gate", None)  # it knows the features of the base alone
    network = {name: x for name, x in donor.state_dict().items() if name.split(".")[0] not in FITTED_PARTS}
    net = rebuilt(donor, config, network)
    tensors = net.state_dict() | {
        name: x for name, x in base.state_dict().items() if not name.startswith("gate.")
    }
    check_fit(net.state_dict(), tensors, "the base does not fit the donor's network")
    net.load_state_dict(tensors)
    return net
