"""Programs that `cargo xtask setup` installs from conda-forge."""

import os
from pathlib import Path

from .cluster import ROOT

ENVIRONMENTS = Path(os.environ.get("E2E_CONDA", ROOT / ".cache/conda"))


def program(environment, name):
    """The path of a program, as in `program("redis-8.8", "redis-server")`."""
    path = ENVIRONMENTS / environment / "bin" / name
    if not path.is_file():
        raise FileNotFoundError(f"{path} is missing; run `cargo xtask setup --long`")
    return str(path)
