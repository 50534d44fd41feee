"""Emulators of Azure Blob Storage and Google Cloud Storage on loopback, with dummy credentials."""

import base64
import hmac
import http.client
import json
import os
import threading
from contextlib import closing, contextmanager
from email.utils import formatdate
from pathlib import Path
from urllib.parse import parse_qs, quote, unquote, urlencode, urlsplit
from xml.sax.saxutils import escape

from . import proc
from .cluster import ROOT
from .openssl import openssl
from .outside import scripted
from .stores import BUCKET
from .vault import service

AZURITE = Path(os.environ.get("E2E_AZURITE", ROOT / ".cache/azurite")) / "node_modules/.bin/azurite-blob"
GCS = Path(os.environ.get("E2E_GCS", ROOT / ".cache/venv-gcs")) / "bin/gcp-storage-emulator"
ACCOUNT, ACCOUNT_KEY = "poldertest", base64.b64encode(b"a dummy key").decode()


def send(port, method, path, body=None, headers=None):
    """The status, the headers that a store's client reads, and the body."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as server:
        server.request(method, path, body, headers or {})
        answer = server.getresponse()
        kept = {name: answer.headers[name] for name in ("ETag", "Last-Modified") if name in answer.headers}
        return answer.status, kept, answer.read()


@contextmanager
def azurite(folder):
    """Yields its port, and the options of a URL. It checks signatures."""
    port = proc.free_base_port([0])
    flags = f"--blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence --disableTelemetry --skipApiVersionCheck"
    variables = {"PATH": os.environ["PATH"], "AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}
    with service([AZURITE, *flags.split()], port, variables):
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items())
        signed += f"/{ACCOUNT}/{ACCOUNT}/{BUCKET}\nrestype:container"
        signature = base64.b64encode(hmac.digest(base64.b64decode(ACCOUNT_KEY), signed.encode(), "sha256")).decode()
        headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
        assert send(port, "PUT", f"/{ACCOUNT}/{BUCKET}?restype=container", headers=headers)[0] == 201
        credentials = folder / "azure"
        credentials.write_text(f"AccountName={ACCOUNT};AccountKey={ACCOUNT_KEY}\n")
        yield port, f"endpoint=http://127.0.0.1:{port}/{ACCOUNT}&credentials={credentials}"


class _XmlApi:
    """Of the XML API, the emulator has only uploads and downloads. This adds listing, deletion and the precondition through its JSON API."""

    def __init__(self, port):
        self.port, self.lock = port, threading.Lock()

    def __call__(self, request):
        if not request.headers.get("Authorization", "").startswith("Bearer eyJ"):
            return 401, {}, b""
        url = urlsplit(request.path)
        if url.path.startswith("/storage/v1/"):
            return send(self.port, "GET", url.path)
        bucket, _, name = unquote(url.path).lstrip("/").partition("/")
        objects = f"/storage/v1/b/{bucket}/o"
        described, raw = f"{objects}/{quote(name, safe='')}", f"/{bucket}/{quote(name)}"
        with self.lock:
            if not name:
                return self.listing(objects, {key: value[0] for key, value in parse_qs(url.query).items()})
            if request.method == "DELETE":
                return send(self.port, "DELETE", described)
            if request.headers["x-goog-if-generation-match"] == "0" and send(self.port, "GET", described)[0] == 200:
                return 412, {}, b""
            status, _, body = send(
                self.port, request.method, raw, request.body, {"Content-Type": "application/octet-stream"}
            )
        return status, {"ETag": '"1"', "Last-Modified": formatdate(usegmt=True), "x-goog-generation": 1}, body

    def listing(self, objects, query):
        query = {key: query[key] for key in ("prefix", "delimiter") if key in query}
        found = json.loads(send(self.port, "GET", f"{objects}?{urlencode(query)}")[2])
        entries = [
            f"<CommonPrefixes><Prefix>{escape(name)}</Prefix></CommonPrefixes>" for name in found.get("prefixes", [])
        ]
        entries += [
            f"<Contents><Key>{escape(item['name'])}</Key><Size>{item['size']}</Size>"
            f"<LastModified>{item['updated']}</LastModified></Contents>"
            for item in found.get("items", [])
        ]
        return 200, {}, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()


def google_credentials(folder):
    """The file of a service account. It signs its own tokens, so no other server is asked."""
    openssl(folder, "genpkey -algorithm RSA -out google.key")
    account = {"type": "service_account", "client_email": "dummy@polder.invalid", "private_key_id": "1"}
    credentials = folder / "google.json"
    credentials.write_text(json.dumps(account | {"private_key": (folder / "google.key").read_text()}))
    return credentials


@contextmanager
def google(folder):
    """Yields its port, and the options of a URL."""
    port, credentials = proc.free_base_port([0]), google_credentials(folder)
    flags = f"start --host=127.0.0.1 --port={port} --in-memory --default-bucket={BUCKET}"
    with service([GCS, *flags.split()], port, {"HOME": str(folder)}), scripted(_XmlApi(port)) as front:
        yield front.port, f"endpoint={front.url}&credentials={credentials}"
