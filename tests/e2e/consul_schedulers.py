"""OpenTofu and two Nomad agents use the registry through the documented balancer, while its leader is killed.

All runs in a network namespace that has only its loopback device. It also exports a large KV store. The argument `tofu`, `nomad`
or `export` runs one of the three.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from .harness import conda, namespace, proc
from .harness.consul import Client
from .harness.consumers import BEHIND_BALANCER, CONSUL_PORT, balancer, running
from .harness.nodes import Nodes
from .harness.report import Report, main

# Each agent connects to the balancer at its own address, which is then its source address too.
HOSTS = ("192.0.2.11", "192.0.2.12")
NOMAD_PORT = 4646
# Around each limit: a value of 512 KiB, and a transaction of 1 MiB in base64.
STATE_BYTES = (1_000, 450_000, 600_000, 900_000, 5_000_000)
# Nomad removes instances that it does not know from a minute after its start, and looks every 30 s.
NOMAD_SWEEP_SECONDS = 100
SLOW_SECONDS = 120
NOBODY = "65534"
TOFU = """
terraform {
  backend "consul" {
    address = "%s:%d"
    path    = "states/test"
  }
}
variable "step" {}
resource "terraform_data" "step" {
  triggers_replace = var.step
  provisioner "local-exec" {
    command = "touch began; while test -e hold; do sleep 0.1; done"
  }
}
output "text" {
  value     = file("text")
  sensitive = true
}
"""


@contextmanager
def cluster() -> Iterator[tuple[Nodes, Client]]:
    """Three nodes behind one balancer."""
    with (
        Nodes({**BEHIND_BALANCER, "protected_mode": "false"}, discovery=True).start() as system,
        balancer(system.data, system.nodes, "0.0.0.0"),
    ):
        client = Client(CONSUL_PORT)
        proc.wait_for("the nodes to register", lambda: len(client.passing("consul")) == len(system.nodes))
        yield system, client


def kill_leader(system: Nodes) -> None:
    """Kills the registry's leader, and waits until the others have dropped it from the registry."""
    leader = system.wait_leader("registry")
    system.kill_node(leader)
    other = Client(system.nodes[(leader + 1) % len(system.nodes)].consul)
    proc.wait_for("the node to be dropped", lambda: len(other.passing("consul", stale="")) == len(system.nodes) - 1)


def tofu(report: Report) -> None:
    """States of all sizes, and a lock that is held during the kill."""
    with cluster() as (system, client):
        folder = system.data / "tofu"
        folder.mkdir()
        (folder / "main.tf").write_text(TOFU % (HOSTS[0], CONSUL_PORT))
        environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}

        def start(*words: str) -> subprocess.Popen:
            command = [conda.program("opentofu-1.11", "tofu"), *words]
            pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
            return subprocess.Popen(command, cwd=folder, env=environment, text=True, **pipes)

        def finish(process: subprocess.Popen) -> tuple[int, str]:
            said = process.communicate(timeout=SLOW_SECONDS)[0]
            return process.returncode, said

        def apply(size: int) -> subprocess.Popen:
            (folder / "text").write_text("x" * size)
            return start("apply", "-auto-approve", "-no-color", f"-var=step={size}")

        def is_saved(name: str, process: subprocess.Popen, size: int) -> None:
            code, said = finish(process)
            report.check(f"{name}: apply succeeds", code == 0, said[-600:])
            report.equal(f"{name}: the state has it", len(finish(start("output", "-raw", "text"))[1]), size)

        report.equal("init", finish(start("init"))[0], 0)
        for size in STATE_BYTES:
            is_saved(f"{size} bytes", apply(size), size)
        (folder / "began").unlink()
        (folder / "hold").touch()
        holder = apply(STATE_BYTES[-1] + 1)
        try:
            proc.wait_for("the provisioner", (folder / "began").exists, SLOW_SECONDS)
            for when, step in (("before", lambda: None), ("after", lambda: kill_leader(system))):
                step()
                # The holder takes its lock again if the kill has cut its watch.
                proc.wait_for("the lock", lambda: client.request("GET", "kv/states/test/.lock").text.count("Session"))
                code, said = finish(start("plan", "-no-color", "-var=step=0"))
                report.check(f"the lock excludes {when} the kill", code == 1 and "Lock Info" in said, said[-600:])
        finally:
            (folder / "hold").unlink()
        is_saved("through the kill", holder, STATE_BYTES[-1] + 1)
        is_saved("small again", apply(STATE_BYTES[0]), STATE_BYTES[0])
        report.equal("no lock and no chunk is left", client.get("kv/states/?keys"), ["states/test"])


def nomad_api(path: str, body: Any = None, method: str | None = None) -> Any:
    """The JSON of a request to the first agent, which is also the server."""
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"http://{HOSTS[0]}:{NOMAD_PORT}/v1/{path}", data, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=SLOW_SECONDS) as answer:
        return json.load(answer)


