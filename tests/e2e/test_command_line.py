"""The command line against a secure development cluster, from its folder and without connection flags."""

import json
import os
import re
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import proc
from e2e.harness.cluster import BINARY, DevCluster

USAGE = 2
DAY_MS = 86_400_000


@dataclass
class Shell:
    """Runs lines as a user types them, without the caller's profiles."""

    system: DevCluster

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        home = self.system.data
        environment = {"PATH": f"{home}{os.pathsep}{os.environ['PATH']}", "HOME": str(home), "TZ": "UTC"}
        return subprocess.run(
            ["sh", "-c", line], cwd=home, env=environment, capture_output=True, text=True, check=False, timeout=300
        )

    def text(self, line: str, code: int = 0) -> str:
        done = self.run(line)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def json(self, line: str) -> dict[str, Any]:
        done = self.run(f"{line} --json")
        assert done.returncode == 0, done
        return dict(json.loads(done.stdout))


def start_shell() -> Iterator[Shell]:
    with DevCluster(nodes=1, arguments=["--secure", "--shards", "2"]).start(ready=False) as system:
        (system.data / "polder").symlink_to(BINARY.resolve())
        (system.data / "polder-data").symlink_to("data")
        shell = Shell(system)
        proc.wait_for("the profile", (system.data / "data/certs/profile.toml").exists, 120)
        proc.wait_for("the node", lambda: shell.run("polder health --config data/n1/polder.toml").returncode == 0, 120)
        yield shell


@pytest.fixture(scope="module")
def shell() -> Iterator[Shell]:
    yield from start_shell()


@pytest.fixture
def own_shell() -> Iterator[Shell]:
    """For a case that reads events: the admin commands of other cases can exhaust the log's rate limit."""
    yield from start_shell()


