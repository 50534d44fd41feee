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
