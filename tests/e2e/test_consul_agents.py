"""Whose instance is whose, the PROXY protocol, recursors, what Consul's consumers rely on, and imports from Consul."""

import json
import socket
import struct
import subprocess
import threading
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from .consul_access import ask, manage, new_token
from .harness import dig, proc
from .harness.consul import LOOPBACK, Client, RealConsul
from .harness.nodes import Nodes
from .harness.resp import encode
from .harness.secure import SecureNodes

PROXY, FORWARDER, STRANGER = "127.0.0.50", "127.0.0.51", "127.0.0.52"
TTL = {"TTL": "1h", "Status": "passing"}
VALUE_BYTES_MAX = 900 << 10
V1 = b"PROXY TCP4 127.0.0.77 127.0.0.1 4711 8500\r\n"
V2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0f" + bytes([127, 0, 0, 77, 127, 0, 0, 1]) + b"\x12\x67\x21\x34\x04\0\0"


class Recursor:
    """A resolver that knows one address of every name, and records what it is asked."""

    def __init__(self):
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((LOOPBACK, 0))
        self.port, self.asked = self.socket.getsockname()[1], []
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            packet, client = self.socket.recvfrom(4096)
            question = packet[12 : packet.index(b"\0", 12) + 5]
            self.asked.append(question[:-4])
            is_ipv4 = question[-4:-2] == b"\0\1"
            record = b"\xc0\x0c" + struct.pack("!HHIH", 1, 1, 300, 4) + bytes([192, 0, 2, 80])
            head = packet[:2] + struct.pack("!5H", 0x8180, 1, is_ipv4, 0, 0)
            self.socket.sendto(head + question + record * is_ipv4, client)


@pytest.fixture(scope="module")
def recursor():
    return Recursor()


@pytest.fixture(scope="module")
def system(recursor):
    settings = {
        "trusted_proxies.proxy_protocol": PROXY,
        "trusted_proxies.forwarded_for": FORWARDER,
        # Nothing listens on the first.
        "registry.recursors": f"{LOOPBACK}:{proc.free_base_port([0])},{LOOPBACK}:{recursor.port}",
        "registry.kv.max_value_size": "900KiB",
        "registry.kv.max_txn_size": "1400KiB",
        "registry.namespaces": "registry,imported,files,moved",
    }
    with Nodes(settings, nodes=1, discovery=True).start() as nodes:
        yield nodes


def host(system, last):
    return Client(system.nodes[0].consul, source=f"127.0.0.{last}")


def placed(client, name, **query):
    return [(e["Node"]["Node"], e["Service"]["Address"]) for e in client.get(f"health/service/{name}", **query)]


def test_an_id_that_comes_again_with_another_address_is_one_instance(system):
    a = host(system, 11)
    for address in ("192.0.2.1", "192.0.2.2"):
        a.register("moving", Address=address, Check={"TTL": "1h"})
    a.put("agent/check/pass/service:moving")
    assert placed(a, "moving", passing="") == [("ip-127-0-0-11", "192.0.2.2")]
    a.deregister("moving")
    assert placed(a, "moving") == []


def test_an_instance_on_the_node_of_its_address_moves_to_its_owner_with_its_status(system):
    a = host(system, 12)
    a.put("agent/service/register", {"Name": "old", "Address": "192.0.2.3", "Check": TTL}, node="ip-192-0-2-3")
    a.put("agent/check/pass/service:old")
    a.register("old", Address="192.0.2.3", Check={"TTL": "1h"})
    assert placed(a, "old", passing="") == placed(a, "old") == [("ip-127-0-0-12", "192.0.2.3")]
    assert a.get("catalog/node/ip-192-0-2-3") is None


def test_another_host_neither_revives_nor_removes_an_instance(system):
    a, b = host(system, 13), host(system, 14)
    a.register("app", ID="app-8080", Address="a.example", Check={"TTL": "1h"})
    for path in ("check/pass/service:app-8080", "service/deregister/app-8080"):
        answer = b.request("PUT", f"agent/{path}")
        assert (answer.status, "ID is passed, not the" in answer.text) == (404, True)
    assert (b.get("agent/services"), b.get("agent/checks"), b.passing("app")) == ({}, {}, [])
    assert list(a.get("agent/services")) == ["app-8080"]


