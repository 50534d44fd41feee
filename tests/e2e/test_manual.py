"""The manual builds, its links lead somewhere, its examples run, and its generated reference is current."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from manual import examples, links, reference
from manual.markdown import ROOT, read

from e2e.harness import conda, scrapes
from e2e.harness.cluster import BINARY, KINDS, DevCluster

DEFAULT_BASE_PORT = 6379
# On a busy machine an election can outlast the default timeouts. The examples check replies, not their speed.
LONG_TIMEOUTS = {"POLDER_TIMEOUTS_REQUEST": "60s", "POLDER_TIMEOUTS_LEADER_WAIT": "50s"}


@pytest.fixture(scope="module")
def node() -> Iterator[DevCluster]:
    with DevCluster(nodes=1).start() as system:
        yield system


def test_the_book_builds_with_search_and_working_links(tmp_path: Path) -> None:
    command = [conda.program("mdbook", "mdbook"), "build", "--dest-dir", str(tmp_path)]
    built = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    assert built.returncode == 0, built.stderr
    assert not re.search("WARN|ERROR", built.stderr), built.stderr
    assert list(tmp_path.glob("searchindex*.js"))
    assert links.broken_in_book(tmp_path) == []


def test_every_page_is_in_the_book() -> None:
    assert links.unlisted_pages() == []


def test_links_work_in_the_repository() -> None:
    assert links.broken_on_pages() == []


def test_paths_that_code_and_released_binaries_name_exist() -> None:
    assert links.broken_in_sources() == []
    assert [page for page in links.FORWARDING_PAGES if not page.exists()] == []


@pytest.mark.parametrize("block", reference.BLOCKS, ids=lambda block: f"{block.page.stem}-{block.name}")
def test_generated_reference_is_current(node: DevCluster, block: reference.Block) -> None:
    current = block.updated_page(reference.Source(BINARY, node.nodes[0].redis, node.nodes[0].http))
    assert read(block.page).splitlines() == current.splitlines(), f"run: {reference.UPDATE_COMMAND}"


def test_exported_metrics_are_in_the_reference(node: DevCluster) -> None:
    assert scrapes.undocumented(scrapes.Scrape(node, 0)) == []


def test_doctor_names_namespaces_as_the_manual_does(node: DevCluster, tmp_path: Path) -> None:
    with reader_shell(node, tmp_path) as shell:
        _, output = shell.run("polder doctor")
    assert "etcd clients need no login for namespace coordination" in output


@pytest.mark.parametrize("page", ["README.md", "docs/start/tutorial.md", "docs/concepts/considerations.md"])
def test_examples_print_what_the_page_shows(page: str, tmp_path: Path) -> None:
    with DevCluster(environment=LONG_TIMEOUTS).start() as system, reader_shell(system, tmp_path) as shell:
        blocks = examples.blocks(with_ports_of(system, read(ROOT / page)))
        assert blocks
        processes = None
        for block in blocks:
            # After the start, and after a block that kills a node, leadership moves to the preferred nodes.
            system.wait_ready()
            if processes != system.pids():
                system.settle()
                processes = system.pids()
            for step in block:
                code, output = shell.run(step.command)
                assert code == 0, f"$ {step.command}\n{output}"
                assert step.matches(output), f"$ {step.command}\n{output}"


def with_ports_of(system: DevCluster, text: str) -> str:
    """Replaces the default ports of `polder dev` with those of this cluster."""
    offsets = [kind + index for kind in KINDS for index in range(system.count)]
    ports = {str(DEFAULT_BASE_PORT + offset): str(system.base + offset) for offset in offsets}
    return re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), text)


def reader_shell(system: DevCluster, home: Path) -> examples.Shell:
    """A shell without the caller's profiles or proxies, in which `polder` asks this cluster."""
    (home / "polder").symlink_to(BINARY.resolve())
    environment = {
        "PATH": f"{home}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(home),
        "TERM": "dumb",
        "POLDER_HTTP": f"127.0.0.1:{system.nodes[0].http}",
        "ETCDCTL_COMMAND_TIMEOUT": "60s",
        "ETCDCTL_DIAL_TIMEOUT": "60s",
    }
    return examples.Shell(home, environment)
