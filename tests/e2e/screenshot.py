"""Retakes docs/console.png: the overview of three nodes after five minutes of varying load.

Run it from `tests`, on an idle machine, with `E2E_BIN` set to a release build: `python -m e2e.screenshot`.
"""

import argparse
from pathlib import Path

from playwright.sync_api import expect

from .harness.browser import Console, chromium
from .harness.cluster import ROOT
from .harness.nodes import Nodes

# The load's steps, as shares of the peak rate.
LOAD = (0.5, 0.6, 0.8, 1.0, 0.9, 0.7, 0.5, 0.6, 0.8, 0.9)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=ROOT / "docs/console.png")
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--rate", type=int, default=5000, help="requests per second at the peak")
    options = parser.parse_args()
    settings = {"cluster": "production", "namespaces.cluster.shards": 8}
    system = Nodes(settings, zones=[f"eu-west-1{zone}" for zone in "abc"])
    with system.start(), chromium() as browser, Console(browser, system) as console:
        # It ends below the second row of plots.
        console.page.set_viewport_size({"width": 1440, "height": 890})
        console.page.goto(console.origin)
        for share in LOAD:
            load = f"--rate {round(share * options.rate)} --duration {options.seconds / len(LOAD)} --warmup 0"
            code, said = system.admin(0, "bench", "--protocol", "redis-cluster", "--keys", "200", *load.split())
            # 4: the rate was not sustained.
            assert code in (0, 4), said
        console.open("overview", range=f"{options.seconds}s")
        expect(console.main).to_contain_text("The cluster is healthy")
        console.page.screenshot(path=options.out)


if __name__ == "__main__":
    main()