def test_maintenance_and_sessions_apply_to_the_callers_instances_at_any_address(system):
    a = host(system, 15)
    a.register("bound", Address="192.0.2.4", Check=TTL)
    session = a.put("session/create", {"Checks": ["serfHealth", "service:bound"]})["ID"]
    a.put("agent/maintenance", enable="true")
    assert a.passing("bound") == []
    a.put("agent/maintenance", enable="false")
    assert a.passing("bound") == ["bound"]
    a.put("agent/check/fail/service:bound")
    proc.wait_for("the session's end", lambda: a.get(f"session/info/{session}") == [])


def test_an_agent_has_its_own_node_before_it_registers(system):
    a = host(system, 16)
    own = a.get("agent/self")
    name = own["Config"]["NodeName"]
    assert (name, own["Member"]["Name"], own["Member"]["Addr"]) == ("ip-127-0-0-16", name, a.source)
    assert tuple(map(int, own["Config"]["Version"].split("."))) >= (1, 8, 0)
    assert a.get(f"catalog/node/{name}")["Node"]["Address"] == a.source
    assert [check["CheckID"] for check in a.get(f"health/node/{name}")] == ["serfHealth"]
    assert host(system, 17).get(f"catalog/node/{name}") is None
    a.put("agent/maintenance", enable="true")
    a.register("late")
    checks = a.get("health/service/late")[0]["Checks"]
    assert [(c["CheckID"], c["Status"]) for c in checks] == [
        ("serfHealth", "passing"),
        ("_node_maintenance", "critical"),
    ]


def test_the_list_of_services_wakes_for_every_instance(system):
    a = host(system, 18)
    a.register("fleet", ID="one")
    blocked = b'polder_registry_blocked_queries{namespace="registry"} 1'
    for change in (lambda: a.register("fleet", ID="two"), lambda: a.deregister("two")):
        before = a.request("GET", "catalog/services")
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(a.request, "GET", "catalog/services", index=before.index)
            proc.wait_for("the query to wait", lambda: blocked in system.get(0, "/metrics")[1])
            change()
            after = waiting.result()
        assert (after.body, after.index > before.index) == (before.body, True)


def test_what_later_and_other_clients_send(system):
    a = host(system, 19)
    later = {"Partition": "default", "Locality": {"Region": "r", "Zone": "z"}, "Meta": {"k": None}, "Tags": ["t", None]}
    a.register("later", Check={**TTL, "Partition": "default"}, **later)
    found = a.get("agent/service/later", partition="default")
    assert (found["Meta"], found["Tags"]) == ({"k": ""}, ["t", ""])
    assert a.request("PUT", "agent/service/register", {"Name": "x", "Partition": "other"}).status == 400
    assert a.request("GET", "health/service/later", peer="other").status == 501
    operations = [
        {"KV": {"Verb": "set", "Key": "wrapped", "Value": "YWJj\r\nZGVm\n"}},
        {"KV": {"Verb": "get-or-empty", "Key": "wrapped"}},
        {"KV": {"Verb": "get-or-empty", "Key": "absent"}},
    ]
    results = [(r["KV"]["Key"], r["KV"]["Value"]) for r in a.put("txn", operations)["Results"]]
    assert results[1:] == [("wrapped", "YWJjZGVm"), ("absent", None)]


def test_paths_are_redirected_as_by_consul_unless_they_name_a_stored_key(system):
    a = host(system, 20)
    for method, path, location in [
        ("GET", "kv//a?raw", "/v1/kv/a?raw"),
        ("PUT", "kv/a//b/", "/v1/kv/a/b/"),
        ("DELETE", "kv//?recurse", "/v1/kv/?recurse"),
        ("GET", "kv?keys", "/v1/kv/?keys"),
        ("GET", "/agent/self", "/v1/agent/self"),
    ]:
        answer = a.request(method, path)
        assert (answer.status, answer.headers["Location"]) == (301, location)
    a.put("txn", [{"KV": {"Verb": "set", "Key": "odd//key"}}])
    a.put("kv/odd//key", b"value")
    assert (a.request("GET", "kv/odd//key?raw").body, a.get("kv/odd//?keys")) == (b"value", ["odd//key"])
    a.call("DELETE", "kv/odd//key")
    assert a.request("GET", "kv/odd//key").status == 301


def test_a_redirection_repeats_a_path_that_is_not_ascii(system):
    a = host(system, 20)
    with socket.create_connection((a.host, a.port)) as connection:
        connection.sendall("GET /v1/kv//größe HTTP/1.0\r\n\r\n".encode())
        head = connection.makefile("rb").read().decode()
    assert " 301 " in head
    assert "/v1/kv/größe\r\n" in head


