"""No operation shows or changes anything of another tenant to a tenant's admin. The operations come from the running node."""

import base64
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import proc
from e2e.harness.managed import Managed

# Each name and value of a tenant contains its word.
OWN, OTHER = "shop", "rival"
ADMIN = f"{OWN}-admin"
PERIODS_MS = {"hour": 3_600_000, "day": 86_400_000}


def furnish(system: Managed, name: str, folder: Path) -> dict[str, Any]:
    """Gives a tenant one of everything, and returns the identifiers."""
    admin = system.add_tenant(name)
    system.polder(f"quota set namespace {name} --rate 5000")
    system.polder(f"cost budget {name} 100")
    system.polder(f"audit rule add --writes --namespace {name}")
    for role in ("apps", "spare"):
        system.polder(f"role create {name}-{role} --namespace {name} --access write", admin)
    system.polder(f"user create {name}-app --role {name}-apps --no-password", admin)
    system.polder(f"quota set user {name}-app --rate 100")
    system.polder(f"user token create {name}-app --label {name}", admin)
    system.polder(f"privacy rule add {name} {name}:{{subject}}:*", admin)
    system.polder(f"privacy retention set {name} {name}-log:* 30d", admin)
    system.polder(f"privacy hold add held --namespace {name} --reason {name}-case", admin)
    system.redis(name, *[f"SET {name}:1042:name {name}", f"INCR {name}-hot"] * 50, user=f"{name}-app")
    system.polder(f"privacy erase nobody --namespace {name}", admin)
    system.polder(f"backup create --namespace {name} --to {folder / name}")
    backup = max(job["id"] for job in system.ok("GET", "/backups")["jobs"])
    system.polder(f"backup restore --backup {backup} --namespace {name} --as {name}-old", admin)
    assert system.keys(f"{name}-old") == system.keys(name)

    def own_id(path: str, field: str) -> Any:
        return next(entry["id"] for entry in system.ok("GET", path)[field] if name in json.dumps(entry))

    lists = {"rules": "/privacy", "retention": "/privacy", "holds": "/privacy", "tokens": "/api-tokens"}
    return {"backup": backup, **{f: own_id(path, f) for f, path in (lists | {"jobs": "/restore-jobs"}).items()}}


def requests(name: str, ids: dict[str, Any]) -> dict[str, list[tuple[Any, Any]]]:
    """For each operation that names something: the last part of its path and its body, aimed at this tenant."""
    user, role, scope = f"{name}-app", f"{name}-apps", {"namespace": name}

    def restores(source: str, target: str) -> tuple[None, Any]:
        return None, {"backup": ids["backup"], "namespaces": [{"source": source, "target": target}], "replace": True}

    aimed = {
        "GetNamespace PreviewNamespaceLoss": [(name, None)],
        "InspectBackup": [(None, {"backup": ids["backup"]})],
        "PreviewRestoreJob StartRestoreJob": [restores(name, f"{OWN}-old"), restores(name, f"{name}-old")],
        "CancelRestoreJob": [(ids["jobs"], None)],
        "CreateUser": [(None, {"name": "new", "roles": [role]}), (None, {"name": "homed", "home": name})],
        "GetUser DeleteUser": [(user, None)],
        "UpdateUser": [(user, {"enabled": False}), (f"{OWN}-app", {"grant": [role]}), (ADMIN, {"home": name})],
        "CreateRole": [(None, {"name": "new", "namespaces": [OWN, name], "rules": ["+@all", "~*"]})],
        "GetRole DeleteRole": [(f"{name}-spare", None)],
        "UpdateRole": [(role, {"namespaces": [OWN]}), (f"{OWN}-apps", {"namespaces": [name]})],
        "CreateApiToken": [(None, {"user": user})],
        "RevokeApiToken": [(ids["tokens"], None)],
        "AddPrivacyRule PreviewPrivacyRule": [(None, scope | {"pattern": "p:{subject}"})],
        "SetRetention PreviewRetention": [(None, scope | {"pattern": "*", "max_age_seconds": 86_400})],
        "RemovePrivacyRule": [(ids["rules"], None)],
        "RemoveRetention": [(ids["retention"], None)],
        "RemoveLegalHold": [(ids["holds"], None)],
        "AddLegalHold": [(None, scope | {"subject": "7", "reason": "case"})],
        "TagKey": [(None, scope | {"key": "invoice", "subject": "7"})],
        "FindSubject ExportSubject": [(None, scope | {"subject": "1042"})],
        "EraseSubjects PreviewErasure": [(None, scope | {"subjects": ["1042"]})],
        "QueryCost QueryUsage": [(None, scope)],
    }
    return {operation: cases for operations, cases in aimed.items() for operation in operations.split()}


