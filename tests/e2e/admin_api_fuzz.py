"""Schemathesis against the OpenAPI description of a throwaway cluster: first invalid requests, then valid ones."""

import copy
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from .admin_api import PREFIX, call, freeze, malformed_bodies, maps
from .harness import cluster, proc
from .harness.report import main

EXAMPLES = 100
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
REJECTION_CHECKS = "negative_data_rejection,unsupported_method,allow_header_conformance"
# 503 is the one documented 5xx that a working node may send.
CONFIGURATION = """
[checks.not_a_server_error]
expected-statuses = ["2xx", "4xx", "503"]
"""


def schemathesis(report, system, description, mode, checks):
    """One run, which must find nothing."""
    node = system.nodes[0]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "openapi.json").write_text(json.dumps(description))
        Path(folder, "schemathesis.toml").write_text(CONFIGURATION)
        command = [Path(sys.executable).with_name("schemathesis"), "run", "openapi.json", "--no-color"]
        command += ["--url", f"http://{node.host}:{node.http}", "--mode", mode, "--checks", checks]
        command += ["--max-examples", str(EXAMPLES), "--request-timeout", "90", "--suppress-health-check", "all"]
        # Stateful scenarios mix in valid requests, which would change the cluster map.
        command += ["--phases", "coverage,fuzzing"] if mode == "negative" else []
        code = subprocess.run(command, cwd=folder, check=False).returncode
    report.equal(f"schemathesis finds nothing with {mode} data", code, 0)


def harmless(description, folder):
    """The description without the valid requests that would wreck the cluster, take other programs' ports,
    probe other hosts or write outside `folder`."""
    description = copy.deepcopy(description)
    schemas = description["components"]["schemas"]
    del description["paths"][f"{PREFIX}/recovery/force-leaders"]
    # A password for the default user, or switching it off, would refuse all later requests about users.
    schemas["UpdateUser"]["properties"] = {
        name: schemas["UpdateUser"]["properties"][name] for name in ("grant", "revoke")
    }
    commands = schemas["Command"]["oneOf"]
    commands.remove(next(one for one in commands if one["properties"]["command"]["const"] == "remove-lost-nodes"))
    schemas["CreateNamespace"]["properties"]["shards"]["maximum"] = 4
    port = {"enum": [None, 0, proc.free_base_port(range(3))]}
    for name in ("CreateNamespace", "UpdateNamespace"):
        schemas[name]["properties"]["port"] = port
    closed = f"127.0.0.1:{proc.free_base_port([0])}"
    schemas["RegisterCheck"]["properties"]["target"] = {"enum": [None, closed, f"http://{closed}/"]}
    schemas["StartBackup"]["properties"] |= {
        "destination": {"enum": ["relative", str(folder / "backups")]},
        "subject_keys": {"enum": [None, str(folder / "subject-keys")]},
        "key": {"enum": [None, f"file:{folder}/absent.key"]},
    }
    return description


def body(report):
    """Runs both modes on one cluster."""
    with cluster.start(arguments=["--shards", "2"]) as system:
        description, pids = call(system.nodes[0], "GET", "/openapi.json")[1], sorted(system.pids())
        # The cluster needs no login. With the schemes, a valid request with a made-up header would count as invalid.
        del description["security"], description["components"]["securitySchemes"]
        malformed_bodies(report, system)
        before = freeze(system)
        schemathesis(report, system, description, "negative", f"{CHECKS},{REJECTION_CHECKS}")
        report.equal("invalid requests change nothing", maps(system), before)
        schemathesis(report, system, harmless(description, system.data), "positive", f"{CHECKS},use_after_free")
        report.check("valid requests reached the cluster map", maps(system)[0]["version"] > before[0]["version"])
        system.wait_ready()
        report.equal("no node was restarted", sorted(system.pids()), pids)


if __name__ == "__main__":
    main("admin-api-fuzz", body)
