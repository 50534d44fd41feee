"""Built-in alerts: rules, silences, receivers and the hand-over. With the argument `faults`: real faults, and a real Alertmanager."""

import json
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from contextlib import contextmanager
from pathlib import Path

from .harness import proc
from .harness.alerting import Receiver, alerts, evaluator, firing, polder, wait_delivered
from .harness.cluster import BINARY, ROOT
from .harness.nodes import Nodes
from .harness.report import main
from .harness.secure import Authority, SecureNodes
from .harness.small_disks import SmallDisks, free_bytes, occupy

SETTINGS = {"namespaces.cluster.shards": 2, "alerts.interval": "200ms"}
ONCE = ["firing", "resolved"]
MIB = 1 << 20


def metric(system, index, series):
    """The value of one series."""
    found = re.search(rf"^{re.escape(series)} (\S+)$", system.get(index, "/metrics")[1].decode(), re.MULTILINE)
    return float(found[1])


def rules(report, system):
    listed = polder(system, 1, "alerts", "rules")["rules"]
    runbooks = (ROOT / "docs/runbooks.md").read_text()
    report.equal(
        "every rule has a runbook", [rule["name"] for rule in listed if f"\n## {rule['name']}\n" not in runbooks], []
    )
    for rule, written, value in [
        ("slow-disk", "250ms", 0.25),
        ("PolderErrorRate", "2.5%", 2.5),
        ("backup_late", "1h", 3600),
    ]:
        report.equal(
            f"the threshold {written}",
            polder(system, 1, "alerts", "set", rule, "--threshold", written)["threshold"],
            value,
        )
        polder(system, 2, "alerts", "set", rule, "--reset")
    report.equal("--reset restores the defaults on every node", alerts(system, 0)["rules"], listed)
    for line, cause in [
        ("set disk-full --disable", "the rules are node-down,"),
        ("set disk-filling --threshold 101", "from 0 to 100 percent"),
        ("set disk-filling --threshold 5s", "a number of percent"),
        ("set node-down --threshold 1", "has no threshold"),
        ("silence error-rate --node 1", "about the whole cluster"),
        ("silence node-down --node 9", "no node 9"),
        ("silence node-down --for 0s", "from a second to a year"),
        ("unsilence 7", "no silence 7"),
    ]:
        code, said = system.admin(0, "alerts", *line.split())
        report.check(f"`{line}` is refused", code == 2 and cause in said, said)


def receivers(report, system, hook, slack):
    polder(system, 1, "alerts", "test")
    path, headers, body = hook.accepted[0]
    report.equal(
        "the webhook gets the test over TLS, with the token",
        (path, body["rule"], headers["Authorization"]),
        ("/hook", "test", "Bearer s3cret"),
    )
    report.equal("the ID is also a header", headers["Idempotency-Key"], body["id"])
    report.equal("so does Slack", slack.bodies()[0]["text"], "[FIRING] test in cluster disks")
    slack.status = 404
    code, said = system.admin(1, "alerts", "test")
    report.check(
        "a failed test names the receiver and the cause",
        code == 1 and "slack: FAILED from node 2: it answers 404" in said,
        said,
    )