class World:
    """Two furnished tenants, and the operations by name."""

    def __init__(self, system: Managed, folder: Path) -> None:
        system.polder("cost enable")
        self.system, self.folder = system, folder
        self.ids = {name: furnish(system, name, folder) for name in (OTHER, OWN)}
        paths = system.ok("GET", "/openapi.json")["paths"].items()
        self.operations = {
            op["operationId"]: (method.upper(), path.removeprefix("/api/v1"), op)
            for path, methods in paths
            for method, op in methods.items()
        }
        self.open = {name for name, (_, _, op) in self.operations.items() if op.get("x-polder-tenants")}

    def ask(self, operation: str, name: Any = "", body: Any = None, user: str = ADMIN) -> tuple[int, str]:
        method, path, description = self.operations[operation]
        body = body or ({} if "requestBody" in description else None)
        status, answer = self.system.call(method, path.replace("{name}", str(name)), body, user)
        return status, json.dumps(answer)

    def state(self) -> list[Any]:
        """What a tenant's admin could change."""
        paths = ("/users", "/roles", "/api-tokens", "/privacy", "/restore-jobs")
        keys = [self.system.keys(name) for name in (OTHER, f"{OTHER}-old", f"{OWN}-old")]
        return [*(self.system.ok("GET", path) for path in paths), self.ask("QueryErasures", user="root"), keys]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with Managed().start() as system:
        yield World(system, tmp_path_factory.mktemp("backups"))


def test_operations_that_are_not_open_to_tenants_are_refused(world: World) -> None:
    closed = {name for name, (_, _, op) in world.operations.items() if "x-polder-right" in op} - world.open
    assert {"UpdateNamespaceQuota", "StartBackup", "BeginRestore", "GetMetrics", "GetMap", "DeleteNamespace"} <= closed
    assert {name: status for name in closed if (status := world.ask(name, OWN)[0]) != 403} == {}


def test_requests_that_name_another_tenant_fail_and_change_nothing(world: World) -> None:
    before, aimed = world.state(), requests(OTHER, world.ids[OTHER])
    assert aimed.keys() <= world.open
    for operation, cases in aimed.items():
        for name, body in cases:
            status, answer = world.ask(operation, name, body)
            assert status in (403, 404), (operation, body, answer)
            assert OTHER not in answer or OTHER in json.dumps([name, body]), (operation, answer)
    assert world.state() == before


def test_all_other_operations_list_only_its_own(world: World) -> None:
    proc.wait_for("usage", lambda: OTHER in world.ask("QueryUsage", user="root")[1])
    listings = world.open - requests(OTHER, world.ids[OTHER]).keys() | {"WhoAmI", "ListDataNamespaces"}
    shows_both = set()
    for operation in sorted(listings):
        status, answer = world.ask(operation)
        if operation == "QueryAudit":
            # Its own requests have named the other tenant.
            answer = json.dumps([record for record in json.loads(answer)["records"] if record.get("user") != ADMIN])
        assert status == 200 and OTHER not in answer, (operation, answer)
        if OWN in answer and OTHER in world.ask(operation, user="root")[1]:
            shows_both.add(operation)
    furnished = """ListQuotas ListNamespaces ListUsers ListRoles ListApiTokens GetPrivacyPolicy GetPrivacyReport
        QueryErasures ListRestoreJobs ListBackups GetCostSettings QueryAudit"""
    assert set(furnished.split()) <= shows_both
    for operation in ("QueryCost", "QueryUsage"):
        assert OTHER not in world.ask(operation)[1]
    assert '"records": [{' not in world.ask("QueryAudit", body={"namespaces": [OTHER]})[1]


