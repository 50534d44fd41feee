"""Where tests create their cgroups."""

from pathlib import Path

ROOT = Path("/sys/fs/cgroup")


def own_v1() -> dict[str, Path]:
    """This process's cgroup in each v1 hierarchy, by the hierarchy's controllers; empty on v2.

    Children of these cgroups stay within the limits that the test run itself was given.
    """
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    folders = {names: ROOT / names.removeprefix("name=") / path.lstrip("/") for _, names, path in rows if names}
    return {names: folder for names, folder in folders.items() if folder.is_dir()}


def create(controller: str, name: str, v1: dict[str, object], v2: dict[str, object]) -> Path:
    """Creates a cgroup with the files of the host's version. A host without swap lacks the files for it."""
    is_v1 = (ROOT / controller).is_dir()
    group = (own_v1().get(controller, ROOT / controller) if is_v1 else ROOT) / f"polder-e2e-{name}"
    group.mkdir()
    for file, value in (v1 if is_v1 else v2).items():
        if "swap" not in file or (group / file).exists():
            (group / file).write_text(str(value))
    return group


def cpu_quota(quota_us: int, period_us: int) -> tuple[dict[str, object], dict[str, object]]:
    """The files of a quota of CPU time, for v1 and v2."""
    return {"cpu.cfs_period_us": period_us, "cpu.cfs_quota_us": quota_us}, {"cpu.max": f"{quota_us} {period_us}"}
