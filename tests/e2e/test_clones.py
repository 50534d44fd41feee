"""`polder data clone` by the manual, on a copy of a secure and encrypted cluster that backs up and sends alerts."""

import json
import re

from .harness import contents, proc, upkeep
from .harness.alerting import Receiver
from .harness.encrypted import contents as files
from .harness.production import POLICIES, Operator, Production, commands
from .harness.upkeep import assert_fails

CLONES = "docs/operate/clones.md"
FAILED, USAGE = 1, 2


def test_a_clone_has_the_data_and_nothing_else_of_the_original() -> None:
    with Operator() as operator, Receiver() as hook:
        operator.environment["POLDER_ALERTS_INTERVAL"] = "300ms"
        original = Production(operator).init()
        upkeep.configure(original, f'[alerts.webhook]\nurl = "{hook.url}"\n')
        original.start().use()
        operator.run("\n".join(POLICIES))
        upkeep.schedule_backups(original)
        operator.run("polder cluster token; polder alerts set disk-filling --threshold 0.001% --for 0s")
        proc.wait_for("the original's alert", hook.bodies)
        with original.redis("shop") as client:
            contents.fill(client)
            expected = contents.dump(client)
        applied = lambda node: [shard["applied"] for shard in original.api("GET", "/status", node=node)["shards"]]
        written = applied(1)
        proc.wait_for("node 2 to catch up", lambda: all(map(int.__ge__, applied(2), written)))

        config, clone = f"{original.name}/n2/polder.toml", Production(operator, original.name, nodes=1)
        make, start = commands(CLONES, "Make a clone", {"/etc/polder/polder.toml": config, "/mnt/copy": "copy"})
        make += f" --base-port {clone.base}"
        assert_fails(operator, f"polder data clone --config {config}", FAILED, "is in use by a running node")
        assert_fails(operator, "polder data clone --data-dir bin", USAGE, "is not a data directory")
        operator.kill(*map(original.process, original.numbers))
        operator.run(f"cp -a {original.name}/n2/data copy")
        stores = lambda: [files(operator.home / name) for name in ("backups", "subject-keys")]
        archive, notified = stores(), hook.attempts
        assert_fails(operator, "polder data clone --data-dir copy", FAILED, "encryption.key is not set")
        assert_fails(operator, make.replace("staging", "polder"), USAGE, "another one than")
        identity = operator.run("cat copy/identity.json")
        assert re.search(r"It does not use \S+/backups\b", operator.run(f"{make} --dry-run"))
        assert operator.run("cat copy/identity.json") == identity

        assert operator.json(make)["start"] == start.replace("copy", str(operator.home / "copy"))
        wrong = f"polder start --config {config} --set data_dir=copy"
        for mistake in (wrong, f"{wrong} --set cluster=staging"):
            assert_fails(operator, mistake, FAILED, "starts only with its own configuration file")
        assert_fails(operator, f"POLDER_ALERTS_WEBHOOK_URL={hook.url} {start}", FAILED, "may be the original's")
        operator.start("clone", start)
        with clone.wait_ready().redis("shop") as client:
            assert contents.differing(expected, contents.dump(client)) == []
            client.set("only-in-the-clone", 1)
        cluster_map = clone.api("GET", "/cluster/map")
        assert (list(cluster_map["nodes"]), "admission" in cluster_map, "quotas" in cluster_map) == (["2"], False, True)
        assert clone.api("GET", "/backups")["jobs"] == []
        at_clone = f"--profile {original.name} --http https://127.0.0.1:{clone.port('http')}"
        operator.run(f"polder privacy erase ada {at_clone}")
        assert_fails(operator, f"polder backup schedule --to backups {at_clone}", USAGE, "another cluster")
        proc.wait_for("the clone's alert", lambda: upkeep.alert(clone, "disk-filling"))
        assert clone.api("GET", "/alerts")["receivers"] == []
        assert operator.stop("clone") == 0
        assert (stores() == archive, hook.attempts) == (True, notified)

        # At the addresses of the node that it was copied from, the original's nodes dial it.
        listeners = " ".join(f"--set listen.{kind}=127.0.0.1:{original.port(kind, 2)}" for kind in upkeep.LISTENERS)
        operator.start("clone", f"{start} {listeners}")
        original.start(1, 3)
        link = lambda: json.dumps(original.api("GET", "/status")["nodes"][1]["link_error"])
        proc.wait_for("the refusal", lambda: "belongs to cluster" in link() and "staging" in link(), every=0.2)
        with original.redis("shop") as client:
            assert contents.differing(expected, contents.dump(client)) == []
        with original.wait_ready(2).redis("shop", node=2) as client:
            assert client.get("only-in-the-clone") == b"1"