def test_every_refusal_for_size_says_too_large(system):
    a = host(system, 21)

    def txn(size):
        return a.request(
            "PUT", "txn", [{"KV": {"Verb": "set", "Key": "big", "Value": b64encode(b"x" * size).decode()}}]
        )

    assert (a.put("kv/big", b"y" * VALUE_BYTES_MAX), txn(VALUE_BYTES_MAX).status) == (True, 200)
    for answer in (a.request("PUT", "kv/big", b"x" * (VALUE_BYTES_MAX + 1)), txn(VALUE_BYTES_MAX + 1), txn(12 << 20)):
        assert (answer.status, "too large" in answer.text) == (413, True)


def exchange(port, source, *parts, context=None):
    """The first bytes of the reply; none if the connection ends. The first part is sent before any TLS handshake."""
    with socket.create_connection((LOOPBACK, port), proc.DEADLINE_SECONDS, (source, 0)) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.sendall(parts[0])
        with context.wrap_socket(plain, server_hostname=LOOPBACK) if context else plain as connection:
            with suppress(ConnectionError):
                for part in parts[1:]:
                    connection.sendall(part)
                return connection.recv(65536)
            return b""


def get(path):
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


@pytest.mark.parametrize("header", [V1, V2], ids=["v1", "v2"])
def test_every_client_port_takes_the_proxy_protocol_from_trusted_sources_only(system, header):
    node = system.nodes[0]
    for port, request, expected in [
        (node.redis, encode("CLIENT", "INFO"), b" addr=127.0.0.77:4711 "),
        (node.cluster, encode("CLIENT", "INFO"), b" addr=127.0.0.77:4711 "),
        (node.consul, get("/v1/agent/self"), b'"NodeName":"ip-127-0-0-77"'),
        (node.http, get("/livez"), b" 200 "),
        (node.etcd, get("/version"), b" 200 "),
        (node.dns, dig.framed(dig.query(7, "c0000201.addr.consul")), bytes([192, 0, 2, 1])),
    ]:
        assert expected in exchange(port, PROXY, header + request)
        assert expected in exchange(port, PROXY, *(bytes([byte]) for byte in header), request)
        assert exchange(port, PROXY, request) != b""
        assert exchange(port, STRANGER, header + request) == b""
        assert exchange(port, PROXY, b"PROXY TCP4 nonsense\r\n" + request) == b""


def test_a_datagram_has_a_proxy_header_from_trusted_sources_only(system):
    for source, answered in ((PROXY, 1), (STRANGER, 2)):
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.bind((source, 0))
            client.settimeout(proc.DEADLINE_SECONDS)
            for packet in (V2 + dig.query(1, "c0000201.addr.consul"), dig.query(2, "c0000201.addr.consul")):
                client.sendto(packet, (LOOPBACK, system.nodes[0].dns))
            assert client.recv(4096)[:2] == bytes([0, answered])


def test_protected_mode_refuses_a_remote_client_of_a_local_proxy(system):
    remote = b"PROXY TCP4 192.0.2.9 127.0.0.1 4711 6379\r\n"
    assert exchange(system.nodes[0].redis, PROXY, remote + encode("PING")).startswith(b"-DENIED")


def test_a_forwarded_address_counts_from_trusted_proxies_only(system):
    def name(source):
        client = Client(system.nodes[0].consul, source=source)
        answer = client.request("GET", "agent/self", headers={"X-Forwarded-For": "203.0.113.1, 192.0.2.7"})
        return answer.json()["Config"]["NodeName"]

    assert [name(FORWARDER), name(STRANGER), name(PROXY)] == ["ip-192-0-2-7", "ip-127-0-0-52", "ip-127-0-0-50"]


def test_recursors_resolve_registered_names_and_no_others(system, recursor):
    port = system.nodes[0].dns
    host(system, 22).register("named", Address="db.example", Port=5432)
    for transport in ("+notcp", "+tcp"):
        assert dig.dig(port, "named.service.consul", transport).data() == ["192.0.2.80", "db.example."]
    assert dig.dig(port, "named.service.consul", "AAAA").data() == ["db.example."]
    assert dig.dig(port, "named.service.consul", "SRV").additional == ["db.example. 0 A 192.0.2.80"]
    for name, status in (("www.example", "REFUSED"), ("db.example", "REFUSED"), ("www.example.consul", "NXDOMAIN")):
        reply = dig.dig(port, name, "+recurse")
        assert (reply.status, "ra" in reply.flags) == (status, False)
    assert set(recursor.asked) == {b"\2db\7example\0"}


@pytest.fixture(scope="module")
def secure():
    settings = {"auth.required": "true", "registry.anonymous_role": "guest", "trusted_proxies.proxy_protocol": PROXY}
    with SecureNodes(settings, nodes=1, discovery=True).start() as nodes:
        yield nodes


