"""A tenant's data stays the tenant's: in erasures, rules, logins, quotas, stored responses and records."""

import json
import os
import random
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import proc
from e2e.harness.managed import QUESTION, Managed

ADA = "ada.lovelace@example.org"
CART = "0b5e1a52-7c1d-4e0a-9f3b-2d6a8e47c41f"


@pytest.fixture(scope="module")
def system() -> Iterator[Managed]:
    with Managed().start() as node:
        yield node


def fill(system: Managed, namespace: str, rules: list[str], keys: list[str]) -> None:
    system.polder(f"namespace create {namespace} --layout single")
    for rule in rules:
        system.polder(f"privacy rule add {namespace} {rule}")
    system.redis(namespace, "PING", *(f"SET {key} of-{namespace}" for key in keys))


def erase(system: Managed, namespace: str, *subjects: str) -> list[Any]:
    started = system.ok("POST", "/privacy/erasures", {"subjects": subjects, "namespace": namespace})["erasures"]
    return [system.certificate(erasure["id"]) for erasure in started]


def names(lines: list[str], rule: str) -> bool:
    return any(f" {rule} in namespace " in line for line in lines)


def test_a_scoped_erasure_leaves_the_other_tenants_customer_whole(system: Managed, tmp_path: Path) -> None:
    keys = {"user:1042:name", "user:{1042}:cart", "user:7:name"}
    for name in ("acme", "globex"):
        fill(system, name, ["user:{subject}:*"], sorted(keys))
    places = f"{tmp_path}/backups --subject-keys {tmp_path}/keys"
    system.polder(f"backup create --namespace acme --namespace globex --to {places}")

    exported = system.printed_json("privacy export 1042 --namespace acme")["items"]
    assert [item["value"] for item in exported] == ["of-acme"] * 2
    for command in ("export 1042", "erase 1042 --dry-run"):
        assert "globex" in system.polder(f"privacy {command}").partition("Warning")[2]

    system.polder("privacy hold add 1042 --namespace globex --reason audit")
    for scope in ("", "--namespace globex"):
        assert "legal hold" in system.script(f"privacy erase 1042 {scope}")[1]
    [statement] = erase(system, "acme", "1042")
    assert (statement["namespace"], statement["deleted"]) == ("acme", 2)
    assert any("key is destroyed" in line for line in statement["covered"]), statement
    assert (system.keys("acme"), system.keys("globex")) == ({"user:7:name"}, keys)

    with Managed().start() as other:
        for cluster in (system, other):
            cluster.polder(f"backup restore --from {places} --namespace acme --as a --namespace globex --as g")
            assert (cluster.keys("a"), cluster.keys("g")) == ({"user:7:name"}, keys)


def test_rules_match_subjects_as_applications_name_them(system: Managed) -> None:
    rules = ["profile.{subject:email}.*", "cart-{subject:uuid}-*", "tenant:*:user:{subject}", "u_{subject:any}_*"]
    erased = [f"profile.{ADA}.name", f"cart-{CART}-items", f"tenant:eu:user:{ADA}", "u_ann_cart"]
    kept = [f"profile.{ADA}.uk.name", "u_ann_lee_cart", f"tenant:eu:order:{ADA}"]
    fill(system, "shaped", rules, erased + kept)
    preview = system.polder("privacy erase ann --namespace shaped --dry-run")
    assert "u_ann_cart" in preview and "u_ann_lee_cart" not in preview
    erase(system, "shaped", ADA, CART, "ann")
    assert system.keys("shaped") == set(kept)


def test_a_rule_that_cannot_match_is_not_covered(system: Managed) -> None:
    fill(system, "plain", [], [f"profile.{ADA}.name", "order:1042:17"])
    assert "ada\n" in system.polder("privacy rule add plain profile.{subject}.*").replace(" ", "")
    said = system.polder("privacy rule add plain order:{subject}:{id}")
    assert "Not covered" in said and "order:1042:17" in said
    of_ada, of_number = erase(system, "plain", ADA, "1042")
    for statement, rule in ((of_ada, "profile.{subject}.*"), (of_number, "order:{subject}:{id}")):
        assert names(statement["not_covered"], rule) and not names(statement["covered"], rule)
    assert names(of_number["covered"], "profile.{subject}.*")


