"""Trained weights on the Hugging Face hub, named ``hf://[type/]user/name[@revision][/file]``."""

from contextlib import suppress
from pathlib import Path

from huggingface_hub import HfUri, errors, hf_hub_download, parse_hf_uri

from retracker.checkpoint.pretrained import DOWNLOAD_ERRORS, chosen_cache

SCHEME = "hf://"
DEFAULT_FILE = "tracker.safetensors"  # what a training writes


def download_weights(address: str) -> Path:
    """Fetch a file into the hub's cache, which also serves it offline.

    Raises ValueError for a malformed address, and FileNotFoundError if the file cannot be had.
    """
    uri = _parsed(address)
    file = uri.path_in_repo or DEFAULT_FILE
    try:
        return Path(
            hf_hub_download(uri.id, file, repo_type=uri.type, revision=uri.revision, cache_dir=chosen_cache())
        )
    except errors.GatedRepoError:
        reason = "the repository is gated; ask for access on its page, and log in with `hf auth login`"
    except errors.RepositoryNotFoundError:
        reason = "the hub has no such repository; if it is private, log in with `hf auth login`"
    except errors.RevisionNotFoundError:
        reason = f"the repository has no revision {uri.revision}"
    except errors.LocalEntryNotFoundError:
        reason = f"the hub cannot be reached, and its cache has no {file}; copy that file, and give its path"
    except errors.EntryNotFoundError:
        root = address.removesuffix(uri.path_in_repo).rstrip("/")
        reason = f"the repository has no {file}; name its weights, as in {root}/FILE"
    except DOWNLOAD_ERRORS as error:
        reason = f"the download failed: {' '.join(str(error).split())}"
    raise FileNotFoundError(f"{address}: {reason}")


def _parsed(address: str) -> HfUri:
    with suppress(errors.HfUriError):
        if (uri := parse_hf_uri(address)).is_repo:
            return uri
    raise ValueError(f"{address}: expected {SCHEME}USER/NAME, or {SCHEME}USER/NAME@REVISION/FILE")
