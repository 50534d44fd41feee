"""Reading the audit log of a cluster with `polder audit`."""

import json
import subprocess

from . import proc
from .cluster import ADMIN_SECONDS, BINARY


def audit(system, *words, index=0):
    """The output of a `polder audit` command that must succeed."""
    code, said = system.admin(index, "audit", *map(str, words))
    if code != 0:
        raise RuntimeError(f"polder audit {words[0]}: {said}")
    return said


def query(system, *filters, index=0):
    """The records that match."""
    lines = audit(system, "query", "--json", *filters, index=index).split("\n")
    return [json.loads(line) for line in lines if line.startswith("{")]


def metric(system, index, name):
    """One of a node's audit metrics."""
    lines = system.get(index, "/metrics")[1].decode().splitlines()
    return next(int(float(line.split()[1])) for line in lines if line.startswith(f"polder_audit_{name} "))


def flush(system):
    """Waits until no running node has events queued."""
    proc.wait_for("empty audit queues", lambda: not any(metric(system, index, "queued") for index in system.processes))


def verify(*words):
    """`polder audit verify` without a cluster: exit code and what it says."""
    command = [BINARY, "audit", "verify", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)
    return done.returncode, done.stdout + done.stderr
