"""The parts of the interface that a program cannot list in full: each line is tried on it.

So a hidden flag or an alias counts as present. Each probe comes with made-up lines, which it has to reject.
"""

import functools
import json
import re
import tempfile

from .clients import request, run


@functools.cache
def help_text(binary, command):
    """The help of `polder WORDS`; empty if there is no such command."""
    return run(binary, *command.split()[1:], "--help").stdout


@functools.cache
def listed_flags(binary, command):
    """The flags in a command's help, each with the lines that it stands for."""
    flags = {}
    for entry in re.split(r"\n(?= {2}-\w| {6}--\w)", help_text(binary, command))[1:]:
        names, takes_value = re.match(r" *([\w-]+(?:, [\w-]+)?)( <)?", entry).groups()
        choices = re.findall(r"^ +- ([\w-]+)(?::|$)", entry.partition("Possible values:")[2], re.MULTILINE)
        choices += [choice for text in re.findall(r"\[possible values: (.*?)\]", entry) for choice in text.split(", ")]
        endings = [" VALUE" if takes_value else "", *(f"={choice}" for choice in choices)]
        endings += [f" ${name}" for name in re.findall(r"\[env: (\w+)=", entry)]
        flags |= {flag: {f"{command} {flag}{ending}" for ending in endings} for flag in names.split(", ")}
    return flags


def command_line(system, line):
    """`polder WORDS`, alone or with `--flag`, `--flag VALUE`, `--flag=CHOICE` or `--flag $VARIABLE`.

    Only what the help omits takes a process of its own. With --help, nothing is carried out.
    """
    binary = system.command[0]
    command, flag, ending = re.fullmatch(r"(.*?)(?: (-[\w-]+)(.*))?", line).groups()
    if not flag:
        return bool(help_text(binary, command))
    listed = listed_flags(binary, command).get(flag, ())
    if line in listed:
        return True
    if ending.startswith(" $") or (listed and not ending.startswith("=")):
        return False
    # A flag may take the first --help for its value.
    done = run(binary, *line.removesuffix(" VALUE").split()[1:], "--help", "--help")
    if ending == " VALUE":
        if done.returncode == 2 and "a value is required" in done.stderr:
            return True
        return "invalid value '?'" in run(binary, *command.split()[1:], f"{flag}=?", "--help").stderr
    return done.returncode == 0


def setting(system, line):
    """`KEY = VALUE`: the value is accepted in a file and after --set."""
    key, value = line.split(" = ", 1)
    # A peer is only valid with a host.
    host = {"peers.1.host": '"127.0.0.1"'} if key.startswith("peers.") else {}
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write("".join(f"{name} = {text}\n" for name, text in (host | {key: value}).items()))
        file.flush()
        flag = key + "=" + re.sub(r'["\[\]]', "", value)
        return run(system.command[0], "config", "check", "--config", file.name, "--set", flag).returncode == 0


def variable(system, name):
    """The variable is read: nonsense in it is refused, or shows up as the value."""
    done = run(system.command[0], "config", "check", variables={name: "/not valid!"})
    return done.returncode == 2 or "/not valid!" in done.stdout


def client_variable(system, name):
    """Admin commands read the variable: nonsense in it changes what they print."""
    address = f"127.0.0.1:{system.nodes[0].http}"
    (system.data / "profile.toml").write_text(f'http = ["{address}"]\n')
    variables = {"POLDER_HTTP": address, "POLDER_PROFILE": str(system.data / "profile.toml")}
    variables |= {"POLDER_LOGIN": "ann"} if "PASSWORD" in name else {}
    results = [
        run(system.command[0], "user", "whoami", variables=variables | nonsense)
        for nonsense in ({}, {name: "/not valid!"})
    ]
    return len({done.stdout + done.stderr for done in results}) > 1


def consul_route(system, line):
    """`METHOD PATH`. Another method is sent, whose refusal names the allowed ones."""
    method, path = line.split()
    with request(system.nodes[0].consul, "PATCH", re.sub("[{}]", "", path)) as response:
        return response.status == 405 and method in re.findall(r"\w+", response.getheader("Allow"))


def route(system, line):
    """`PORT METHOD PATH`. The body is malformed, so a request that has one is not carried out."""
    port, method, path = line.split()
    with request(getattr(system.nodes[0], port), method, path, "{" if method == "POST" else None) as response:
        return response.status not in (404, 405) and not _is_grpc(response)


def grpc_method(system, name):
    """`SERVICE/METHOD`. The call has no message, so nothing is carried out."""
    unimplemented = "12"
    with request(system.nodes[0].etcd, "POST", f"/{name}", b"", {"Content-Type": "application/grpc"}) as response:
        return _is_grpc(response) and response.getheader("grpc-status") != unimplemented


def admin_request(system, line):
    """`PATH JSON`: the body is understood. Each names something that does not exist, or changes nothing."""
    path, body = line.split(" ", 1)
    with request(system.nodes[0].http, "POST", path, body) as response:
        return response.status in (200, 409)


def _is_grpc(response):
    return response.getheader("Content-Type", "").startswith("application/grpc")


PROBES = {
    "command-line": (
        command_line,
        [
            "polder cluster absent",
            "polder start --absent VALUE",
            "polder start --config",
            "polder backup create --detach VALUE",
            "polder start --config $POLDER_ABSENT",
            "polder namespace create --layout=absent",
        ],
    ),
    "settings": (setting, ["raft.absent = 1", 'raft.tick = "absent"']),
    "environment": (variable, ["POLDER_ABSENT"]),
    "client-environment": (client_variable, ["POLDER_ABSENT", "POLDER_ABSENT_PASSWORD"]),
    "consul-routes": (consul_route, ["GET /v1/absent", "PUT /v1/catalog/nodes", "GET /v1/acl/tokens"]),
    "http-routes": (route, ["http GET /absent", "http POST /status", "etcd POST /v3/kv/absent"]),
    "grpc-methods": (grpc_method, ["etcdserverpb.KV/Absent"]),
    "admin-requests": (admin_request, ["/cluster/orders " + json.dumps({"order": "absent"})]),
}
