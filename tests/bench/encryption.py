"""The share of their rate that SET and GET keep with encryption at rest, on three nodes."""

from e2e.harness.encrypted import EncryptedNodes

from .results import Result
from .systems import Polder
from .tls import SETTINGS, measurements

SHARE_MIN = 0.85


class Cluster(Polder):
    """Three nodes, with a master key in a file or without encryption."""

    def __init__(self, is_encrypted):
        self.cluster = EncryptedNodes(SETTINGS)
        self.name = "Polder, encrypted" if is_encrypted else "Polder, plain"
        if is_encrypted:
            path, _ = self.cluster.new_key("master.key")
            for index in range(self.cluster.count):
                self.cluster.configure(index, path)


def rows(bench):
    """The two clusters take turns in every run."""
    with Cluster(True) as encrypted, Cluster(False) as plain:
        for test, pipeline, medians in measurements(bench, (encrypted, plain)):
            shown = [f"{sample.rate:,.0f}/s · {sample.cpu:.1f} µs CPU" for sample in medians]
            share = medians[0].rate / medians[1].rate
            work = f"{test.upper()}, pipeline {pipeline}: encrypted beside plain"
            yield Result(work, *shown, f"{share:.2f} ×", f"{SHARE_MIN} ×", share >= SHARE_MIN)