def silences_and_queues(report, system, hook, slack):
    """With a threshold of 0 every disk is filling. Slack fails, and then hangs."""
    slack.status = 503
    silence = polder(system, 1, "alerts", "silence", "disk-filling", "--node", "n3", "--comment", "new \x1b[2J disk")
    polder(system, 1, "alerts", "set", "disk-filling", "--threshold", "0", "--for", "1h")
    states = lambda: [alert["state"] for alert in alerts(system, 2)["alerts"] if alert["rule"] == "disk-filling"]
    report.becomes("alerts are pending at first", states, ["pending"] * 3)
    polder(system, 1, "alerts", "set", "disk-filling", "--for", "0s")
    notified = lambda: [firing(system, 2).get(f"disk-filling/n{node}", {}).get("notified") for node in (1, 2, 3)]
    report.becomes("all fire, and the silenced one is not notified", notified, [["webhook"], ["webhook"], []])
    failing = lambda: [(r["queued"], r["error"]) for r in alerts(system, 2)["receivers"] if r["name"] == "slack"]
    report.becomes(
        "a failing receiver shows its queue and its error", failing, [(2, "it answers 503 Service Unavailable")]
    )
    failures = metric(system, evaluator(system), 'polder_alert_notifications_total{receiver="slack",outcome="failed"}')
    report.check("and a counter", failures >= 1, failures)
    said = system.admin(0, "alerts")[1]
    report.check(
        "the list shows all that, escaped",
        all(part in said for part in ("FIRING disk-filling on n3", "silenced", "FAILING", r"\x1b[2J")),
        said,
    )
    slack.answering.clear()
    attempts = slack.attempts
    proc.wait_for("a request to hang", lambda: slack.attempts > attempts)
    polder(system, 1, "alerts", "unsilence", str(silence["id"]))
    report.becomes(
        "the end of a silence notifies, while another receiver hangs",
        lambda: hook.statuses("disk-filling/n3"),
        ["firing"],
    )
    slack.status = 200
    slack.answering.set()
    report.becomes("a receiver that is back gets its queue", notified, [["webhook", "slack"]] * 3)


def hand_over(report, system, hook):
    polder(system, 1, "alerts", "set", "node-down", "--for", "1s")
    wait_delivered(system)
    victim = evaluator(system)
    other, down = (victim + 1) % 3, f"node-down/n{victim + 1}"
    system.kill_node(victim)
    report.becomes("another node reports the dead evaluator", lambda: hook.statuses(down), ["firing"])
    report.check("the alert about the dead node's disk stays", f"disk-filling/n{victim + 1}" in firing(system, other))
    system.start_node(victim)
    system.wait_ready()
    polder(system, other, "alerts", "set", "disk-filling", "--disable")
    for name in (down, "disk-filling/n1", "disk-filling/n2", "disk-filling/n3"):
        report.becomes(f"{name} fires and resolves once", lambda name=name: hook.statuses(name), ONCE)
    episodes = {body["episode"] for body in hook.bodies() if body["fingerprint"] == "disk-filling/n1"}
    report.equal("two senders name the same episode", len(episodes), 1)


def restart(report):
    with Receiver() as hook, Nodes({**SETTINGS, "alerts.webhook.url": hook.url}, nodes=1).start() as system:
        polder(system, 0, "alerts", "set", "disk-filling", "--threshold", "0", "--for", "0s")
        proc.wait_for("the notification", lambda: hook.statuses("disk-filling/n1"))
        wait_delivered(system)
        system.stop_node(0)
        system.start()
        evaluator(system)
        polder(system, 0, "alerts", "set", "disk-filling", "--disable")
        report.becomes("a restart of the only node repeats nothing", lambda: hook.statuses("disk-filling/n1"), ONCE)


def certificates_and_backups(report):
    with SecureNodes(SETTINGS, nodes=1).start() as system:
        summary = lambda name: firing(system, 0).get(name, {}).get("summary", "")
        system.install_pair(0, system.authority.node(lifetime="3d"))
        report.becomes(
            "a short-lived certificate fires",
            lambda: "certificate of node 1 expires in" in summary("certificate-expiring/n1"),
            True,
        )
        system.install_pair(0, system.authority.node())
        report.becomes("a new one resolves that", lambda: summary("certificate-expiring/n1"), "")
        system.admin(0, "alerts", "set", "backup-late", "--threshold", "0", "--for", "0s")
        system.admin(0, "backup", "schedule", "--to", str(system.data / "backups"), "--detach")
        report.becomes("a schedule is late by its threshold", lambda: "not backed up" in summary("backup-late"), True)
        system.admin(0, "alerts", "set", "backup-late", "--reset")
        report.becomes("and on time by the default", lambda: summary("backup-late"), "")