def test_only_a_running_local_cluster_lends_its_profile(shell: Shell, tmp_path: Path) -> None:
    assert "root" in shell.text("polder user whoami")
    assert "root" in shell.text("cd data && polder user whoami")
    node = shell.system.nodes[0]
    (tmp_path / "one.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    assert shell.json(f"polder import {tmp_path}/one.aof --to :{node.redis} --rate 1MB/s --replace")["keys"] == 1
    stopped = f"cp -r data/certs data/dev.lock {tmp_path} && cd {tmp_path}"
    assert "tried plain HTTP" in shell.text(f"{stopped} && polder status --http :{node.http}", 1)


def test_import_uses_the_chosen_profile_only_for_its_hosts(shell: Shell, tmp_path: Path) -> None:
    (tmp_path / "one.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    elsewhere = f"export HOME={tmp_path}; cd {tmp_path};"
    add = f"{elsewhere} polder profile add prod {shell.system.data}/data/certs --force"
    load = f"polder import one.aof --to localhost:{shell.system.nodes[0].redis} --replace"
    assert "requires TLS" in shell.text(f"{add} && {load}", 1)
    assert "1 key written" in shell.text(f"{elsewhere} POLDER_PROFILE=prod {load}")
    assert "1 key written" in shell.text(f"{add} --use && {load}")
    said = shell.text(f"{add} --use --http https://127.0.0.2 && {load}", 1)
    assert "which the profile prod does not list" in said
    assert "requires TLS" in said


def test_printed_thresholds_can_be_typed(shell: Shell) -> None:
    before = shell.text("polder alerts rules")
    printed = {unit: (rule, value) for rule, value, unit in re.findall(r"(?m)^(\S+) +\w+ +([\d.]+) (\w+)", before)}
    assert {"shard", "percent", "seconds", "days"} <= printed.keys()
    for unit, (rule, value) in printed.items():
        shell.text(f"polder alerts set {rule} --threshold '{value} {unit}'")
    assert shell.text("polder alerts rules") == before


@pytest.mark.parametrize(
    ("command", "current", "earlier"),
    [
        ("", "namespace", "keyspace"),
        ("", "backup", "restore"),
        ("cluster", "status", "drain|keep|forget|reside"),
        ("namespace set", "--history", "--storage"),
        ("backup create", "--no-wait", "--detach"),
        ("cost usage", "--since", "--last"),
        ("dev", "--data-dir", "--data"),
        ("chaos", "--duration", "--seconds|--fault-seconds"),
        ("import", "--rate", "--limit"),
    ],
)
def test_help_lists_only_current_names(shell: Shell, command: str, current: str, earlier: str) -> None:
    listed = re.findall(r"(?m)^ {2,6}(\S+)", shell.text(f"polder {command} --help"))
    assert current in listed
    assert set(listed).isdisjoint(earlier.split("|"))


def test_printed_ids_can_be_typed(shell: Shell) -> None:
    name = shell.text("polder node list").splitlines()[1].split()[0]
    shards = [shard["id"] for shard in shell.json("polder cluster status")["shards"]]
    assert (name, shell.json(f"polder node show {name}")["shards"]) == ("n1", shards)
    assert "no node 9" in shell.text("polder node show n9", USAGE)
    assert "no shard 999" in shell.text("polder cluster split s999", USAGE)


@pytest.mark.parametrize(
    ("current", "earlier", "code", "said"),
    [
        ("drain", "drain", USAGE, "add a node first"),
        ("undrain", "keep", 0, "can hold replicas again"),
        ("remove", "forget", USAGE, "drain it"),
    ],
)
def test_node_commands_match_their_earlier_names(
    shell: Shell, current: str, earlier: str, code: int, said: str
) -> None:
    assert said in shell.text(f"polder node {current} n1", code)
    assert said in shell.text(f"polder cluster {earlier} 1", code)


def test_namespace_covers_keyspace(shell: Shell) -> None:
    shell.text("polder namespace create locks --layout etcd --history 30m")
    changed = shell.json("polder namespace set locks --revisions 5000")
    assert (changed["layout"], changed["history_ms"], changed["revisions"]) == ("coordination", 1_800_000, 5000)
    shell.text("polder namespace set coordination --history 2h")
    history = {each["name"]: each["history_ms"] for each in shell.json("polder keyspace list")["keyspaces"]}
    assert (history["locks"], history["default"]) == (1_800_000, 7_200_000)
    assert "only to the etcd layout" in shell.text("polder namespace set default --history 1h", USAGE)
    shell.text("polder keyspace limit locks --quota 1GiB")
    assert "1.00 GiB also applies" in shell.text("polder quota set namespace locks --rate 5000")
    assert re.search(r"namespace locks +keyspace-limit +1.00 GiB", shell.text("polder quota"))
    assert "also applies" not in shell.text("polder quota set namespace locks --storage 2GiB")
    assert "keyspace-limit" not in shell.text("polder quota")


def test_printed_settings_can_be_typed(shell: Shell) -> None:
    shell.text("polder namespace create typed --layout etcd --region any")
    shown = shell.text("polder namespace show typed")
    printed = dict(re.findall(r"(?m)^(region|replicas|consistency|port|history|revisions)s?  +(.+)", shown))
    assert (printed["region"], printed["history"], printed["revisions"]) == ("any", "1h", "unlimited")
    flags = " ".join(f"--{name} '{value}'" for name, value in printed.items())
    for undo in (flags, "--history default --revisions default"):
        assert " 1d\n" in shell.text("polder namespace set typed --history 24h --revisions 5,000")
        reset = shell.json(f"polder namespace set typed {undo}")
        assert (reset["regions"], reset["history_ms"], reset["revisions"]) == ([], 3_600_000, 0)
    assert shell.json("polder quota set namespace typed --rate 5,000/s")["limits"][0]["limit"] == 5000
    assert "means 100 bytes" in shell.text("polder quota set namespace typed --storage 100")
    assert "warning" not in shell.text("polder quota set namespace typed --storage '100 B'")


@pytest.mark.parametrize(
    ("words", "code", "said", "unsaid"),
    [
        ("keyspac", USAGE, "unrecognized", "keyspace"),
        ("cluster forge", USAGE, "unrecognized", "forget"),
        ("backup restor", USAGE, "'restore'", None),
        ("backup create --detac", USAGE, "'--no-wait'", "--detach"),
        ("namespace set default --storag 1", USAGE, "unexpected", "--storage"),
        ("namespace set default", USAGE, "--replicas", "--storage"),
        ("namespace set default --region any,eu", USAGE, "cannot be combined", None),
        ("backup schedule --keep 1M", USAGE, "months", "30m"),
        ("node drain n1", USAGE, "no other node can take its replicas", None),
        ("events --node n9", USAGE, "no node 9", None),
        ("events --since 1h --until 2h", USAGE, "earlier than", None),
        ("events --since 2999-01-01", 0, "in the future", None),
        ("audit query --since 2999-01-01", 0, "in the future", None),
        ("events --kind started,elected", 0, "has the kind elected", None),
        ("events --kind started --until 1d", 0, "no events match", "has the kind"),
    ],
)
def test_mistakes_are_explained(shell: Shell, words: str, code: int, said: str, unsaid: str | None) -> None:
    text = shell.text(f"polder {words}", code)
    assert said in text
    assert not unsaid or unsaid not in text


@pytest.mark.parametrize("noun", ["namespace", "user", "role"])
def test_a_noun_alone_lists(shell: Shell, noun: str) -> None:
    assert shell.text(f"polder {noun}") == shell.text(f"polder {noun} list")


def test_connection_errors_name_the_profile(shell: Shell, tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for name, port in (("down", closed.getsockname()[1]), ("plain", shell.system.nodes[0].http)):
            line = f"export HOME={tmp_path}; polder profile add {name} --http :{port} --use && polder status"
            assert f"the profile in use is {name}" in shell.text(line, 1)


def test_the_hints_of_a_new_namespace_run(shell: Shell) -> None:
    hints = shell.text("polder namespace create shop --layout single")
    role, user, login = re.findall(r"(?m)^  (.+)", hints.replace("USER", "ada").replace("PASSWORD", "a-long-secret"))
    shell.text(f"{role} && echo a-long-secret | {user} --password-stdin")
    assert shell.run(f"cd / && {login} SET greeting hello").stdout == "OK\n"


def test_a_role_keeps_omitted_options(shell: Shell) -> None:
    shell.text(
        "polder role create carts --namespace default --access read --keys 'cart:*' --channels news --rules -scan"
    )
    rules = shell.json("polder role set carts --access write")["rules"]
    assert [rule for rule in rules if rule[0] in "~%&"] == ["~cart:*", "&news"]
    assert "-scan" in rules
    assert "-@write" not in rules


def test_a_schedule_keeps_omitted_options(shell: Shell) -> None:
    def schedule(flags: str) -> dict[str, Any]:
        job = shell.json(f"polder backup schedule {flags}")
        fields = ("destination", "namespaces", "encrypted", "compressed", "rate", "region")
        return {**{field: job[field] for field in fields}, **job["schedule"]}

    assert "--to" in shell.text("polder backup schedule --keep 1d", USAGE)
    shell.text("polder encryption new-key backup.key")
    first = schedule(
        "--to backups --keep '6 months' --namespace default --master-key backup.key --no-compression --rate 9MB --region eu"
    )
    assert (first["keep_ms"], first["full_every_ms"]) == (180 * DAY_MS, DAY_MS)
    changed = first | {"full_every_ms": 2 * DAY_MS}
    assert schedule("--full-every 2d") == changed
    shell.text("polder backup stop")
    assert schedule("--to backups") == changed

    restored = shell.text("polder backup restore --from backups --master-key backup.key --namespace default --as copy")
    assert "Restored" in restored
    assert "plain text" not in restored
    assert "of 0 B" not in restored
    assert shell.json("polder backup restore --list") == json.loads(shell.text("polder backup --json restore --list"))

    undone = schedule("--to other --all-namespaces --compression --rate none --no-encryption --no-wait")
    reset = {"namespaces": [], "encrypted": False, "compressed": True, "rate": None, "region": None}
    assert undone == changed | reset | {"destination": first["destination"].removesuffix("backups") + "other"}
    assert schedule("--encryption --detach") == undone | {"encrypted": True}
    shell.text("polder backup stop")


def test_times_and_prices_are_read_or_refused_with_the_cause(shell: Shell) -> None:
    shell.text('polder cost enable && polder events --since now-1h --until "$(date)"')
    shell.text("polder cost usage --since yesterday")
    for command in ("events --since", "audit query --since", "cost usage --since", "backup restore --from x --at"):
        assert "ambiguous" in shell.text(f"polder {command} 1M", USAGE)
    assert shell.json("polder cost bill '5 EUR' --month 'Dec 2024'")["bills"] == {"2024-12": "5.00"}
    for row, cause in (("node,0.10,hour", "priced per month"), ("requests,$0.20,million", "in EUR")):
        (shell.system.data / "prices.csv").write_text(f"resource,price,units\n{row}\n")
        assert cause in shell.text("polder cost prices prices.csv", USAGE)


def test_version_doctor_and_the_log_agree_on_the_build(shell: Shell) -> None:
    texts = [shell.run(f"polder {command}").stdout for command in ("version", "--version", "doctor")]
    mentions = {"quick build" in text for text in (*texts, shell.system.log(0))}
    assert mentions == {shell.json("polder version")["quick_build"]}


def test_records_and_events_name_their_namespaces(own_shell: Shell) -> None:
    shell = own_shell
    shell.text("polder audit enable && polder quota set namespace default --storage 1GiB --rate none")
    shell.text("polder backup create --to audited --no-encryption")
    shell.text("polder backup restore --from audited --namespace default --as one --namespace cluster --as two")
    assert '"rate":null' in shell.text("polder audit query --namespace default --action update-namespace-quota")
    records = shell.text("polder audit query --namespace two")
    assert re.search(r"begin-restore .* namespace=one,two ", records)
    assert re.search(r"publish-restore .* namespace=one,two id=\d+ ", records)
    events = shell.text("polder events --kind admin-command")
    assert re.search(r"user root ran update-namespace-quota for default \(.*rate: none.*storage: 1.00 GiB", events)
    assert "user root ran publish-restore for one,two" in events
    assert "{" not in events
