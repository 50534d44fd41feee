"""Which servers accepted writes, and whether two did at once.

Every promotion of a PostgreSQL begins a timeline of its own, so a server and its timeline name a *reign*. Two servers were primaries at once
exactly when a write of one reign began after a write of a later one had been acknowledged.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Accepted:
    """A write that was acknowledged; times in seconds."""

    server: int
    timeline: str
    began: float
    ended: float


def reigns(accepted):
    """For each server and timeline: when its first write was acknowledged, and when its last one began."""
    found = {}
    for write in accepted:
        first, last = found.get((write.server, write.timeline), (write.ended, write.began))
        found[write.server, write.timeline] = min(first, write.ended), max(last, write.began)
    return found


def at_once(accepted):
    """Pairs of reigns that were at the same time, in words."""
    ordered = sorted(reigns(accepted).items(), key=lambda reign: reign[1][0])
    return [
        f"server {a[0]} accepted a write {last - first:.3f} s after server {b[0]} had, on timelines {a[1]} and {b[1]}"
        for at, (a, (_, last)) in enumerate(ordered)
        for b, (first, _) in ordered[at + 1 :]
        if last > first
    ]