def settings(report, folder):
    (folder / "two-lines").write_text("https://example.invalid/MARKER\nhttps://example.invalid/MARKER\n")
    (folder / "unquoted.toml").write_text("[alerts.slack]\nurl = https://example.invalid/MARKER\n")
    done = subprocess.run(
        [BINARY, "config", "check", "--config", folder / "unquoted.toml"], capture_output=True, check=False
    )
    report.check(
        "a syntax error does not quote a URL", done.returncode == 2 and b"MARKER" not in done.stderr, done.stderr
    )
    for setting, wanted, cause in [
        ("alerts.slack.url=https://example.invalid/MARKER", 0, "alerts.slack.url is set and not shown"),
        ("alerts.slack.url=example.invalid/MARKER", 2, "alerts.slack.url"),
        ("alerts.slack.url=ftp://example.invalid/MARKER", 2, "http:// or https://"),
        ("alerts.slack.url_file=https://example.invalid/MARKER", 2, "is a URL"),
        (f"alerts.webhook.url_file={folder}/two-lines", 2, "more than one line"),
        (f"alerts.webhook.token_file={folder}/token", 2, "has no URL"),
    ]:
        done = subprocess.run(
            [BINARY, "config", "check", "--set", setting], capture_output=True, text=True, check=False, cwd=folder
        )
        said = done.stdout + done.stderr
        report.check(
            f"config check: {cause}", done.returncode == wanted and cause in said and "MARKER" not in said, said[-400:]
        )


