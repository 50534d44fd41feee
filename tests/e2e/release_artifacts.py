"""`cargo xtask release` makes this machine's artifacts, cosign verifies them, and they are pushed to a registry. Needs root.

Signing, verifying and pushing happen in the network namespace of the test's Docker engine, which reaches no other host. The
second architecture is a copy of the first under another name: it tests the merging, not an arm64 program.
"""

import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .harness import conda, proc
from .harness.cluster import BINARY, ROOT
from .harness.docker import BASE, Engine
from .harness.report import Report, main

REGISTRY = "127.0.0.1:5000"
PREFIX = f"{REGISTRY}/team"
USER, PASSWORD = "release", "example"
PASSWORD_HASH = "$2b$04$ZRwXb2nVLXOF4/bBWrlmueDMGrcqBPBKUp.TjI4Diza.swqtbSoM."
KEY_PASSWORD = {"COSIGN_PASSWORD": "example"}
SHORT_NAMES = {"x86_64": "amd64", "aarch64": "arm64"}
OWN = platform.machine()
[OTHER] = set(SHORT_NAMES) - {OWN}
XTASK = ["cargo", "xtask", "release"]


class Release:
    """A folder of artifacts, and two key pairs."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.folder = engine.folder / "artifacts"
        self.version = engine.run(BINARY, "--version").split()[1]
        self.cosign = conda.program("cosign-3.0", "cosign")
        for name in ("ours", "other"):
            engine.run(self.cosign, "generate-key-pair", "--output-key-prefix", name, **KEY_PASSWORD)
        self.key = ("--key", engine.folder / "ours.key")

    def xtask(self, *words: object, **variables: str) -> tuple[int, str]:
        done = self.engine.attempt(*XTASK, *words, "--out", self.folder, cwd=ROOT, **{**KEY_PASSWORD, **variables})
        return done.returncode, done.stdout + done.stderr

    def file(self, extension: str, architecture: str = OWN) -> Path:
        return self.folder / f"polder-{self.version}-{architecture}-linux.{extension}"

    def deb(self, architecture: str = OWN) -> Path:
        return self.folder / f"polder_{self.version}_{SHORT_NAMES[architecture]}.deb"

    def verifies(self, key: str = "ours") -> tuple[bool, bool]:
        """The two commands of docs/contributing/releasing.md: whether the signature holds, and whether the checksums do."""
        options = ["--key", self.engine.folder / f"{key}.pub", "--insecure-ignore-tlog"]
        signature = [self.cosign, "verify-blob", *options, "--bundle", "SHA256SUMS.sigstore.json", "SHA256SUMS"]
        checksums = ["sha256sum", "--check", "--ignore-missing", "SHA256SUMS"]
        return tuple(self.engine.attempt(*words, cwd=self.folder).returncode == 0 for words in (signature, checksums))


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


@contextmanager
def changed(path: Path) -> Iterator[None]:
    """One byte of the file differs meanwhile."""
    original = path.read_bytes()
    path.write_bytes((b"1" if original.startswith(b"0") else b"0") + original[1:])
    try:
        yield
    finally:
        path.write_bytes(original)


def refused(report: Report, what: str, outcome: tuple[int, str], message: str) -> None:
    report.check(f"{what} is refused", outcome[0] != 0 and message in outcome[1], outcome)


def mistakes(report: Report, release: Release) -> None:
    refused(report, "another version's tag", release.xtask("--tag", "v99.0.0"), 'the tag is "v99.0.0"')
    refused(report, "a missing key", release.xtask("--key", "absent.key"), "absent.key")
    refused(report, "a push without a registry", release.xtask("push", *release.key), "needs --registry")
    report.check("none of them wrote anything", not release.folder.exists())
    refused(report, "another program", release.xtask("--binary", shutil.which("ls")), "is not polder")
    refused(report, "an image without packages", release.xtask("image"), "run the step `packages` first")


def make(report: Report, release: Release) -> None:
    # Outside the namespace, because cargo may have to download the licences of crates.
    first = release.engine.folder / "first"
    subprocess.run([*XTASK, "packages", "--binary", BINARY, "--out", first], cwd=ROOT, check=True)
    code, said = release.xtask("--binary", BINARY, "--base", BASE, *release.key)
    if not report.check("the release is made", code == 0, said):
        raise RuntimeError("there are no artifacts to test")
    reproducible = [release.file("tar.gz"), release.deb(), release.file("cdx.json")]
    differing = [path.name for path in reproducible if path.read_bytes() != (first / path.name).read_bytes()]
    report.equal("two runs give the same packages and SBOM", differing, [])
    names = {path.name for path in [*reproducible, release.file("image.tar")]} | {f"polder-{release.version}.tgz"}
    listed = {line.split()[1] for line in (release.folder / "SHA256SUMS").read_text().splitlines()}
    report.equal("SHA256SUMS lists every artifact", listed, names)
    others = set(os.listdir(release.folder)) - names
    report.equal("nothing else is left", others, {"SHA256SUMS", "SHA256SUMS.sigstore.json"})
    report.note(", ".join(f"{name} {(release.folder / name).stat().st_size / 1e6:.1f} MB" for name in sorted(names)))


def signatures(report: Report, release: Release) -> None:
    report.equal("cosign verifies the checksums, and they the files", release.verifies(), (True, True))
    report.equal("another key fails", release.verifies("other"), (False, True))
    with changed(release.folder / "SHA256SUMS"):
        report.equal("a changed checksum fails", release.verifies(), (False, False))
    with changed(release.deb()):
        report.equal("a changed package fails", release.verifies(), (True, False))
    refused(report, "a wrong password", release.xtask("sign", *release.key, COSIGN_PASSWORD="wrong"), "decrypt")
    refused(report, "a push after that", release.xtask("push", *release.key, "--registry", PREFIX), "not signed")


def sbom(report: Report, release: Release) -> None:
    document = json.loads(release.file("cdx.json").read_text())
    program, components = document["metadata"]["component"], document["components"]
    binary = BINARY.read_bytes()
    report.equal("the SBOM has the program's hash", program["hashes"][0]["content"], sha256(binary))
    # A crate that can panic leaves the path of its source in the program.
    linked = {name.decode() for name in re.findall(rb"registry/src/[\w.-]+/([\w.+-]+)/src/", binary)}
    listed = {f"{component['name']}-{component['version']}" for component in components}
    report.check(
        f"it lists all {len(linked)} crates that the program names", linked and linked <= listed, linked - listed
    )
    [lua] = [component["version"] for component in components if component["name"] == "lua"]
    report.check("its Lua is the program's", f"Lua {lua.rpartition('.')[0]}".encode() in binary, lua)
    unlinked = {component["name"] for component in components} & {"proptest", "serde_derive", "cc", "windows-sys"}
    report.equal("it lists no test or build dependency, macro or other platform's crate", unlinked, set())
    needed = {ref for entry in document["dependencies"] for ref in entry["dependsOn"]}
    report.equal("each component is a dependency", needed ^ {component["bom-ref"] for component in components}, set())


def image(report: Report, release: Release) -> None:
    engine, tag = release.engine, f"polder:{release.version}"
    engine.docker("rmi", tag)
    engine.docker("load", "--input", release.file("image.tar"))
    engine.docker("run", "--detach", "--name", "node", "--read-only", tag)
    report.becomes(
        "the image loads and runs a node", lambda: engine.inspect("node")["State"]["Health"]["Status"], "healthy"
    )
    engine.docker("rm", "--force", "--volumes", "node")
    engine.docker("rmi", tag)


def relabel(source: Path, target: Path, architecture: str) -> None:
    """Copies an image archive, and changes the architecture that it states."""
    with tarfile.open(source) as old, tarfile.open(target, "w") as new:
        [manifest] = json.load(old.extractfile("manifest.json"))
        config = json.dumps({**json.load(old.extractfile(manifest["Config"])), "architecture": architecture}).encode()
        manifest["Config"] = f"{sha256(config)}.json"
        for member in old:
            if member.name != "manifest.json":
                new.addfile(member, old.extractfile(member) if member.isfile() else None)
        for name, data in [(manifest["Config"], config), ("manifest.json", json.dumps([manifest]).encode())]:
            member = tarfile.TarInfo(name)
            member.size = len(data)
            new.addfile(member, io.BytesIO(data))


@contextmanager
def registry(engine: Engine) -> Iterator[None]:
    """A registry that wants a login."""
    (engine.folder / "htpasswd").write_text(f"{USER}:{PASSWORD_HASH}\n")
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(engine.folder / "registry")}},
        "http": {"addr": REGISTRY},
        "auth": {"htpasswd": {"realm": "test", "path": str(engine.folder / "htpasswd")}},
    }
    (engine.folder / "registry.yml").write_text(json.dumps(config))
    serve = [*engine.inside(), "docker-registry", "serve", engine.folder / "registry.yml"]
    with subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            proc.wait_for("the registry", lambda: engine.attempt("curl", f"http://{REGISTRY}/").returncode == 0)
            yield
        finally:
            server.kill()


def push(report: Report, release: Release) -> None:
    options = [*release.key, "--registry", PREFIX, "--plain-http", "--architectures", f"{OWN},{OTHER}"]
    login = {"RELEASE_REGISTRY_USER": USER, "RELEASE_REGISTRY_PASSWORD": PASSWORD}
    refused(report, "a missing architecture", release.xtask("sign", *options), release.deb(OTHER).name)
    shutil.copy(release.deb(), release.deb(OTHER))
    for extension in ("tar.gz", "cdx.json", "image.tar"):
        shutil.copy(release.file(extension), release.file(extension, OTHER))
    refused(
        report, "an image under the wrong name", release.xtask("sign", "push", *options, **login), "is an image for"
    )
    relabel(release.file("image.tar"), release.file("image.tar", OTHER), SHORT_NAMES[OTHER])
    refused(report, "a file that changed after signing", release.xtask("push", *options, **login), "differ from")
    refused(report, "a push without a login", release.xtask("chart", "sign", "push", *options), "unauthorized")
    code, said = release.xtask("push", *options, **login)
    report.check("both architectures and the chart are pushed", code == 0, said)
    report.equal("the checksums of both verify", release.verifies(), (True, True))


def pull(report: Report, release: Release) -> None:
    engine, version = release.engine, release.version
    engine.docker("login", "--username", USER, "--password", PASSWORD, REGISTRY)
    reference, chart = f"{PREFIX}/polder:{version}", f"{PREFIX}/charts/polder"
    index = json.loads(engine.docker("manifest", "inspect", "--insecure", reference))
    platforms = {entry["platform"]["architecture"] for entry in index["manifests"]}
    report.equal("one tag has both architectures", platforms, set(SHORT_NAMES.values()))
    report.equal(
        "Docker pulls and runs this one's", engine.docker("run", "--rm", reference, "--version").split()[1], version
    )
    for subject in (reference, f"{chart}:{version}"):
        verify = [release.cosign, "verify", "--insecure-ignore-tlog", "--allow-http-registry", subject, "--key"]
        ours, other = (engine.attempt(*verify, f"{key}.pub") for key in ("ours", "other"))
        report.check(f"cosign verifies {subject} with the key alone", ours.returncode == 0 != other.returncode, ours)
    template = ["template", "test", f"oci://{chart}", "--version", version, "--plain-http"]
    rendered = engine.run(conda.program("helm-4.2", "helm"), *template, HELM_CACHE_HOME=str(engine.folder / "helm"))
    report.check("the pushed chart uses the pushed image", reference in rendered)


def body(report: Report) -> None:
    with Engine() as engine:
        engine.import_base()
        release = Release(engine)
        mistakes(report, release)
        make(report, release)
        for case in (signatures, sbom, image):
            report.run(case.__name__, case, report, release)
        with registry(engine):
            push(report, release)
            pull(report, release)


if __name__ == "__main__":
    main("release-artifacts", body)
