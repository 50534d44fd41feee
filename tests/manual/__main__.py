"""Rewrites the generated reference from the binary that `E2E_BIN` names."""

from importlib import import_module

from .reference import BLOCKS, Source


def main() -> None:
    """Starts a node, and updates every block."""
    # The harness has no types; an import statement would make mypy check it.
    cluster = import_module("e2e.harness.cluster")
    with cluster.DevCluster(nodes=1).start() as system:
        source = Source(cluster.BINARY, system.nodes[0].redis, system.nodes[0].http)
        for block in BLOCKS:
            block.page.write_text(block.updated_page(source), encoding="utf-8")


if __name__ == "__main__":
    main()