def test_its_commands_need_no_right_for_the_cluster(world: World) -> None:
    for line in (
        "backup status",
        "namespace list",
        "quota",
        "cost report",
        "user list",
        "audit query",
        "privacy report",
    ):
        said = world.system.polder(line, ADMIN)
        assert OWN in said, line
        # The audit log has the names that it has typed itself.
        assert [row for row in said.splitlines() if OTHER in row and f"user={ADMIN} " not in row] == [], line
    assert f"also in {OWN}-old," in world.system.polder(f"privacy erase 1042 --namespace {OWN} --dry-run", ADMIN)
    assert "needs the right 'admin'" in world.system.script(f"namespace delete {OWN} --dry-run", ADMIN)[1]


def test_it_cannot_grant_more_than_it_has(world: World) -> None:
    before = world.state()
    for line in (
        "role create up --right view",
        f"role create up --namespace {OWN} --right admin",
        "role create up --namespace '*' --access read",
        f"role create up --namespace {OWN},metering --access write",
        f"role set {OWN}-admins --namespace {OWN},{OTHER}",
        f"user grant {ADMIN} admin",
        f"user grant {OWN}-app reader",
        "user create up --role viewer --no-password",
        "user token create default",
        f"backup restore --from {world.folder / OTHER} --namespace {OTHER} --as {OWN}-old --replace",
    ):
        assert world.system.script(line, ADMIN)[0] != 0, line
    with world.system.connect(0, ADMIN) as connection:
        commands = [["ACL", "SETUSER", ADMIN, "allnamespaces"], ["ACL", "LIST"], ["AUTH", f"{OTHER}/{ADMIN}", ""]]
        assert [reply.code in ("NOPERM", "WRONGPASS") for reply in connection.pipeline(commands)] == [True] * 3
    assert world.state() == before


def test_a_new_tenant_inherits_no_history_with_a_name(tmp_path: Path) -> None:
    queries = {
        "GET /privacy": f"{OTHER}-case",
        "GET /restore-jobs": f"{OTHER}-old",
        "POST /privacy/erasures/query": "pseudonym",
        "POST /audit/query": f"{OTHER}-app",
        "POST /cost/usage/query": f"{OTHER}-app",
        "POST /cost/report/query": f"{OTHER}-app",
    }
    with Managed().start() as system:

        def shown(user: str) -> set[str]:
            answers = {line: system.ok(*line.split(), {} if "POST" in line else None, user) for line in queries}
            return {line for line, word in queries.items() if word in json.dumps(answers[line])}

        system.polder("cost enable")
        ids = furnish(system, OTHER, tmp_path)
        proc.wait_for("the first tenant's history", lambda: shown(f"{OTHER}-admin") == queries.keys())
        for name in ("app", "admin"):
            system.polder(f"user delete {OTHER}-{name}")
        system.polder(f"role delete {OTHER}-admins")
        for name in (OTHER, f"{OTHER}-old"):
            system.polder(f"namespace delete {name} --yes")

        admin = system.add_tenant(OTHER)
        assert (shown(admin), shown("root")) == (set(), set(queries))
        assert system.script(f"privacy hold remove {ids['holds']}", admin)[0] != 0
        refusal = system.script(f"privacy erase held --namespace {OTHER}", admin)[1]
        assert "an earlier namespace" in refusal and f"{OTHER}-case" not in refusal
        restore = f"backup restore --backup {ids['backup']} --namespace {OTHER} --replace"
        assert "deleted since" in system.script(restore, admin)[1]
        system.polder(f"privacy hold add 7 --namespace {OTHER} --reason own", admin)
        assert [hold["reason"] for hold in system.ok("GET", "/privacy", user=admin)["holds"]] == ["own"]