def body(report):
    """The part `alerts`."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        authority = Authority(folder / "ca")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*authority.node())
        with Receiver(tls) as hook, Receiver() as slack:
            (folder / "url").write_bytes(f"\ufeff{hook.url}/hook \r\n".encode())
            (folder / "token").write_text("s3cret\n")
            files = {"alerts.webhook.url_file": folder / "url", "alerts.webhook.token_file": folder / "token"}
            with Nodes(
                {**SETTINGS, **files, "alerts.ca": authority.ca, "alerts.slack.url": slack.url}
            ).start() as system:
                report.run("rules", rules, report, system)
                report.run("receivers", receivers, report, system, hook, slack)
                report.run("silences and queues", silences_and_queues, report, system, hook, slack)
                report.run("a hand-over", hand_over, report, system, hook)
        report.run("a restart", restart, report)
        report.run("certificates and backups", certificates_and_backups, report)
        report.run("settings", settings, report, folder)


class Alertmanager:
    """A real Alertmanager that forwards each alert, ungrouped, to a receiver."""

    def __init__(self, folder, receiver):
        self.folder, self.receiver = folder, receiver
        self.address = f"127.0.0.1:{proc.free_base_port([0])}"
        route = {"receiver": "test", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
        receivers = [{"name": "test", "webhook_configs": [{"url": receiver.url, "send_resolved": True}]}]
        (folder / "alertmanager.yml").write_text(json.dumps({"route": route, "receivers": receivers}))

    def __enter__(self):
        program = shutil.which("prometheus-alertmanager") or "alertmanager"
        flags = [f"--config.file={self.folder}/alertmanager.yml", f"--storage.path={self.folder}/alertmanager"]
        flags += [f"--web.listen-address={self.address}", "--cluster.listen-address=", "--log.level=warn"]
        self.process = subprocess.Popen([program, *flags])
        try:
            proc.wait_for("Alertmanager", lambda: self.active() is not None)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()

    def active(self):
        """The names of its active alerts; `None` while it does not answer."""
        try:
            with urllib.request.urlopen(f"http://{self.address}/api/v2/alerts", timeout=10) as answer:
                return sorted(self._name(alert) for alert in json.load(answer))
        except OSError:
            return None

    def statuses(self, fingerprint):
        """What it has forwarded about one alert, in order."""
        forwarded = [alert for body in self.receiver.bodies() for alert in body["alerts"]]
        return [alert["status"] for alert in forwarded if self._name(alert) == fingerprint]

    @staticmethod
    def _name(alert):
        labels = alert["labels"]
        rule = re.sub(r"(?<!^)([A-Z])", r"-\1", labels["alertname"].removeprefix("Polder")).lower()
        return f"{rule}/n{labels['node']}" if "node" in labels else rule


@contextmanager
def episode(report, system, receivers, what, names):
    """The body causes a fault, calls what it is given, and repairs the fault. Exactly the alerts `names` fire and resolve, once each."""
    before = [{name: len(receiver.statuses(name)) for name in names} for receiver in receivers]
    start = len(receivers[0].accepted)

    def all_become(wanted):
        for receiver, skipped in zip(receivers, before):
            told = lambda receiver=receiver, skipped=skipped: {n: receiver.statuses(n)[skipped[n] :] for n in names}
            report.becomes(f"{what}: {type(receiver).__name__} has {wanted}", told, dict.fromkeys(names, wanted))
        wait_delivered(system)

    yield lambda: all_become(["firing"])
    all_become(ONCE)
    report.equal(f"{what}: no other alert", {body["fingerprint"] for body in receivers[0].bodies()[start:]}, set(names))


def _faults(report, system, mounts, hook, manager):
    for rule in ("node-down", "shard-unavailable", "shard-under-replicated", "disk-filling"):
        polder(system, 0, "alerts", "set", rule, "--for", "5s")
    receivers = [hook, manager]

    victim = evaluator(system)
    with episode(
        report, system, receivers, "the evaluator is killed", [f"node-down/n{victim + 1}", "shard-under-replicated"]
    ) as fired:
        system.kill_node(victim)
        fired()
        system.start_node(victim)
        system.wait_ready()

    victim = evaluator(system)
    with episode(report, system, receivers, "the evaluator's disk fills", [f"disk-filling/n{victim + 1}"]) as fired:
        occupy(mounts[victim] / "ballast", free_bytes(mounts[victim]) - 12 * MIB)
        fired()
        manager.__exit__()
        manager.__enter__()
        report.becomes("a restarted Alertmanager is told again", manager.active, [f"disk-filling/n{victim + 1}"])
        (mounts[victim] / "ballast").unlink()

    first = evaluator(system)
    victims = [first, (first + 1) % 3]
    names = ["shard-unavailable", "shard-under-replicated", *(f"node-down/n{victim + 1}" for victim in victims)]
    names.append(f"node-degraded/n{(first + 2) % 3 + 1}")
    with episode(report, system, receivers, "the majority is lost", names) as fired:
        system.kill_nodes(victims)
        fired()
        report.equal("the survivor lists the alerts", sorted(firing(system, (first + 2) % 3)), sorted(names))
        for victim in victims:
            system.start_node(victim)
        system.wait_ready()

    ids = [body["id"] for body in hook.bodies()]
    report.equal("no notification is repeated", (len(ids), len(set(ids))), (16, 16))
    report.equal("nothing stays active in Alertmanager", manager.active(), [])


def faults(report):
    """The part `alerts-faults`."""
    with (
        SmallDisks(3) as mounts,
        Receiver() as hook,
        Receiver() as forwarded,
        Alertmanager(mounts[0].parent, forwarded) as manager,
    ):
        urls = {"alerts.webhook.url": hook.url, "alerts.alertmanager.url": f"http://{manager.address}"}
        small = {"limits.log.segment": "1MiB", "limits.log.reserve": "8MiB", "alerts.interval": "500ms"}
        with Nodes({**SETTINGS, **urls, **small}, disks=mounts).start() as system:
            _faults(report, system, mounts, hook, manager)


if __name__ == "__main__":
    main("alerts-faults", faults) if sys.argv[1:] == ["faults"] else main("alerts", body)
