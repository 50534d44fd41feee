"""A network namespace of one's own: with ports that nobody else has, and rules that concern nobody else."""

import os
import subprocess


def enter(words):
    """The command that runs `words` in a new namespace. Without root, a user namespace gives the right to make it."""
    options = ["--net"] if os.geteuid() == 0 else ["--net", "--map-root-user"]
    return ["unshare", *options, *words]


def prepare():
    """Gives the namespace its loopback."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