def usage_of(system: Managed, user: str) -> set[tuple[str, str]]:
    """The namespaces and users that have usage records."""
    return {(r["namespace"], r["user"]) for r in system.ok("POST", "/cost/usage/query", {}, user)["records"]}


def test_a_rebuilt_cluster_hides_the_history_of_earlier_tenants(tmp_path: Path) -> None:
    def holds(system: Managed, user: str) -> dict[str, int]:
        return {hold["reason"]: hold["id"] for hold in system.ok("GET", "/privacy", user=user)["holds"]}

    used = {(name, f"{name}-admin") for name in ("kept", "reused", "gone")}
    with Managed().start() as lost:
        lost.polder("cost enable")
        for name, admin in used:
            lost.add_tenant(name)
            lost.redis(name, "SET key value", user=admin)
            lost.polder(f"privacy hold add 7 --namespace {name} --reason {name}", admin)
        proc.wait_for("usage", lambda: used <= usage_of(lost, "root"))
        for name in ("reused", "gone"):
            lost.polder(f"namespace delete {name} --yes")
        lost.polder("namespace create reused --layout single")
        lost.polder("privacy hold add 7 --namespace reused --reason later", "reused-admin")
        lost.polder(f"backup create --to {tmp_path}")

    with Managed().start() as rebuilt:
        assert "left out" not in rebuilt.polder(f"backup restore --from {tmp_path}")
        rebuilt.polder("namespace create gone --layout single")
        assert used <= usage_of(rebuilt, "root")
        assert {name for name, admin in used if (name, admin) in usage_of(rebuilt, admin)} == {"kept"}
        shown = {name: list(holds(rebuilt, admin)) for name, admin in used}
        assert shown == {"kept": ["kept"], "reused": ["later"], "gone": []}
        for name in ("reused", "gone"):
            assert rebuilt.script(f"privacy hold remove {holds(rebuilt, 'root')[name]}", f"{name}-admin")[0] != 0
        assert "an earlier namespace" in rebuilt.script("privacy erase 7 --namespace gone", "gone-admin")[1]


def test_logins_stay_with_the_tenant_that_had_the_user(world: World) -> None:
    system = world.system

    def logins(admin: str) -> set[str]:
        records = system.ok("POST", "/audit/query", {"users": ["kim"], "actions": ["login"]}, admin)["records"]
        return {record["outcome"] for record in records}

    system.polder(f"user create kim --role {OTHER}-apps --no-password", f"{OTHER}-admin")
    system.redis(OTHER, "PING", user="kim")
    with system.connect(0, None) as connection:
        assert connection.pipeline([["AUTH", "kim", "wrong"]])[0].code == "WRONGPASS"
    proc.wait_for("the logins", lambda: logins(f"{OTHER}-admin") == {"success", "denied"})
    system.polder("user delete kim")
    system.polder(f"user create kim --role {OWN}-apps --no-password", ADMIN)
    assert (logins(ADMIN), logins(f"{OTHER}-admin")) == (set(), {"success", "denied"})


def test_a_cost_report_begins_with_the_hour_after_a_deletion(world: World) -> None:
    system = world.system
    admin = system.add_tenant("inn")
    system.polder("namespace delete inn --yes")
    system.polder("namespace create inn --layout single")
    deleted_ms = system.ok("GET", "/cluster/map")["deletions"]["names"]["inn"]["time_ms"]
    later_ms = deleted_ms + PERIODS_MS["hour"]
    for user, time_ms in (("before", deleted_ms), ("after", later_ms)):
        for period, length in PERIODS_MS.items():
            key = f"\0metering/{period}/{time_ms - time_ms % length:020}/inn/{user}"
            system.ok("POST", "/data/etcd/put", {"namespace": "metering", "key": key, "value": '{"requests": 5}'})
    month = time.strftime("%Y-%m", time.gmtime(later_ms / 1000))
    report = json.dumps(system.ok("POST", "/cost/report/query", {"month": month}, admin))
    assert ('"before"' in report, '"after"' in report) == (False, True)