def test_the_anonymous_role_gets_filtered_lists(secure):
    for name in ("public", "private"):
        assert ask(secure, "root", "PUT agent/service/register", {"Name": name})[0] == 200
    assert ask(secure, None, "GET catalog/services")[0] == 403
    assert "anonymous-role-unknown" in secure.admin(0, "doctor", "--json")[1]
    manage(secure, "role create guest --namespace registry --access read --keys services/public")
    assert "anonymous-role-unknown" not in secure.admin(0, "doctor", "--json")[1]
    assert ask(secure, None, "GET catalog/services") == (200, b'{"public":[]}')
    assert ask(secure, None, "GET health/service/private") == (200, b"[]")
    for line in ("GET kv/a", "PUT kv/a", "PUT agent/service/deregister/public"):
        assert ask(secure, None, line)[0] == 403
    assert ask(secure, None, "GET catalog/services", X_Consul_Token="wrong") == (403, b"ACL not found")


def test_a_token_or_a_certificate_names_the_node(secure):
    manage(secure, "role create agents --namespace registry --access write")
    for user in ("consul-agent@one", "consul-agent@two", "shared"):
        manage(secure, f"user create {user} --role agents --no-password")
    one, shared = ({"X_Consul_Token": new_token(secure, user)} for user in ("consul-agent@one", "shared"))
    for user, token, node in (
        (None, one, "one"),
        ("consul-agent@two", {}, "two"),
        ("consul-agent@three", shared, "three"),
    ):
        assert ask(secure, user, "PUT agent/service/register", {"Name": "own", "ID": node}, **token)[0] == 200
        assert list(json.loads(ask(secure, user, "GET agent/services", **token)[1])) == [node]
    assert ask(secure, None, "PUT agent/service/deregister/one", **shared)[0] == 404
    nodes = [entry["Node"] for entry in json.loads(ask(secure, "root", "GET catalog/service/own")[1])]
    assert nodes == ["one", "three", "two"]


def test_the_proxy_header_precedes_tls(secure):
    reply = exchange(secure.nodes[0].redis, PROXY, V2, encode("CLIENT", "INFO"), context=secure.context())
    assert b" addr=127.0.0.77:4711 " in reply
    with pytest.raises(OSError):
        exchange(secure.nodes[0].redis, STRANGER, V2, encode("PING"), context=secure.context())


