"""Metadata and the contents of the wheel; settings of tools are in pyproject.toml."""

import re
from pathlib import Path

from setuptools import find_packages, setup

PACKAGE_SOURCE = (Path(__file__).parent / "retracker" / "__init__.py").read_text(encoding="utf-8")
[VERSION] = re.findall(r'^__version__ = "(.+?)"', PACKAGE_SOURCE, re.MULTILINE)
DOCS = ["mkdocs>=1.6,<2", "mkdocs-material>=9.5", "mkdocstrings-python>=2"]

setup(
    name="retracker",
    version=VERSION,
    description="Follow any chosen points through a video, online, and match points between images.",
    long_description=Path(__file__).with_name("README.md").read_text(encoding="utf-8"),
    long_description_content_type="text/markdown",
    license="Apache-2.0",
    license_files=["LICENSE"],
    classifiers=[
        "Development Status :: 3 - Alpha",
        "Intended Audience :: Science/Research",
        "Programming Language :: Python :: 3.14",
        "Topic :: Scientific/Engineering :: Image Recognition",
        "Typing :: Typed",
    ],
    python_requires=">=3.14,<3.15",  # h5py and kornia-rs have no wheels for 3.15, and pip would compile them
    install_requires=[
        "av>=19",
        "einops>=0.8",
        "aiohttp>=3.13",
        "filelock>=4.7",
        "fsspec>=2026.9",
        "h5py>=3.15",
        "huggingface-hub>=2",
        "hydra-core>=1.3.2",
        "jaxtyping>=0.2.34",
        "jinja2>=3.1",
        "kornia>=0.9",
        "matplotlib>=3.10.5",
        "numba>=0.63",
        "numpy>=2.3.2",
        "omegaconf>=2.3",
        "opencv-python-headless>=4.13",
        "openexr>=3.5.2",
        "pillow>=11.3",
        "psutil>=6",
        "pytorch-lightning>=2.6,<2.7",  # training/loops.py overrides its private loops
        "pyyaml>=6.0.3",
        "rich>=13.8",
        "safetensors>=0.5",
        "scikit-image>=0.26",
        "scipy>=1.16.1",
        "tensorboard>=2.18",
        "tifffile>=2025.10.16",
        "timm>=1.0.23",
        "torch>=2.13",
    ],
    extras_require={
        "test": [
            *DOCS,
            "beartype>=0.22",
            "httpx2>=2",
            "hypothesis>=6.140",
            "mypy==2.5.0",
            "onnx>=1.20",
            "onnxruntime>=1.24.1",
            "onnxscript>=0.5",
            "playwright>=1.55",
            # It has no wheel for Linux on Arm.
            "poselib>=2.0.4; sys_platform != 'linux' or platform_machine == 'x86_64'",
            "pydicom>=3",
            "pycolmap>=4.2.1; sys_platform != 'linux' or platform_machine == 'x86_64'",  # nor has this
            "pytest>=8.4",
            "pytest-xdist>=3.6",
            "rerun-sdk>=0.24",
            "roifile>=2024.9.15",
            "ruff==0.17.9",
            "setuptools>=77",
            "starlette>=1.2",  # its test client takes httpx2
            "types-PyYAML",
            "uvicorn>=0.30",
            "wandb>=0.32",
        ],
        # The programs that exchange labels with ReTracker, and CUDA's compiler, for scripts/test.sh --all.
        "test-labels": [
            "movement>=0.17",
            # On Linux on Arm, their Qt has no wheel for the C library of Debian 12.
            "napari[pyside6]>=0.6.6; sys_platform != 'linux' or platform_machine == 'x86_64'",
            "napari-deeplabcut>=0.4; sys_platform != 'linux' or platform_machine == 'x86_64'",
            "numba-cuda-mlir[cu13]>=0.7; sys_platform == 'linux' and platform_machine == 'x86_64'",
            "sleap-io>=0.9",
        ],
        "colmap": ["pycolmap>=4.2.1"],
        "cuda": ["numba-cuda-mlir[cu13]>=0.7"],  # renders 3-D scenes on the GPU that trains
        "demo": ["scikit-video>=1.1.11", "starlette>=0.40", "uvicorn>=0.30"],  # the first for its film
        "dicom": ["pydicom>=3"],
        "docs": DOCS,
        "export": ["onnx>=1.20", "onnxruntime>=1.24.1", "onnxscript>=0.5"],
        "fiji": ["roifile>=2024.9.15"],
        "movi": ["tensorflow>=2.22", "tensorflow-datasets>=4.9"],
        "napari": ["napari[pyside6]>=0.6.6"],  # the same Qt as napari-deeplabcut brings
        "poselib": ["poselib>=2.0.4"],
        "rerun": ["rerun-sdk>=0.24"],
        "sleap": ["sleap-io>=0.9"],
        "wandb": ["wandb>=0.32"],  # it can sync a resumed offline run
    },
    packages=[*find_packages(include=["retracker", "retracker.*"]), "retracker.configs"],
    # The yaml files lie at the top of the repository, where people edit them; installed, inside the package.
    package_dir={"retracker": "retracker", "retracker.configs": "configs"},
    package_data={
        "retracker": [
            "py.typed",
            "sample.mp4",
            "weights/*.safetensors",
            "weights/*.md",
            "benchmarks/*.yaml",
            "data/download/*.yaml",
            "demo/page/*",
            "training/summary.*",
            "napari/manifest/*.yaml",
        ],
        "retracker.configs": ["**/*.yaml"],
    },
    entry_points={
        "console_scripts": ["retracker = retracker.__main__:main"],
        "napari.manifest": ["retracker = retracker.napari.manifest:napari.yaml"],
    },
)
