"""Runs `polder cluster upgrade --exec` with a command that hands each turn to the test, which owns the node processes."""

import os
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field

from .nodes import Nodes

VARIABLES = ["NODE", "HOST", "HTTP", "ROLE", "ZONE", "ACTION", "VERSION"]
# What the command prints.
NOISE = "installing"


@dataclass
class Outcome:
    """How a run ended."""

    code: int = 0
    stdout: str = ""
    stderr: str = ""
    # The indices of the nodes that the command was run for, and its variables each time.
    turns: list[int] = field(default_factory=list)
    variables: list[dict[str, str]] = field(default_factory=list)


def run(
    system: Nodes,
    command: Callable[[int], int | None],
    *flags: str,
    afterwards: Callable[[int], None] = lambda _: None,
    entry: int = 0,
) -> Outcome:
    """Calls `command` with each node's index, and exits the shell command with its result. Then calls `afterwards`."""
    (turns, turn_end), (code_end, codes) = os.pipe(), os.pipe()
    values = "|".join(f"$UPGRADE_{name}" for name in VARIABLES)
    script = f'echo {NOISE}; echo "{values}" > /dev/fd/{turn_end}; read code < /dev/fd/{code_end}; exit $code'
    addresses = [f"{node.host}:{node.http}" for node in system.nodes]
    words = ["cluster", "upgrade", "--http", addresses[entry], "--pause", "0s", "--exec", script, *flags]
    outcome = Outcome()
    with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        ends = (turn_end, code_end)
        process = subprocess.Popen([*system.command, *words], stdout=stdout, stderr=stderr, pass_fds=ends)
        for end in ends:
            os.close(end)
        try:
            with open(turns) as lines, open(codes, "w") as answers:
                for line in lines:
                    outcome.variables.append(dict(zip(VARIABLES, line.rstrip("\n").split("|"), strict=True)))
                    outcome.turns.append(addresses.index(outcome.variables[-1]["HTTP"]))
                    print(command(outcome.turns[-1]) or 0, file=answers, flush=True)
                    afterwards(outcome.turns[-1])
            outcome.code = process.wait()
        finally:
            process.kill()
            process.wait()
        stdout.seek(0)
        stderr.seek(0)
        outcome.stdout, outcome.stderr = stdout.read(), stderr.read()
    return outcome
