"""Image archives in the format of `docker save`, for a Kubernetes that has no registry."""

import hashlib
import io
import json
import os
import subprocess
import tarfile
from collections.abc import Sequence
from pathlib import Path

BUSYBOX = Path("/bin/busybox")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def _add(archive: tarfile.TarFile, name: str, content: bytes, mode: int = 0o644) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(content), mode
    archive.addfile(member, io.BytesIO(content))


def write_busybox(target: Path) -> None:
    """Writes an image with BusyBox and its applets that sleeps unless it is given a command."""
    applets = subprocess.run([BUSYBOX, "--list"], check=True, capture_output=True, text=True).stdout.split()
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as files:
        _add(files, "bin/busybox", BUSYBOX.read_bytes(), 0o755)
        for applet in sorted(set(applets) - {"busybox"}):
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            files.addfile(link)
    config = {
        "architecture": ARCHITECTURES[os.uname().machine],
        "os": "linux",
        "config": {"Cmd": ["/bin/sleep", "2147483647"], "Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    with tarfile.open(target, "w") as image:
        _add(image, "layer.tar", layer.getvalue())
        _add(image, "config.json", json.dumps(config).encode())
        _add(image, "manifest.json", json.dumps([{"Config": "config.json", "Layers": ["layer.tar"]}]).encode())


def retag(source: Path, target: Path, tags: Sequence[str]) -> None:
    """Copies an archive of one image, giving the image these tags instead of its own."""
    with tarfile.open(source) as old, tarfile.open(target, "w") as new:
        for member in old:
            if member.name == "manifest.json":
                [image] = json.load(old.extractfile(member))
                _add(new, member.name, json.dumps([image | {"RepoTags": list(tags)}]).encode())
            # containerd would prefer the OCI index, which has the old tags.
            elif member.name not in ("index.json", "oci-layout"):
                new.addfile(member, old.extractfile(member) if member.isfile() else None)
