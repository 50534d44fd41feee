"""Joining and replacing at an address that is not loopback, where `polder join` assumes its listeners and turns protected mode off."""

import ctypes
import subprocess
from concurrent.futures import ThreadPoolExecutor

from .harness import namespace, upkeep
from .harness.production import Operator

ADDRESS = "10.84.0.1"
CLONE_NEWNET = 0x4000_0000


def in_own_network() -> None:
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
    namespace.prepare()
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
    with Operator() as operator:
        upkeep.replace_disks_without_tls(operator, ADDRESS)


def test_from_a_folder_that_cannot_be_written() -> None:
    # The namespace is that of one thread and its children.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(in_own_network).result()