def agent_config(folder: Path, host: str) -> dict[str, Any]:
    """An agent that looks for no cloud, no container runtime and no update."""
    options = {
        "driver.allowlist": "raw_exec",
        "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,vault",
    }
    return {
        "name": host,
        "data_dir": str(folder / host),
        "bind_addr": host,
        "disable_update_check": True,
        "server": {"enabled": host == HOSTS[0], "bootstrap_expect": 1, "min_heartbeat_ttl": "1m"},
        "client": {
            "enabled": True,
            "servers": [HOSTS[0]],
            "network_interface": "lo",
            "cpu_total_compute": 1000,
            "options": options,
        },
        "plugin": {"raw_exec": {"config": {"enabled": True}}},
        "consul": {"address": f"{host}:{CONSUL_PORT}"},
    }


def job(name: str) -> dict[str, Any]:
    """One instance on each agent, whose check probes that agent."""
    check = {"Type": "tcp", "Interval": 10**9, "Timeout": 10**9}
    service = {"Name": name, "Address": "${node.unique.name}", "PortLabel": str(NOMAD_PORT), "Checks": [check]}
    task = {"Name": "idle", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["600"]}}
    task |= {"Resources": {"CPU": 10, "MemoryMB": 16}, "LogConfig": {"Disabled": True}}
    group = {"Name": name, "Services": [service], "Tasks": [task]}
    return {"Job": {"ID": name, "Type": "system", "TaskGroups": [group]}}


def nomad(report: Report) -> None:
    """Each agent keeps its own instances, and leaves the other's alone."""
    with cluster() as (system, client), tempfile.TemporaryDirectory() as name, ExitStack() as agents:
        # Without privileges, Nomad leaves the machine's control groups alone.
        folder = Path(name)
        os.chown(folder, int(NOBODY), int(NOBODY))
        program = shutil.copy(conda.program("nomad-1.11", "nomad"), folder)
        as_nobody = [
            "setpriv",
            "--reuid",
            NOBODY,
            "--regid",
            NOBODY,
            "--clear-groups",
            "env",
            "-i",
            "PATH=/usr/bin:/bin",
        ]
        # Tasks outlive their agent, but not its process namespace.
        contained = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
        for host in HOSTS:
            config = folder / f"{host}.json"
            words = [*contained, "sh", "-c", '"$@"; exit', "sh", *as_nobody, program, "agent", "-config", str(config)]
            agents.enter_context(running(config, json.dumps(agent_config(folder, host)), *words))

        def ready() -> int:
            try:
                return sum(node["Status"] == "ready" for node in nomad_api("nodes"))
            except OSError:
                return 0

        def instances(service: str) -> list[tuple[str, int]]:
            entries = client.get(f"health/service/{service}", passing="", stale="")
            return [(entry["Node"]["Address"], entry["Service"]["CreateIndex"]) for entry in entries]

        def is_placed(service: str) -> None:
            nomad_api("jobs", job(service))
            hosts = lambda: tuple(host for host, _ in instances(service))
            report.becomes(f"{service} passes on both hosts", hosts, HOSTS, SLOW_SECONDS)

        proc.wait_for("both agents", lambda: ready() == len(HOSTS), SLOW_SECONDS, every=0.5)
        began = time.monotonic()
        is_placed("web")
        before = instances("web")
        for host in HOSTS:
            own = [s["Address"] for s in Client(CONSUL_PORT, host).get("agent/services").values()]
            report.equal(f"{host} sees only its own", set(own), {host})
        kill_leader(system)
        is_placed("second")
        while time.monotonic() < began + NOMAD_SWEEP_SECONDS and instances("web") == before:
            time.sleep(1)
        report.equal("no instance was removed or registered anew", instances("web"), before)
        for service in ("web", "second"):
            nomad_api(f"job/{service}", method="DELETE")
            listed = lambda service=service: client.get(f"catalog/service/{service}")
            report.becomes(f"{service} is deregistered with its job", listed, [], SLOW_SECONDS)


def export(report: Report) -> None:
    """`consul kv export` of 80 MB."""
    with Nodes({"limits.memory.total": "1GiB"}, nodes=1, discovery=True).start() as system:
        client, value, count = Client(system.nodes[0].consul), b"x" * 500_000, 160
        for number in range(count):
            client.put(f"kv/export/{number}", value)
        words = [conda.program("consul-1.7", "consul"), "kv", "export", f"-http-addr={client.host}:{client.port}"]
        entries = json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True, timeout=SLOW_SECONDS).stdout)
        report.equal("all keys are exported", sum(b64decode(entry["value"]) == value for entry in entries), count)


def body(report: Report) -> None:
    """The part."""
    cases = {"tofu": tofu, "nomad": nomad, "export": export}
    for name in [name for name in cases if name in sys.argv] or cases:
        report.run(name, cases[name], report)


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        words = namespace.enter([sys.executable, "-u", "-m", __spec__.name, *sys.argv[1:], "--inside"])
        os.execvp(words[0], words)
    namespace.prepare()
    for address in HOSTS:
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    main("consul-schedulers", body)
