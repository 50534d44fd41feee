"""What encrypted.tar.xz holds: the same as in 291a39f8, under this release's manifest."""

import importlib

previous = importlib.import_module("release.291a39f8.encrypted")
configure, marker, read, write = previous.configure, previous.marker, previous.read, previous.write
