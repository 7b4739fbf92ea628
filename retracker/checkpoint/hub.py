"""Trained weights on the Hugging Face hub, named ``hf://[type/]user/name[@revision][/file]``."""

import re
from pathlib import Path
from urllib.parse import unquote

from huggingface_hub import errors, hf_hub_download

from retracker.checkpoint.pretrained import DOWNLOAD_ERRORS, chosen_cache

SCHEME = "hf://"
# The grammar of the hub's parse_hf_uri, which the older versions that we support lack.
ADDRESS = re.compile(
    SCHEME + r"(?!buckets/)(?:(?P<kind>model|dataset|space)s/)?+"
    r"(?P<repository>[\w.-]+/[\w.-]+)"
    r"(?:@(?P<revision>refs/pr/\d+|refs/convert/[\w.-]+|[^/]+))?"
    r"(?:/(?P<file>.*))?"
)
DEFAULT_FILE = "tracker.safetensors"  # what a training writes


def download_weights(address: str) -> Path:
    """Fetch a file into the hub's cache, which also serves it offline.

    Raises ValueError for a malformed address, and FileNotFoundError if the file cannot be had.
    """
    parts = ADDRESS.fullmatch(address)
    if parts is None:
        raise ValueError(f"{address}: expected {SCHEME}USER/NAME, or {SCHEME}USER/NAME@REVISION/FILE")
    repository = parts["repository"]
    file = parts["file"] or DEFAULT_FILE
    revision = parts["revision"] and unquote(parts["revision"])  # a branch a/b is written a%2Fb
    try:
        return Path(
            hf_hub_download(
                repository, file, repo_type=parts["kind"], revision=revision, cache_dir=chosen_cache()
            )
        )
    except errors.GatedRepoError:
        reason = "the repository is gated; ask for access on its page, and log in with `hf auth login`"
    except errors.RepositoryNotFoundError:
        reason = "the hub has no such repository; if it is private, log in with `hf auth login`"
    except errors.RevisionNotFoundError:
        reason = f"the repository has no revision {revision}"
    except errors.LocalEntryNotFoundError:
        reason = f"the hub cannot be reached, and its cache has no {file}; copy that file, and give its path"
    except errors.EntryNotFoundError:
        root = address.removesuffix(parts["file"] or "").rstrip("/")
        reason = f"the repository has no {file}; name its weights, as in {root}/FILE"
    except DOWNLOAD_ERRORS as error:
        reason = f"the download failed: {' '.join(str(error).split())}"
    raise FileNotFoundError(f"{address}: {reason}")