def reached(system: Managed, user: str, secret: str) -> set[str]:
    """What a password or an API token opens, on each port."""
    node, found = system.nodes[0], set()
    basic = {"Authorization": "Basic " + base64.b64encode(f"{user}:{secret}".encode()).decode()}
    for namespace in ("mall", "zebra"):
        with system.connect(0, None) as connection:
            if connection.pipeline([["AUTH", f"{namespace}/{user}", secret], ["EXISTS", "key"]])[1] == 0:
                found.add(f"redis {namespace}")
        if system.call("POST", "/data/redis", {"namespace": namespace, "commands": [["PING"]]}, "", basic)[0] == 200:
            found.add(f"http {namespace}")
    with system.connect(0, None) as connection:
        if isinstance(connection.pipeline([["AUTH", user, secret], ["ACL", "USERS"]])[1], list):
            found.add("acl")
    login = json.dumps({"name": user, "password": secret})
    token = json.loads(system.request(0, "POST", "/v3/auth/authenticate", login, user=None, port=node.etcd)[1])["token"]
    requests = {
        "etcd": ("POST", "/v3/kv/range", '{"key": "aw=="}', {"Authorization": token}, None, node.etcd),
        "consul": ("PUT", "/v1/kv/key", "value", basic, None, node.consul),
        "status": ("GET", "/api/v1/status", None, basic, None),
    }
    return found | {name for name, request in requests.items() if system.request(0, *request)[0] == 200}


def test_its_credentials_do_not_follow_a_grant(world: World) -> None:
    system, own = world.system, {"redis mall", "http mall"}
    admin = system.add_tenant("mall")
    system.polder("namespace create zebra --layout single")
    system.polder("role create mall --namespace mall --access write", admin)
    system.ok("POST", "/users", {"name": "ann", "password": "by-the-tenant", "roles": ["mall"]}, admin)
    issued = system.ok("POST", "/api-tokens", {"user": "ann"}, admin)
    system.ok("PATCH", "/users/ann", {"password": "by-the-cluster", "keep_passwords": True})
    confined = ["by-the-tenant", issued["token"]]
    free = ["by-the-cluster", system.ok("POST", "/api-tokens", {"user": "ann"})["token"]]
    assert "warning" not in system.polder("user show ann")
    listed = {token["id"]: token.get("confined_to") for token in system.ok("GET", "/users/ann")["tokens"]}
    assert listed.pop(issued["token"].split("_")[2]) == ["mall", "mall-old"] and list(listed.values()) == [None]
    assert "confined to" in system.polder("user token list ann")
    for token, namespaces in ((confined[1], ["mall", "mall-old"]), (free[1], None)):
        me = system.call("GET", "/whoami", None, "", {"Authorization": f"Bearer {token}"})[1]
        assert me.get("confined_to") == namespaces

    both = own | {"redis zebra", "http zebra"}
    grants = {
        "role set mall --namespace mall,zebra": both,
        "user grant ann admin": both | {"acl", "etcd", "consul", "status"},
    }
    with system.connect(0, None) as connection:
        connection.call("AUTH", "ann", "by-the-tenant")
        for grant, wider in grants.items():
            warnings = [line for line in system.polder(grant).splitlines() if "stays within mall, mall-old" in line]
            assert len(warnings) == 2 and "password" in warnings[0] and issued["token"].split("_")[2] in warnings[1]
            assert [reached(system, "ann", secret) for secret in confined + free] == [own, own, wider, wider]
        assert connection.call("EXISTS", "key") == 0 and connection.pipeline([["ACL", "USERS"]])[0].code == "NOPERM"

    basic = {"Authorization": "Basic " + base64.b64encode(b"ann:by-the-tenant").decode()}
    assert system.call("PUT", "/whoami/password", {"password": "by-ann-herself"}, "", basic)[0] == 204
    assert system.call("GET", "/whoami", None, "", basic)[0] == 401
    assert [reached(system, "ann", secret) for secret in ("by-ann-herself", "by-the-cluster")] == [own, wider]
    assert "argon2" not in system.polder("audit query")


