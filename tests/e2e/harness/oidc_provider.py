"""A real OpenID Connect provider, node's oidc-provider, on loopback."""

import base64
import json
import os
import shutil
import socket
import subprocess
import time
import urllib.request
from contextlib import contextmanager
from pathlib import Path

from . import proc
from .cluster import ROOT
from .secure import Authority, client_context

PACKAGES = Path(os.environ.get("E2E_OIDC", ROOT / ".cache/oidc"))


class Provider:
    """The provider, with a CA of its own."""

    def __init__(self, folder, consoles):
        self.consoles = consoles
        self.authority = Authority(folder)
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        self.issuer = f"https://localhost:{self.port}"

    @contextmanager
    def running(self, key_id):
        """Serves with this signing key."""
        script = shutil.copy(ROOT / "tests/oidc/provider.mjs", PACKAGES)
        words = [script, str(self.port), key_id, *self.authority.node(), self.authority.folder / "keys.json"]
        with subprocess.Popen(
            ["node", *words, *self.consoles], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        ) as process:
            try:
                assert b"ready\n" in iter(process.stdout.readline, b""), "the provider starts"
                yield
            finally:
                process.kill()

    def _post(self, path, body, headers):
        https = urllib.request.HTTPSHandler(context=client_context(self.authority.ca))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        with opener.open(
            urllib.request.Request(self.issuer + path, body, headers), timeout=proc.DEADLINE_SECONDS
        ) as answer:
            return json.load(answer)["access_token"]

    def token(self, client):
        """An access token by the client credentials grant."""
        basic = base64.b64encode(f"{client}:secret".encode()).decode()
        return self._post("/token", b"grant_type=client_credentials", {"Authorization": f"Basic {basic}"})

    def forged(self, header=None, **changes):
        """An admin's token with some claims replaced; None removes one."""
        claims = {"iss": self.issuer, "aud": "polder", "sub": "ann", "exp": time.time() + 600, "groups": ["platform"]}
        claims = {name: value for name, value in (claims | changes).items() if value is not None}
        return self._post("/forge", json.dumps({"header": header or {}, "claims": claims}).encode(), {})
