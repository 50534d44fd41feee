"""A real Vault on loopback."""

import contextlib
import json
import ssl
import subprocess
import urllib.request

from . import conda, proc

VAULT_TOKEN = "root-token-of-this-test"


@contextlib.contextmanager
def service(command, port, environment):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=environment)
    try:
        proc.wait_for(f"a listener on port {port}", lambda: proc.listening_inodes(port))
        yield process
    finally:
        process.kill()
        process.wait()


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