def random_subject(rng: random.Random) -> str:
    word = rng.choice(["ann", "ann_lee", "o-neil", "j.doe", "Zoë", "a+b"])
    number = str(rng.choice([1, 12, 1042]))
    address = f"{word}@{rng.choice(['example.org', 'mail.example.org'])}"
    return rng.choice([word, number, address, str(uuid.UUID(int=rng.getrandbits(128))), f"eu:{number}"])


@pytest.mark.parametrize("seed", range(4))
def test_what_is_covered_is_gone_and_what_is_gone_was_previewed(system: Managed, seed: int) -> None:
    rng, namespace = random.Random(seed), f"random{seed}"
    subjects = sorted({random_subject(rng) for _ in range(24)})
    rules, written = [], []
    for number in range(12):
        mark, shape = rng.choice(":/.-_"), rng.choice(["", "", ":any", ":email", ":uuid", ":digits"])
        head, tail = rng.choice([[], ["*"], ["*", "user"]]), rng.choice([[], ["*"], ["name"], ["*", "name"], ["{id}"]])
        rules.append(mark.join([f"r{number:02}", *head, f"{{subject{shape}}}", *tail]))
        for subject in subjects:
            for spelling in (subject, f"{{{subject}}}"):
                words = [f"r{number:02}", *head, spelling, *tail]
                written.append((mark.join("x" if w in ("*", "{id}") else w for w in words), rules[-1], subject))
    fill(system, namespace, rules, [key for key, _, _ in written])

    before, erased = system.keys(namespace), rng.sample(subjects, len(subjects) // 2)
    previews = [
        entry
        for subject in erased
        for entry in system.ok("POST", "/privacy/erasures/preview", {"subjects": [subject], "namespace": namespace})[
            "entries"
        ]
    ]
    statements = dict(zip(erased, erase(system, namespace, *erased), strict=True))
    deleted = before - system.keys(namespace)

    covered = {key for key, rule, one in written if one in erased and names(statements[one]["covered"], rule)}
    assert covered and covered <= deleted, covered - deleted
    assert sum(entry["keys"] for entry in previews) == len(deleted)
    shown = {sample["key"] for entry in previews for sample in entry["samples"]}
    assert shown <= deleted and len(shown) > len(deleted) // 2


def test_a_corrected_retention_rule_takes_back_its_ttls(system: Managed) -> None:
    fill(system, "kept", ["doc:{subject}"], ["doc:plain"])
    system.polder("privacy hold add plain --namespace kept --reason case")
    system.redis("kept", "SET doc:own v EX 7200")

    def hours() -> list[int]:
        return [ttl if ttl < 0 else round(ttl / 3600) for ttl in system.redis("kept", "TTL doc:plain", "TTL doc:own")]

    for age, expected in (("6m", [0, 0]), ("180d", [180 * 24, 2])):
        system.polder(f"privacy retention set kept doc:* {age}")
        proc.wait_for(f"TTLs of {age}", lambda expected=expected: hours() == expected)
    [rule] = [rule for rule in system.ok("GET", "/privacy")["retention"] if rule["namespace"] == "kept"]
    system.polder(f"privacy retention remove {rule['id']}")
    proc.wait_for("the keys' own TTLs", lambda: hours() == [-1, 2])


def test_more_rights_never_move_a_login(system: Managed) -> None:
    for name in ("first", "second"):
        fill(system, name, [], ["where"])
    for name in ("first", "second", "default"):
        system.polder(f"role create in-{name} --namespace {name} --access read")

    def landing(user: str) -> bytes:
        with system.connect(0, user) as connection:
            return connection.call("GET", "where")

    for number, roles in enumerate((["reader"], ["in-default"], ["in-second", "in-default", "admin"])):
        system.polder(f"user create grown{number} --role in-first --no-password")
        for role in roles:
            system.polder(f"user grant grown{number} {role}")
            assert landing(f"grown{number}") == b"of-first", role
    system.polder("user create homed --role reader --home second --no-password")
    assert landing("homed") == b"of-second"
    system.polder("user create moved --role in-first --no-password")
    assert "no role or rule" in system.polder("user home moved second")
    assert "not a Redis namespace" in system.polder("user home moved coordination")
    assert "warning" not in system.polder("user home moved first")
    assert "there is no namespace" in system.polder("user home moved none")
    assert "warning" not in system.polder("user home moved --remove")
    assert landing("moved") == b"of-first"
    assert "frist" in system.polder("role create mistyped --namespace frist --access read").partition("arning")[2]


def test_a_full_registry_keeps_health_and_frees_space(system: Managed) -> None:
    def consul(line: str, body: str = "") -> tuple[int, bytes]:
        method, path = line.split()
        return system.request(0, method, f"/v1/{path}", body, port=system.nodes[0].consul)

    def is_passing() -> bool:
        return bool(json.loads(consul("GET health/service/web?passing")[1]))

    check = {"CheckID": "web", "TTL": "1h", "Status": "passing"}
    assert consul("PUT agent/service/register", json.dumps({"Name": "web", "Check": check}))[0] == 200
    system.polder("quota set namespace registry --storage 2MiB")
    value = "v" * (256 << 10)
    for _ in range(16):
        proc.wait_for("compacted history", lambda: consul("PUT kv/one", value)[0] == 200)

    count = next(number for number in range(99) if consul(f"PUT kv/many/{number}", value)[0] != 200)
    assert count <= 8
    for line, passing in (
        ("agent/check/fail/web", False),
        ("agent/check/pass/web", True),
        ("agent/service/maintenance/web?enable=true", False),
    ):
        assert (consul(f"PUT {line}")[0], is_passing()) == (200, passing), line
    assert consul("DELETE kv/many/?recurse")[0] == 200
    proc.wait_for("free space", lambda: consul("PUT kv/two", value)[0] == 200)
    system.polder("quota set namespace registry --storage none")


def test_a_role_for_all_namespaces_leaves_out_polders_own(system: Managed) -> None:
    system.polder("cost enable")
    system.polder("user create anywhere --role writer --no-password")
    put = {"namespace": "metering", "key": "note", "value": "v"}
    assert system.call("POST", "/data/etcd/put", put | {"namespace": "coordination"}, "anywhere")[0] == 200
    assert system.call("POST", "/data/etcd/put", put, "anywhere")[0] == 403
    assert system.call("POST", "/data/etcd/range", {"namespace": "metering", "key": "note"}, "anywhere")[0] == 403
    system.ok("POST", "/data/etcd/put", put)
    query = "audit query --namespace metering --user root --outcome success --format jsonl"
    proc.wait_for("a record of the write", lambda: "note" in system.polder(query))


def test_stored_responses_belong_to_their_tenant(system: Managed) -> None:
    def once(namespace: str, key: str, command: str) -> tuple[int, Any]:
        body = {"namespace": namespace, "commands": [command.split()]}
        return system.call("POST", "/data/redis", body, headers={"Idempotency-Key": key})

    for name in ("greedy", "modest"):
        fill(system, name, ["user:{subject}:*"], ["user:5:name"])
        assert once(name, "first", "GETSET user:5:name new") == (200, {"replies": [f"of-{name}"]})
    erase(system, "greedy", "5")
    assert once("greedy", "first", "GETSET user:5:name new")[1]["error"]["code"] == "response_not_stored"
    assert once("modest", "first", "GETSET user:5:name new") == (200, {"replies": ["of-modest"]})

    system.polder("quota set namespace greedy --storage 1MiB")
    system.redis("greedy", f"SET large {os.urandom(50_000).hex()}")
    keys = map(str, range(1_000))
    proc.wait_for("the quota", lambda: once("greedy", next(keys), "GETEX large PERSIST")[0] == 429)
    assert once("modest", "second", "INCR visits") == (200, {"replies": [1]})
    assert "are stored responses" in system.polder("quota")

    # Keys and responses share the quota.
    system.redis("modest", f"SET large {os.urandom(150_000).hex()}")
    system.polder("quota set namespace modest --storage 200KiB")

    def is_full() -> bool:
        return any(q["name"] == "modest" and q["used"] >= q["limit"] for q in system.ok("GET", "/quotas")["limits"])

    proc.wait_for("the measured size", is_full)
    assert once("modest", "third", "GETEX large PERSIST")[0] == 429
    assert once("modest", "second", "INCR visits") == (200, {"replies": [1]})


def test_records_and_labels_have_only_the_pseudonym(system: Managed) -> None:
    address = "grace@example.org"
    fill(system, "named", ["user:{subject}:*"], [f"user:{address}:name"])
    system.polder("role create orders --namespace named --access read --keys order:*")
    system.polder("user create curious --role orders --no-password")
    system.polder("audit rule add --writes --namespace named")
    stream = f"user:{address}:inbox"
    system.redis(
        "named", f"XADD {stream} * f v", f"XGROUP CREATE {stream} mail 0", f"XREADGROUP GROUP mail c STREAMS {stream} >"
    )
    with system.connect(0, "curious") as connection:
        assert connection.pipeline([["GET", f"user:{address}:name"]])[0].code == "NOPERM"
    proc.wait_for("the denial's record", lambda: ":name" in system.polder("audit query --user curious --format jsonl"))
    proc.wait_for("the stream's metrics", lambda: b":inbox" in system.get(0, "/metrics")[1])
    places = [system.polder("audit query --format jsonl"), system.get(0, "/metrics")[1].decode(), system.log(0)]
    system.polder("user create onlooker --role operator --no-password")
    places += [json.dumps(system.ok("GET", path, user="onlooker")) for path in ("/hot", "/slow-requests", "/debug")]
    assert [address in text for text in places] == [False] * len(places)


@pytest.fixture
def fresh() -> Iterator[Managed]:
    """A cluster whose backups have no subject keys."""
    with Managed().start() as node:
        yield node


def test_irreversible_commands_show_their_reach_and_ask_only_on_a_terminal(fresh: Managed, tmp_path: Path) -> None:
    system = fresh
    fill(system, "asked", ["user:{subject}:*"], [])
    system.polder(f"backup create --namespace asked --to {tmp_path}")

    def is_untouched() -> bool:
        status, answer = system.call("POST", "/data/redis", {"namespace": "asked", "commands": [["TTL", "user:9:a"]]})
        return status == 200 and answer["replies"] == [-1]

    for line in (
        "privacy erase 9 --namespace asked",
        "privacy retention set asked user:* 1h",
        f"backup restore --from {tmp_path} --namespace asked --replace",
        "namespace delete asked",
    ):
        system.redis("asked", "SET user:9:a v")
        assert "user:9:a" in system.polder(f"{line} --dry-run")
        code, screen = system.on_terminal(line, "")
        assert code != 0 and "user:9:a" in screen and is_untouched(), screen
        assert system.on_terminal(line, "y")[0] == 0
        proc.wait_for(f"the effect of {line}", lambda: not is_untouched())
        for rule in system.ok("GET", "/privacy")["retention"]:
            system.ok("DELETE", f"/privacy/retention/{rule['id']}")
        proc.wait_for("no retention", lambda: "retention" not in line or is_untouched())  # noqa: B023

    fill(system, "unasked", [], [])
    assert system.script("namespace delete unasked")[0] == 2
    code, screen = system.on_terminal("namespace delete unasked --yes", "n")
    assert code == 0 and QUESTION.decode() not in screen
