"""Fills the folder of a release from its program: `python3 -m release.generate COMMIT PROGRAM`."""

import argparse
import socket
from pathlib import Path

from . import candidates, fixture, interface
from .fixture import ENGINE, LOG, Release

ARCHIVE_BYTES_MAX = 1_000_000
# Encrypted files contain any shorter text by chance.
HOST_NAME_LENGTH_MIN = 5
# A node dials its peers' stored addresses until it hears the new ones. No test is given ports around this one.
SITES_BASE_PORT = 5400


def capture_data(release, binary):
    """Archives the data directories and the backup."""
    for directory in release.directories:
        _capture_directory(directory, binary)


def _capture_directory(directory, binary):
    """A clean stop flushes the first batch to the engine; kill -9 leaves the second only in the log."""
    with directory.cluster(binary) as system:
        data_dir = system.data_of(0)
        system.settings["data_dir"] = fixture.WORKING_DIRECTORY / data_dir.relative_to(system.data)
        system.start()
        directory.contents.write(system, [ENGINE])
        _require(system.stop() == 0, "the node did not stop cleanly")
        system.start()
        engine = set(fixture.read_files(data_dir / "engine"))
        directory.contents.write(system, [ENGINE, LOG])
        if directory.backup:
            directory.backup.finish(system)
        wrong = fixture.differences(directory.contents.read(system, [ENGINE, LOG]))
        system.kill_everything()

        _require(not wrong, f"{directory.name}: the release itself does not return what is expected: {wrong[:10]}")
        if directory.is_encrypted:
            _require(engine == set(fixture.read_files(data_dir / "engine")), "the second batch was flushed")
        else:
            _require(ENGINE in directory.places_of(ENGINE, data_dir), "the first batch is not in the engine")
            _require(directory.places_of(LOG, data_dir) == {LOG}, "the second batch was flushed")
        _pack(directory.archive, data_dir, system)
        if directory.backup:
            _pack(directory.backup_archive, system.data / directory.backup.FOLDER, system)


def capture_sites(release, binary):
    """Archives the data directories of a cluster with sites, and its backups."""
    if not release.sites:
        return
    with release.sites.TwoSites(binary, SITES_BASE_PORT) as system:
        wrong = fixture.differences(release.sites.write(system))
        _require(not wrong, f"sites: the release itself does not return what is expected: {wrong[:10]}")
        for node in system.nodes:
            for name in ("polder.toml", "log.txt"):
                (system.folder(node.index) / name).unlink()
        _pack(release.sites_archive, system.folder(0).parent, system)


def _pack(archive, folder, system):
    _require(len(socket.gethostname()) >= HOST_NAME_LENGTH_MIN, "the host name is too short to search the data for it")
    local = [str(system.data), *system.command, str(fixture.HERE), socket.gethostname()]
    leaked = [text for text in local if any(text.encode() in data for data in fixture.read_files(folder))]
    _require(not leaked, f"{archive.name} would mention {leaked}")
    fixture.pack(archive, folder)
    _require(archive.stat().st_size < ARCHIVE_BYTES_MAX, f"{archive.name} is too large")


def capture_interface(release, binary):
    """Pins what the program offers."""
    release.pin(interface.observe(binary, candidates.find(binary, release.name)))


def _require(holds, problem):
    if not holds:
        raise SystemExit(problem)


def main():
    """Runs the captures that the command line names."""
    captures = {"data": capture_data, "sites": capture_sites, "interface": capture_interface}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the commit of the release, and the name of its folder")
    parser.add_argument("program", type=Path, help="polder, built from that commit")
    parser.add_argument("--only", choices=captures)
    arguments = parser.parse_args()
    for name in [arguments.only] if arguments.only else captures:
        captures[name](Release(arguments.commit), arguments.program.resolve())


if __name__ == "__main__":
    main()