def run_import(system, source, namespace, *words):
    to = ["--to", f"{LOOPBACK}:{system.nodes[0].consul}", "--namespace", namespace]
    done = subprocess.run([*system.command, "import", source, *to, *words], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@contextmanager
def filled_consul():
    with RealConsul() as real:
        source = real.client()
        for number in range(40):
            source.put(f"kv/app/{number}", bytes([number, 255]), flags=2**64 - 1 - number)
        source.put("txn", [{"KV": {"Verb": "set", "Key": key}} for key in ("a//b", "folder/", "..", "sp ace?#%é")])
        source.put("kv/locked", b"x", acquire=source.put("session/create")["ID"])
        source.register("web", ID="web-1", Port=80, Tags=["v1"], Meta={"k": "v"}, Check=TTL)
        source.register("web", ID="web-2", Check={"TTL": "1h"})
        source.put("catalog/register", {"Node": "ext", "Address": "192.0.2.5", "Service": {"Service": "db"}})
        proc.wait_for("Consul's catalog", lambda: len(source.get("health/checks/web")) == 2)
        yield source


def test_an_import_from_consul_copies_keys_and_services(system):
    target = host(system, 1)

    def keys(client, **query):
        return [(entry["Key"], entry["Flags"], entry["Value"]) for entry in client.get("kv/?recurse", **query)]

    with filled_consul() as source:
        url = f"consul://{LOOPBACK}:{source.port}"
        assert run_import(system, url, "imported", "--dry-run")[0] == 0
        assert target.get("kv/?keys", ns="imported") == []
        for _ in range(2):
            code, said = run_import(system, url, "imported")
            assert (code, "Imported 45 keys, 3 instances" in said, "their locks" in said) == (0, True, False), said
            assert keys(target, ns="imported") == keys(source)
        source.put("kv/app/0", b"changed")
        code, said = run_import(system, url, "imported")
        assert (code != 0, "key app/0: the target has another value" in said) == (True, True), said
        assert run_import(system, url, "imported", "--replace")[0] == 0
        assert keys(target, ns="imported") == keys(source)
    assert target.passing("web", ns="imported") == ["web-1"]
    first = target.get("catalog/service/web", ns="imported")[0]
    assert (first["Node"], first["ServiceTags"], first["ServiceMeta"]) == ("consul1", ["v1"], {"k": "v"})
    assert placed(target, "db", ns="imported") == [("ext", "")]
    target.put("agent/service/register", {"Name": "web", "ID": "web-1", "Check": TTL}, ns="imported")
    assert placed(target, "web", ns="imported") == [("consul1", ""), ("ip-127-0-0-1", "")]


def test_hosts_take_over_their_imported_instances(system):
    ns, critical = {"ns": "moved"}, {"TTL": "1h"}

    def register(last, number, query=ns, **fields):
        host(system, last).put("agent/service/register", {"Name": "web", "ID": f"w{number}", **fields}, **query)

    def passing():
        return host(system, 1).passing("web", **ns)

    with RealConsul() as real:
        source = real.client()
        for number in (21, 22, 23, 24):
            entry = {"Node": f"h{number}", "Address": f"127.0.0.{number}"}
            checks = [{"CheckID": "serfHealth", "Name": "serf", "Status": "critical"}] * (number == 24)
            source.put(
                "catalog/register", entry | {"Service": {"Service": "web", "ID": f"w{number}"}, "Checks": checks}
            )
        url = f"consul://{LOOPBACK}:{source.port}"
        assert (run_import(system, url, "moved")[0], passing()) == (0, ["w21", "w22", "w23"])
        register(21, 21, Check=critical)
        register(32, 22, Check=critical, Address="127.0.0.22")
        assert passing() == ["w23"]
        for flags in ([], ["--replace"]):
            assert (run_import(system, url, "moved", *flags)[0], passing()) == (0, ["w23"])
    for enable, expected in (("true", []), ("false", ["w23"])):
        host(system, 23).put("agent/maintenance", enable=enable, **ns)
        assert passing() == expected
    register(24, 24, ns | {"node": "h24"})
    assert passing() == ["w23", "w24"]


def test_an_import_loads_a_folder_of_service_files(system, tmp_path):
    (tmp_path / "agent.json").write_text('{"datacenter": "dc1", "check": {"name": "disk", "ttl": "1h"}}')
    (tmp_path / "db.json").write_text('{"services": [{"name": "db", "port": 5432}, {"name": "cache"}]}')
    (tmp_path / "notes.txt").write_text("not read")
    web = 'service {\n name = "web"\n meta { a_b = "c" }\n check { ttl = "1h" }\n check { ttl = "2h" }\n'
    (tmp_path / "web.hcl").write_text(web)
    client = host(system, 1)
    code, said = run_import(system, tmp_path, "files")
    assert (code, "web.hcl: line 6: expected `}`" in said, client.get("agent/services", ns="files")) == (2, True, {})
    (tmp_path / "web.hcl").write_text(web + "}")
    code, said = run_import(system, tmp_path, "files")
    assert (code, said.splitlines()[0]) == (0, "Imported 0 keys, 3 instances and 3 checks.")
    assert client.get("agent/services", ns="files")["web"]["Meta"] == {"a_b": "c"}
    assert list(client.get("agent/checks", ns="files")) == ["disk", "service:web:1", "service:web:2"]
    (tmp_path / "script.hcl").write_text('service { name = "job" check { args = ["true"] interval = "1s" } }')
    (tmp_path / "typo.hcl").write_text('sevice { name = "lost" }')
    for flags in (["--dry-run"], []):
        code, said = run_import(system, tmp_path, "files", *flags)
        assert (code != 0, "job in" in said and "script or Docker checks" in said) == (True, True), said
        assert "3 instances" in said and f"or `check` in {tmp_path}/typo.hcl" in said


def test_the_data_api_takes_numbers(system):
    def send(commands):
        body = f'{{"commands": {commands}}}'.encode()
        head = f"POST /api/v1/data/redis HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        return json.loads(exchange(system.nodes[0].http, LOOPBACK, head.encode() + body).split(b"\r\n\r\n")[1])

    replies = send('[["SET","k","v","EX",60], ["TTL","k"], ["ECHO",-0.25], ["ECHO",6e1], ["ECHO",9007199254740993]]')
    assert 0 < replies["replies"][1] <= 60
    assert replies["replies"][2:] == ["-0.25", "60", "9007199254740993"]
    for inexact in ("123456789012345678901234567890", "0.12345678901234567", "1e300"):
        assert "send it as a string" in json.dumps(send(f'[["ECHO",{inexact}]]'))
