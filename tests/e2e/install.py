"""Each way to install Polder gives a program that, outside the checkout, loads UnicodeData.txt and survives kill -9.

    python3 -m e2e.install [tarball] [deb] [cargo]      all three without arguments

E2E_PACKAGES   the folder that `cargo xtask package` wrote to; target/packages by default
E2E_DPKG=1     as root: install, upgrade and purge the Debian package on this machine. Otherwise it is only extracted

`cargo` builds the checkout's HEAD, without uncommitted changes.
"""

import contextlib
import hashlib
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from . import unicode
from .harness import cluster, proc
from .harness.report import main
from .harness.resp import ask

PACKAGES = Path(os.environ.get("E2E_PACKAGES", cluster.ROOT / "target/packages")).resolve()
CONFIG, DATA = Path("/etc/polder/polder.toml"), Path("/var/lib/polder")

# Below the prefix, in both packages.
COMMON_FILES = [
    "bin/polder",
    "lib/systemd/system/polder.service",
    "share/bash-completion/completions/polder",
    "share/doc/polder/CHANGELOG.md",
    "share/doc/polder/THIRD-PARTY-LICENSES",
    "share/fish/vendor_completions.d/polder.fish",
    "share/man/man1/polder.1*",
    "share/man/man1/polder-node-drain.1*",
    "share/polder/grafana/overview.json",
    "share/polder/prometheus/alerts.yml",
    "share/zsh/*/_polder",
]


def run(*words, **options):
    """The output of a command that has to succeed."""
    return subprocess.run(
        [str(word) for word in words], stdout=subprocess.PIPE, text=True, check=True, **options
    ).stdout


def package(report, pattern):
    """The one package of a kind, checked against SHA256SUMS."""
    found = list(PACKAGES.glob(pattern))
    if len(found) != 1:
        raise RuntimeError(f"{PACKAGES} must hold one {pattern} and holds {len(found)}; run: cargo xtask package")
    line = f"{hashlib.sha256(found[0].read_bytes()).hexdigest()}  {found[0].name}"
    report.check(f"SHA256SUMS has {found[0].name}", line in (PACKAGES / "SHA256SUMS").read_text().splitlines())
    return found[0]


def check_files(report, method, prefix, installed_at, more):
    """The files below the prefix, and the path by which the unit names the program."""
    missing = [pattern for pattern in COMMON_FILES + more if not any(f.stat().st_size for f in prefix.glob(pattern))]
    report.equal(f"{method}: no file is missing or empty", missing, [])
    unit = (prefix / "lib/systemd/system/polder.service").read_text()
    report.check(
        f"{method}: the unit starts {installed_at}/bin/polder", f"ExecStart={installed_at}/bin/polder " in unit
    )


def survives_kill(report, method, binary, folder):
    """The development cluster takes every record, and returns it after kill -9 of all nodes."""
    data = unicode.records()
    report.check(f"{method}: {len(data)} records", len(data) > unicode.RECORDS_LEAST)
    with cluster.DevCluster(command=["env", f"--chdir={folder}", str(binary)]).start() as system:
        system.settle()
        unicode.load(report, system, f"{method}: plain", lambda: {system.nodes[-1].redis: data.items()})
        unicode.load(report, system, f"{method}: sharded", lambda: unicode.by_owner(system, data))
        system.kill_everything()
        system.start()
        system.settle()
        unicode.verify(report, system, data, f"{method}: after kill -9 of all nodes")
        report.equal(f"{method}: stops cleanly", system.stop(), 0)


@contextlib.contextmanager
def example_node(report, method, binary, config, data_dir=None, **account):
    """A node with the packaged configuration, moved to free ports, that has taken a write; yields its Redis port."""
    listeners = ["REDIS", "REDIS_CLUSTER", "PEER", "HTTP", "ETCD"]
    port = proc.free_base_port(range(len(listeners)))
    variables = {f"POLDER_LISTEN_{name}": f"127.0.0.1:{port + n}" for n, name in enumerate(listeners)}
    variables |= {"POLDER_LOG_LEVEL": "warn"} | ({"POLDER_DATA_DIR": str(data_dir)} if data_dir else {})
    node = subprocess.Popen([binary, "start", "--config", config], env=variables, cwd="/", **account)

    def is_ready():
        if node.poll() is not None:
            raise RuntimeError(f"the node exited with {node.returncode}")
        status = subprocess.run([binary, "status", "--http", f"127.0.0.1:{port + 3}"], capture_output=True, check=False)
        return status.returncode == 0

    try:
        proc.wait_for("the node", is_ready)
        report.equal(f"{method}: the example configuration runs a node", ask(port, "SET", "greeting", "hello"), "OK")
        yield port
    finally:
        node.kill()
        node.wait()


