"""A bucket in memory for `scripted`, with what the emulators lack: ages, an archive tier, versions and expiring keys."""

import json
import re
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.utils import formatdate
from urllib.parse import parse_qs, unquote, urlsplit

from .clouds import ACCOUNT, ACCOUNT_KEY, google_credentials
from .outside import scripted
from .stores import BUCKET


@dataclass
class Stored:
    body: bytes
    written: float = field(default_factory=time.time)
    tag: str = field(default_factory=lambda: str(time.monotonic_ns()))
    is_archived: bool = False


def error(status, code):
    return status, {}, f"<Error><Code>{code}</Code><Message>as the provider says</Message></Error>".encode()


class Bucket:
    """Speaks enough of `s3`, `gs` or `az` for backups. It checks no signature, and `az` cannot delete."""

    def __init__(self, scheme, credentials):
        self.scheme, self.credentials, self.lock = scheme, credentials, threading.Lock()
        self.objects, self.expired_keys, self.has_versions = {}, set(), False
        # The answer of Google's JSON API about the bucket.
        self.settings = (200, {})

    def url(self, prefix, credentials=None):
        return f"{self.scheme}://{BUCKET}/{prefix}?endpoint={self.server.url}&credentials={credentials or self.credentials}"

    def below(self, prefix):
        with self.lock:
            return {name: stored for name, stored in self.objects.items() if name.startswith(prefix)}

    def archive(self, prefix):
        for stored in self.below(prefix).values():
            stored.is_archived = True

    def __call__(self, request):
        if any(f"Credential={key}/" in request.headers.get("Authorization", "") for key in self.expired_keys):
            return error(400, "ExpiredToken")
        url = urlsplit(request.path)
        if url.path.startswith("/storage/v1/"):
            return self.settings[0], {}, json.dumps(self.settings[1]).encode()
        name = unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/")
        with self.lock:
            if request.method == "POST":
                return self.delete_all(re.findall("<Key>(.*?)</Key>", request.body.decode()))
            if request.method == "DELETE":
                return (204, {}, b"") if self.objects.pop(name, None) else error(404, "NoSuchKey")
            if request.method == "PUT":
                return self.put(name, request)
            return self.get(name) if name else self.listing(parse_qs(url.query).get("prefix", [""])[0])

    def headers(self, stored):
        headers = {"ETag": stored.tag, "Last-Modified": formatdate(stored.written, usegmt=True)}
        versions = {"x-amz-version-id": stored.tag, "x-ms-version-id": stored.tag} if self.has_versions else {}
        return headers | versions | {"x-goog-generation": stored.tag}

    def get(self, name):
        if not (stored := self.objects.get(name)):
            return error(404, "NoSuchKey")
        if stored.is_archived:
            return error(409, "BlobArchived") if self.scheme == "az" else error(403, "InvalidObjectState")
        return 200, self.headers(stored), stored.body

    def put(self, name, request):
        old = self.objects.get(name)
        wanted = request.headers["If-Match"] or request.headers["x-goog-if-generation-match"]
        wanted = "0" if request.headers["If-None-Match"] else wanted
        if old and self.scheme == "az" and (wanted == "0" or old.is_archived):
            return error(409, "BlobAlreadyExists" if wanted == "0" else "BlobArchived")
        if wanted not in (None, old.tag if old else "0"):
            return error(412, "PreconditionFailed")
        self.objects[name] = Stored(request.body)
        return 200, self.headers(self.objects[name]), b""

    def delete_all(self, names):
        for name in names:
            self.objects.pop(name, None)
        deleted = "".join(f"<Deleted><Key>{name}</Key></Deleted>" for name in names)
        return 200, {}, f"<DeleteResult>{deleted}</DeleteResult>".encode()

    def listing(self, prefix):
        """Objects are listed as folders, because backups read only the names."""
        names = sorted({prefix + name[len(prefix) :].split("/")[0] for name in self.objects if name.startswith(prefix)})
        if self.scheme == "az":
            entries = "".join(f"<BlobPrefix><Name>{name}/</Name></BlobPrefix>" for name in names)
            return 200, {}, f"<EnumerationResults><Blobs>{entries}</Blobs></EnumerationResults>".encode()
        entries = "".join(f"<CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes>" for name in names)
        return 200, {}, f"<ListBucketResult>{entries}</ListBucketResult>".encode()


def aws_keys(path, key_id):
    """Replaces a credentials file in one step."""
    path.with_suffix(".next").write_text(f"[default]\naws_access_key_id={key_id}\naws_secret_access_key=dummy\n")
    return path.with_suffix(".next").replace(path)


@contextmanager
def bucket(scheme, folder, before=lambda _: None):
    """A running `Bucket` with dummy credentials in `folder`. `before` sees each request first, on that request's thread."""
    credentials = google_credentials(folder) if scheme == "gs" else aws_keys(folder / "credentials", "FIRST")
    if scheme == "az":
        credentials.write_text(f"AccountName={ACCOUNT};AccountKey={ACCOUNT_KEY}\n")
    store = Bucket(scheme, credentials)
    with scripted(lambda request: before(request) or store(request)) as store.server:
        yield store
