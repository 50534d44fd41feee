"""Master and data keys are rotated under load, with kill -9 in between: from a file to AWS KMS (moto), to Vault, and back."""

import contextlib
import itertools
import random
import signal
import subprocess
import sys
import threading
import time

import boto3

from .harness import proc
from .harness.alerting import firing, polder
from .harness.cluster import BINARY
from .harness.encrypted import SMALL_FILES, EncryptedNodes
from .harness.report import main
from .harness.vault import VAULT_TOKEN, Vault, service
from .harness.versions import Model

KEYS = 400
VALUE_BYTES = 10_000
# Longer than one request to a key service may take, and shorter than its retries.
OUTAGE_SECONDS = 6


class Kms:
    """moto's KMS."""

    def __init__(self, stack, system):
        port = proc.free_base_port([0])
        command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
        self.process = stack.enter_context(service(command, port, system.environment))
        credentials, endpoint = system.data / "aws-credentials", f"http://127.0.0.1:{port}"
        credentials.write_text("[default]\naws_access_key_id = test\naws_secret_access_key = test\n")
        self.query = f"endpoint={endpoint}&credentials={credentials}"
        login = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        self.client = boto3.client("kms", region_name="eu-west-1", endpoint_url=endpoint, **login)

    def new_key(self):
        """Its URL and its name."""
        name = "awskms:" + self.client.create_key()["KeyMetadata"]["Arn"]
        return f"{name}?{self.query}", name


class Load(threading.Thread):
    """Overwrites half of the keys again and again. The other half can only be reached by rewriting."""

    def __init__(self, system):
        super().__init__(daemon=True)
        self.model = Model(system, sharded=False, size=VALUE_BYTES, prefix="rotated")
        self.acknowledged, self.done = 0, threading.Event()
        for number in range(KEYS):
            self.model.write_patiently(number)

    def run(self):
        for number in itertools.cycle(range(KEYS // 2)):
            if self.done.wait(0.002):
                return
            if self.model.write(number) is None:
                self.acknowledged += 1
            else:
                self.model.reconnect()


def restart(system, index):
    system.kill_node(index)
    system.start_node(index)
    system.wait_ready()


def rotate(report, system, load, old, new, dice):
    written, first, second = load.acknowledged, *dice.sample(range(3), 2)
    for index in range(3):
        system.configure(index, new[0], old[0])
    command = [BINARY, "encryption", "rotate", "--http", f"127.0.0.1:{system.nodes[second].http}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        time.sleep(dice.uniform(0, 0.1))
        restart(system, first)
    rotated = system.encryption("rotate")
    for index in range(3):
        system.configure(index, new[0])
    restart(system, second)
    wanted = [(new[1], [node["active_data_key"]], 0) for node in rotated]
    nodes = system.encryption("status", "--wait")
    got = [(node["master_key"], [key["id"] for key in node["data_keys"]], node["plaintext_bytes"]) for node in nodes]
    report.equal(f"to {new[1].split(':')[0]}: only the new keys are left", got, wanted)
    report.check("clients wrote meanwhile", load.acknowledged > written)


def refuses(report, system, name, url, message):
    keys = system.keys[0]
    system.kill_node(0)
    system.configure(0, url)
    code, said, changed = system.refusal(0)
    holds = (code, changed) == (1, []) and message in said and VAULT_TOKEN not in said
    report.check(f"{name} stops the start and changes nothing", holds, said)
    system.configure(0, *keys)
    system.start_node(0)
    system.wait_ready()


def kms_faults(report, system, kms, key):
    refuses(report, system, "another KMS key", kms.new_key()[0], f"wrong master key: the data needs {key[1]}")
    closed = key[0].replace(kms.client.meta.endpoint_url, f"http://127.0.0.1:{proc.free_base_port([0])}")
    refuses(report, system, "a KMS that stays away", closed, "cannot use the master key")
    kms.process.send_signal(signal.SIGSTOP)
    threading.Timer(OUTAGE_SECONDS, kms.process.send_signal, [signal.SIGCONT]).start()
    restart(system, 0)
    report.check("a KMS that is briefly away only delays the start", system.ready(0))
    polder(system, 0, "alerts", "set", "master-key-failing", "--for", "0s")
    is_named = lambda: key[1] in firing(system, 0).get("master-key-failing/n1", {}).get("summary", "")
    kms.process.send_signal(signal.SIGSTOP)
    report.becomes("a KMS that hangs raises an alert", is_named, True, 120)
    kms.process.send_signal(signal.SIGCONT)
    report.becomes("which ends when it answers", is_named, False, 120)


def vault_faults(report, system, vault, key):
    refuses(
        report, system, "another Vault key", vault.new_key("other")[0], f"wrong master key: the data needs {key[1]}"
    )
    expired = vault.token.with_name("expired")
    expired.write_text("expired")
    refuses(report, system, "a bad Vault token", key[0].replace(str(vault.token), str(expired)), "Vault answered 403")
    vault.call("transit/keys/polder/rotate", {})
    system.encryption("rotate", "--master")
    vault.call("transit/keys/polder/config", {"min_decryption_version": 2})
    system.environment["VAULT_TOKEN"] = VAULT_TOKEN
    system.configure(0, key[0].split("&token_file")[0])
    restart(system, 0)
    report.check("after a rewrap, the old version of a Vault key can be retired", system.ready(0))


def body(report):
    dice = random.Random(29)
    with EncryptedNodes(SMALL_FILES | {"encryption.check_interval": "5s"}) as system, contextlib.ExitStack() as stack:
        kms, vault = Kms(stack, system), Vault(stack, system)
        keys = [
            system.new_key("1.key"),
            system.new_key("2.key"),
            kms.new_key(),
            vault.new_key("polder"),
            system.new_key("3.key"),
        ]
        for index in range(3):
            system.configure(index, keys[0][0])
        system.start()
        load = Load(system)
        load.start()
        try:
            for old, new in itertools.pairwise(keys):
                rotate(report, system, load, old, new, dice)
                if new[1].startswith("awskms:"):
                    kms_faults(report, system, kms, new)
                elif new[1].startswith("vault:"):
                    vault_faults(report, system, vault, new)
        finally:
            load.done.set()
            load.join()
        stack.close()
        system.kill_everything()
        system.start()
        load.model.reconnect()
        report.equal(f"all of {load.acknowledged} writes are kept, without the key services", load.model.wrong(), [])
        logs = [line for index in range(3) for line in system.log(index).splitlines()]
        report.equal("nothing was taken for damage", [line for line in logs if "damaged" in line], [])


if __name__ == "__main__":
    main("key-rotation", body)