def tarball(report, folder):
    """Unpacked in a temporary folder."""
    run("tar", "-xzf", package(report, "polder-*.tar.gz"), "-C", folder)
    [prefix] = folder.iterdir()
    check_files(report, "tarball", prefix, "/usr/local", ["share/doc/polder/LICENSE"])
    with example_node(
        report, "tarball", prefix / "bin/polder", prefix / "share/doc/polder/polder.toml", folder / "data"
    ):
        survives_kill(report, "tarball", prefix / "bin/polder", folder)


def deb(report, folder):
    """Extracted in a temporary folder, or installed if the caller asks for it."""
    file = package(report, "polder_*.deb")
    depends = run("dpkg-deb", "--field", file, "Depends")
    report.check("deb: depends on a version of the C library", "libc6 (>= " in depends, depends)
    report.equal("deb: the configuration is a conffile", run("dpkg-deb", "--info", file, "conffiles"), f"{CONFIG}\n")
    entries = {tuple(line.split()[:2]) for line in run("dpkg-deb", "--contents", file).splitlines()}
    wanted = {(mode, "root/root") for mode in ("drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--")}
    report.equal("deb: modes and owners", entries, wanted)
    run("dpkg-deb", "--extract", file, folder)
    check_files(report, "deb", folder / "usr", "/usr", ["share/doc/polder/copyright"])
    if os.environ.get("E2E_DPKG") == "1":
        installed_deb(report, file, folder)
        return
    report.note("deb: extracted, not installed; E2E_DPKG=1 as root runs its maintainer scripts too")
    with example_node(report, "deb", folder / "usr/bin/polder", folder / CONFIG.relative_to("/"), folder / "data"):
        survives_kill(report, "deb", folder / "usr/bin/polder", folder)


def installed_deb(report, file, folder):
    """Install, upgrade, remove and purge, on a machine that has no Polder."""
    binary = Path("/usr/bin/polder")
    if os.geteuid() != 0:
        raise RuntimeError("E2E_DPKG=1 needs root")
    if existing := [str(path) for path in (binary, CONFIG.parent, DATA) if os.path.lexists(path)]:
        raise RuntimeError(f"E2E_DPKG=1 needs a machine without Polder, and this one has {existing}")
    try:
        run("dpkg", "--install", file)
        user, mode = pwd.getpwnam("polder"), DATA.stat().st_mode & 0o7777
        report.equal("deb: the data directory is private", (DATA.owner(), oct(mode)), ("polder", "0o700"))
        enabled = list(Path("/etc/systemd/system").glob("*.wants/polder.service"))
        report.equal("deb: the service is neither enabled nor started", enabled + list(DATA.iterdir()), [])
        survives_kill(report, "installed deb", binary, folder)
        with example_node(report, "deb", binary, CONFIG, user=user.pw_uid, group=user.pw_gid, extra_groups=[]) as port:
            edited = CONFIG.read_text() + "# edited\n"
            CONFIG.write_text(edited)
            run("dpkg", "--install", file)
            report.equal("deb: an upgrade keeps the configuration", CONFIG.read_text(), edited)
            report.equal("deb: the node runs on", ask(port, "GET", "greeting"), b"hello")
        data = sorted(DATA.rglob("*"))
        run("dpkg", "--remove", "polder")
        report.equal("deb: remove keeps only the configuration", (binary.exists(), CONFIG.exists()), (False, True))
        run("dpkg", "--purge", "polder")
        report.check("deb: purge deletes the configuration", not CONFIG.exists())
        report.check("deb: both keep the data", data and sorted(DATA.rglob("*")) == data)
    finally:
        run("dpkg", "--purge", "polder", stderr=subprocess.DEVNULL)
        shutil.rmtree(DATA, ignore_errors=True)


def cargo(report, folder):
    """Built by `cargo install` from a clone, into a temporary folder."""
    run("cargo", "install", "--locked", "--git", cluster.ROOT.as_uri(), "--root", folder, "polder", cwd=folder)
    report.equal("cargo: installs one program", [path.name for path in (folder / "bin").iterdir()], ["polder"])
    survives_kill(report, "cargo", folder / "bin/polder", folder)


METHODS = {"tarball": tarball, "deb": deb, "cargo": cargo}


def body(report):
    """The part."""
    names = sys.argv[1:] or list(METHODS)
    if unknown := [name for name in names if name not in METHODS]:
        raise ValueError(f"unknown methods {unknown}; choose from {list(METHODS)}")
    for name in names:
        with tempfile.TemporaryDirectory(prefix="polder-install-") as folder:
            report.run(name, METHODS[name], report, Path(folder))


if __name__ == "__main__":
    main("install", body)
