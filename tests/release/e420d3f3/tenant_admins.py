"""Two tenants, and what their admins made: roles, users, privacy rules with shapes, and scoped holds and an erasure."""

import base64
import json

from e2e.harness.proc import wait_for

from ..clients import api, columns, fetch, redis_reads, redis_writes

TENANTS = SHOP, RIVAL = "shop", "rival"
PATTERN = "site:*:profile.{subject:email}.*"
# Both tenants have this subject, and only the shop erases it.
LEAVER = "leaver@example.org"


def users(batches):
    """The names of the users."""
    return [f"{tenant}-{name}" for tenant in TENANTS for name in ("admin", *batches)]


def _password(user):
    return f"password of {user}"


def _login(user):
    return "AUTH", user, _password(user)


def _admin_of(tenant):
    credentials = f"{tenant}-admin:{_password(f'{tenant}-admin')}"
    return {"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}


def _subject(batch):
    return f"{batch}@example.org"


def _key(subject):
    return f"site:eu:profile.{subject}.name"


def _create(node, tenant):
    user, role = f"{tenant}-admin", f"{tenant}-admins"
    api(node, "POST", "namespaces", {"name": tenant, "layout": "single"})
    api(node, "POST", "roles", {"name": role, "namespaces": [tenant], "rights": ["manage"]})
    api(node, "POST", "users", {"name": user, "password": _password(user), "roles": [role]})
    apps = {"name": f"{tenant}-apps", "namespaces": [tenant], "rules": ["~*", "+@read", "+@write"]}
    api(node, "POST", "roles", apps, _admin_of(tenant))
    api(node, "POST", "privacy/rules", {"namespace": tenant, "pattern": PATTERN}, _admin_of(tenant))


def write(system, batches):
    """Writes the last batch."""
    node, batch = system.nodes[0], batches[-1]
    for tenant in TENANTS:
        subjects, user = [_subject(batch)], f"{tenant}-{batch}"
        if len(batches) == 1:
            _create(node, tenant)
            subjects.append(LEAVER)
        fields = {"name": user, "password": _password(user), "roles": [f"{tenant}-apps"], "home": tenant}
        api(node, "POST", "users", fields, _admin_of(tenant))
        redis_writes(node.redis, [_login(user), *(("SET", _key(subject), tenant) for subject in subjects)])
    hold = {"namespace": SHOP, "subject": _subject(batch), "reason": f"dispute of {batch}"}
    api(node, "POST", "privacy/holds", hold, _admin_of(SHOP))


def _erasures(node, tenant):
    return api(node, "POST", "privacy/erasures/query", {}, _admin_of(tenant))["erasures"]


def erase(system):
    """The shop's admin erases a subject, and waits for the certificate."""
    node = system.nodes[0]
    api(node, "POST", "privacy/erasures", {"namespace": SHOP, "subjects": [LEAVER]}, _admin_of(SHOP))
    wait_for("the certificate", lambda: columns(_erasures(node, SHOP), "stage") == [("certified",)], every=0.2)


def _read_tenant(node, tenant, batches):
    admin, (other,) = _admin_of(tenant), set(TENANTS) - {tenant}
    names = sorted(user["name"] for user in api(node, "GET", "users", headers=admin)["users"])
    yield "users", names, sorted(user for user in users(batches) if user.startswith(tenant))
    yield "the other tenant's user", fetch(node.http, f"/api/v1/users/{other}-admin", headers=admin)[0], 404
    policy = api(node, "GET", "privacy", headers=admin)
    yield "privacy rules", columns(policy["rules"], "namespace", "pattern"), [(tenant, PATTERN)]
    holds = [(SHOP, f"dispute of {batch}") for batch in batches if tenant == SHOP]
    yield "legal holds", columns(policy["holds"], "namespace", "reason"), holds
    subjects = [*map(_subject, batches), *([] if tenant == SHOP else [LEAVER])]
    for subject in subjects:
        status, text = fetch(node.http, "/api/v1/privacy/export", {"namespace": tenant, "subject": subject}, admin)
        yield f"export of {subject}", (status, json.dumps(_key(subject)) in text), (200, True)
    for user in (f"{tenant}-{batch}" for batch in batches):
        reads = [(("MGET", *map(_key, subjects)), [tenant] * len(subjects)), (("DBSIZE",), len(subjects))]
        yield from redis_reads(user, node.redis, [(_login(user), "OK"), *reads])


def read(system, batches):
    """Yields (what, got, wanted)."""
    for tenant in TENANTS:
        yield from ((f"{tenant}: {what}", *pair) for what, *pair in _read_tenant(system.nodes[0], tenant, batches))


def read_not_backed_up(system, _batches):
    """Only the shop's admin sees its erasure."""
    stages = [columns(_erasures(system.nodes[0], tenant), "stage") for tenant in TENANTS]
    yield "erasures of the tenants", stages, [[("certified",)], []]