def test_it_cannot_remove_a_locked_hold(world: World) -> None:
    system = world.system
    admin = system.add_tenant("court")
    assert "needs the right 'admin'" in system.script("privacy hold add 7 --reason own --locked", admin)[1]
    system.polder("privacy hold add 7 --namespace court --reason order --locked")
    (hold,) = system.ok("GET", "/privacy", user=admin)["holds"]
    assert hold["locked"] and "is locked" in system.script(f"privacy hold remove {hold['id']}", admin)[1]
    assert "legal hold" in system.script("privacy erase 7 --namespace court", admin)[1]
    system.polder(f"privacy hold remove {hold['id']}")
    assert system.ok("GET", "/privacy", user=admin)["holds"] == []


@pytest.mark.parametrize("reach", ["one", "all"])
def test_it_cannot_undo_a_locked_hold(world: World, tmp_path: Path, reach: str) -> None:
    system, name = world.system, f"held-in-{reach}"
    admin = system.add_tenant(name)
    system.polder(f"backup create --namespace {name} --to {tmp_path}")
    backup = max(job["id"] for job in system.ok("GET", "/backups")["jobs"])
    system.redis(name, "SET user:7 evidence", "SET note evidence", "SET memo other")
    system.polder(f"privacy rule add {name} user:{{subject}}", admin)
    system.polder(f"privacy retention set {name} log:* 30d", admin)
    tags = [{"namespace": name, "key": key, "subject": subject} for key, subject in (("note", "7"), ("memo", "8"))]
    for tag in tags:
        system.ok("POST", "/privacy/tags", tag, admin)
    (rule,) = system.ok("GET", "/privacy", user=admin)["rules"]
    system.polder(f"privacy hold add 7 --reason secret-order --locked {f'--namespace {name}' * (reach == 'one')}")
    hold = max(hold["id"] for hold in system.ok("GET", "/privacy")["holds"])

    previewed = [
        f"privacy retention set {name} user:* 1d",
        f"privacy retention set {name} log:* 29d",
        f"backup restore --backup {backup} --namespace {name} --replace",
    ]
    removal = f"privacy rule remove {rule['id']}"
    try:
        for line in (*previewed, *(f"{line} --dry-run" for line in previewed), removal):
            code, said = system.script(line, admin)
            assert code != 0 and f"legal hold {hold}," in said and ("secret-order" in said) == (reach == "one"), said
        for path, body in (
            ("/privacy/retention", {"namespace": name, "pattern": "*", "max_age_seconds": 1}),
            ("/restore-jobs", {"backup": backup, "namespaces": [{"source": name, "target": name}], "replace": True}),
            ("/privacy/tags", tags[0] | {"remove": True}),
        ):
            status, answer = system.call("POST", path, body, admin)
            assert status == 409 and "legal_hold" in str(answer), answer
        assert system.script(f"namespace delete {name} --yes", admin)[0] != 0
        system.polder(f"user create {name}-own-admin --role {name}-admins --no-password", admin)
        for user in (admin, f"{name}-own-admin"):
            for setting in ("MAXMEMORY 1", "maxmemory-samples 5 maxmemory-policy allkeys-lru"):
                assert f"legal hold {hold}" in str(system.redis(name, f"CONFIG SET {setting}", user=user))
        assert system.redis(name, "CONFIG SET maxmemory 0mb maxmemory-policy NoEviction", user=admin) == [
            {"status": "OK"}
        ]
        assert "memory value" in str(system.redis(name, "CONFIG SET maxmemory abc", user=admin))
        assert system.redis(name, "CONFIG SET maxmemory 1gb") == [{"status": "OK"}]
        assert system.keys(name) == {"user:7", "note", "memo"}

        system.ok("POST", "/privacy/tags", tags[1] | {"remove": True}, admin)
        for age in ("30d", "31d"):
            system.polder(f"privacy retention set {name} log:* {age}", admin)
        system.polder(f"backup restore --backup {backup} --namespace {name} --as {name}-old", admin)

        for line in (*previewed, f"namespace delete {name}"):
            assert f"legal hold {hold}," in system.polder(f"{line} --dry-run")
        for line in previewed:
            system.polder(line)
        assert f"legal hold {hold} " in system.polder(removal)
    finally:
        system.polder(f"privacy hold remove {hold}")
    system.polder(f"privacy retention set {name} * 1h", admin)
    assert system.redis(name, "CONFIG SET maxmemory-policy allkeys-lru", user=admin) == [{"status": "OK"}]


