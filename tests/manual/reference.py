"""The generated blocks of the reference pages and of the console's types, from the binary and a running node."""

import json
import re
import subprocess
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from . import cli, metrics, typescript
from .markdown import DOCS, ROOT, escape, read, table

UPDATE_COMMAND = "E2E_BIN=target/debug/polder PYTHONPATH=tests python3 -m manual"


@dataclass(frozen=True)
class Source:
    """A binary, and the loopback ports of a node that runs it with default settings."""

    binary: Path
    redis_port: int
    http_port: int

    def get(self, path: str) -> Any:
        """The body of a request to the HTTP API."""
        with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{self.http_port}/api/v1/{path}") as response:
            return json.load(response)


@dataclass(frozen=True)
class Block:
    """The text between two comments on a page."""

    page: Path
    name: str
    generate: Callable[[Source], str]
    comment: str = "<!-- {} -->"

    def updated_page(self, source: Source) -> str:
        """The page's text with this block generated afresh."""
        begin, end = self.comment.format(f"{self.name}: generated"), self.comment.format(f"/{self.name}")
        before, rest = read(self.page).split(begin)
        _, after = rest.split(end)
        return f"{before}{begin}\n\n{self.generate(source)}\n\n{end}{after}"


def _redis_commands(source: Source) -> str:
    reply = subprocess.check_output(["redis-cli", "-p", str(source.redis_port), "--json", "COMMAND", "DOCS"])
    groups = defaultdict(list)
    for name, docs in _with_subcommands(json.loads(reply)):
        syntax = f"{name.upper().replace('|', ' ')} {docs.get('syntax', '')}".strip()
        groups[docs["group"]].append((f"`{syntax}`", escape(docs["summary"])))
    return "\n\n".join(
        f"## {group.capitalize().replace('-', ' ')}\n\n{table(('command', 'purpose'), rows)}"
        for group, rows in sorted(groups.items())
    )


def _with_subcommands(commands: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, docs in sorted(commands.items()):
        yield name, docs
        yield from _with_subcommands(docs.get("subcommands", {}))


def _operations(source: Source) -> str:
    rows = []
    for path, methods in sorted(source.get("openapi.json")["paths"].items()):
        for method, operation in sorted(methods.items()):
            right = operation.get("x-polder-right")
            access = f"`{right}`" if right else "none" if operation.get("security") == [] else "any user"
            access += " or `manage`" if operation.get("x-polder-tenants") else ""
            request = f"`{method.upper()} {path.removeprefix('/api/v1')}`"
            rows.append((request, min(operation["responses"]), access, escape(operation["summary"])))
    return table(("operation", "success", "right", "meaning"), rows)


def _api_types(source: Source) -> str:
    return typescript.declarations(source.get("openapi.json"))


def _built_in_alerts(source: Source) -> str:
    rows = [
        (
            f"[`{rule['name']}`](../runbooks.md#{rule['name']})",
            escape(rule["description"]),
            "" if rule["threshold"] is None else _quantity(rule["threshold"], rule["unit"]),
            f"{rule['for_seconds']} s",
            rule["severity"],
        )
        for rule in source.get("alerts")["rules"]
    ]
    return table(("rule", "condition", "threshold", "for", "severity"), rows)


def _quantity(number: float, plural: str) -> str:
    return f"{number:g} {plural.removesuffix('s') if number == 1 else plural}"


def _metrics(section: str) -> Callable[[Source], str]:
    return lambda _: metrics.reference(section)


def _prometheus_alerts(_: Source) -> str:
    rows = []
    for rule in read(ROOT / "deploy/prometheus/alerts.yml").split("- alert: ")[1:]:
        fields = dict(re.findall(r"^ +(\w+): (.+)$", rule, re.MULTILINE))
        link = f"[`{rule.split()[0]}`](../{fields['runbook_url'].removeprefix('docs/')})"
        rows.append((link, fields.get("for", "0s"), fields["severity"]))
    return table(("rule", "for", "severity"), rows)


BLOCKS = [
    Block(DOCS / "reference/cli.md", "commands", lambda source: cli.reference(source.binary)),
    Block(DOCS / "reference/redis-commands.md", "commands", _redis_commands),
    Block(DOCS / "reference/http-api.md", "operations", _operations),
    Block(ROOT / "crates/features/console/web/api.d.ts", "types", _api_types, comment="// {}"),
    Block(DOCS / "reference/alerts.md", "rules", _built_in_alerts),
    Block(DOCS / "reference/alerts.md", "prometheus", _prometheus_alerts),
    *(Block(DOCS / "reference/metrics.md", section, _metrics(section)) for section in metrics.SECTIONS),
]
