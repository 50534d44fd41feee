"""Master and data keys are rotated under load, with kill -9 in between: from a file to AWS KMS (moto), to Vault, and back."""

import contextlib
import itertools
import json
import random
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.request

import boto3

from .harness import conda, proc
from .harness.cluster import BINARY
from .harness.encrypted import SMALL_FILES, EncryptedNodes
from .harness.report import main
from .harness.versions import Model

KEYS = 400
VALUE_BYTES = 10_000
VAULT_TOKEN = "root-token-of-this-test"
# Longer than one request to a key service may take, and shorter than its retries.
OUTAGE_SECONDS = 6


@contextlib.contextmanager
def service(command, port, environment):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=environment)
    try:
        proc.wait_for(f"a listener on port {port}", lambda: proc.listening_inodes(port))
        yield process
    finally:
        process.kill()
        process.wait()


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


class Vault:
    """A development server with TLS and the transit engine."""

    def __init__(self, stack, system):
        port, folder = proc.free_base_port([0, 1]), system.data / "vault"
        folder.mkdir()
        flags = f"-dev-tls -dev-no-store-token -dev-root-token-id={VAULT_TOKEN} -dev-listen-address=127.0.0.1:{port}"
        command = [conda.program("vault-2.0", "vault"), "server", *flags.split(), f"-dev-tls-cert-dir={folder}"]
        stack.enter_context(service(command, port, {**system.environment, "HOME": str(folder)}))
        self.origin, self.ca, self.token = f"https://127.0.0.1:{port}", folder / "vault-ca.pem", folder / "token"
        self.token.write_text(VAULT_TOKEN + "\n")
        proc.wait_for("Vault's root token", self._is_ready)
        self.call("sys/mounts/transit", {"type": "transit"})

    def _is_ready(self):
        try:
            return self.call("sys/mounts/secret/tune")
        except OSError:
            return False

    def call(self, path, fields=None):
        data = None if fields is None else json.dumps(fields).encode()
        request = urllib.request.Request(f"{self.origin}/v1/{path}", data, {"X-Vault-Token": VAULT_TOKEN})
        secure = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        with urllib.request.build_opener(secure, urllib.request.ProxyHandler({})).open(request, timeout=30) as answer:
            return answer.status

    def new_key(self, name):
        """Its URL and its name."""
        self.call(f"transit/keys/{name}", {})
        return f"vault:{self.origin}/transit/{name}?ca={self.ca}&token_file={self.token}", f"vault:transit/{name}"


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
    with EncryptedNodes(SMALL_FILES) as system, contextlib.ExitStack() as stack:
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
