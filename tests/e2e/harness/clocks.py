"""Nodes whose wall clocks are stepped by libfaketime. Their monotonic clocks stay true."""

import functools
import json
import subprocess
from pathlib import Path

from . import proc
from .nodes import Nodes
from .secure import SecureNodes

HOUR = 3600
DAY = 24 * HOUR
SETTINGS = {"namespaces.cluster.shards": 1, "alerts.interval": "200ms"}


@functools.cache
def library() -> str:
    return subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


class SteppedNodes(Nodes):
    """Every clock is right until it is stepped."""

    def clock_file(self, index: int) -> Path:
        return self.data / f"clock-{index + 1}"

    def launcher(self, index: int) -> list[str]:
        if not self.clock_file(index).exists():
            self.step(0, index)
        switches = ["FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]
        clock = [f"LD_PRELOAD={library()}", f"FAKETIME_TIMESTAMP_FILE={self.clock_file(index)}"]
        return ["env", *clock, *switches, *self.command]

    def step(self, seconds: int, *indexes: int) -> None:
        """Sets how far these clocks are ahead, or all."""
        for index in indexes or range(self.count):
            new = self.clock_file(index).with_suffix(".new")
            new.write_text(f"{seconds:+d}\n")
            new.replace(self.clock_file(index))

    def saved_time(self, index: int) -> Path:
        return self.data_of(index) / "clock.bin"

    def reboot(self, index: int) -> None:
        """Makes a stopped node's saved time that of an earlier boot."""
        boot = Path("/proc/sys/kernel/random/boot_id").read_bytes().strip()
        content = self.saved_time(index).read_bytes()[:-4]
        assert boot in content
        content = content.replace(boot, b"0" * len(boot))
        self.saved_time(index).write_bytes(content + crc32c(content).to_bytes(4, "little"))

    def findings(self, index: int) -> dict[str, str]:
        """The messages of `polder doctor` about one node, by check."""
        return {
            found["check"]: found["message"] for found in json.loads(self.get(index, "/api/v1/doctor")[1])["findings"]
        }

    def wait_for_finding(self, index: int, check: str, present: bool = True) -> None:
        proc.wait_for(f"{check} to be {present}", lambda: (check in self.findings(index)) == present, every=0.2)


class SecureSteppedNodes(SteppedNodes, SecureNodes):
    """The same with TLS on every port."""