@pytest.mark.parametrize("source", ["uncounted", "counted", "etcd"])
def test_its_restore_respects_the_quota(world: World, tmp_path: Path, source: str) -> None:
    system, target, admin = world.system, f"{source}-old", f"{source}-admin"
    for name in (source, target):
        system.polder(f"namespace create {name} --layout {'etcd' if source == 'etcd' else 'single'}")
    system.polder(f"role create {admin} --namespace {source},{target} --right manage")
    system.polder(f"user create {admin} --role {admin} --no-password")
    if source == "counted":
        system.polder(f"quota set namespace {source} --storage 1GiB")
    for number in range(12):
        if source == "etcd":
            system.ok("POST", "/data/etcd/put", {"namespace": source, "key": str(number), "value": "v" * (1 << 19)})
        else:
            system.redis(source, f"SET {number} {'v' * (1 << 19)}")
    system.polder(f"backup create --namespace {source} --to {tmp_path}")
    backup = max(job["id"] for job in system.ok("GET", "/backups")["jobs"])
    restore = f"backup restore --backup {backup} --namespace {source} --as {target}"

    system.polder(f"quota set namespace {target} --storage 5MiB")
    assert "expect a refusal" in system.polder(f"{restore} --dry-run", admin)
    code, said = system.script(restore, admin)
    assert code != 0 and "would hold 6" in said and "storage quota is 5" in said, said
    assert system.ok("GET", "/restores")["restores"] == []
    # Without --replace, this also shows that the namespace has stayed empty.
    system.polder(f"quota set namespace {target} --storage 6MiB")
    system.polder(restore, admin)
    system.polder(f"quota set namespace {target} --storage 1MiB")
    for source_of_data in (f"--backup {backup}", f"--from {tmp_path}"):
        by_root = f"backup restore {source_of_data} --namespace {source} --as {target} --replace"
        assert "storage quota is 1" in system.polder(f"{by_root} --dry-run")
        said = system.polder(by_root)
        assert "holds 6" in said and "storage quota is 1" in said, said
    system.polder(f"quota set namespace {target} --storage 8MiB")
    assert "quota" not in system.polder(f"{by_root} --dry-run") + system.polder(by_root)


def test_the_same_requests_work_on_its_own(world: World) -> None:
    """This makes sure that the requests above are refused for their tenant alone. It uses up the tenant, so it comes last."""
    aimed = requests(OWN, world.ids[OWN])
    for operation in sorted(aimed, key=lambda name: name.startswith("Delete")):
        for name, body in aimed[operation]:
            status, answer = world.ask(operation, name, body)
            has_ended = operation == "CancelRestoreJob" and status == 404
            assert status < 300 or status == 409 or has_ended, (operation, body, answer)
