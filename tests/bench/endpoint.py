"""What a load runs against: a client port, and the processes whose CPU and memory count."""

import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from e2e.harness.resp import Connection
from e2e.harness.secure import client_context

from .cpu import Pids, quiet


@dataclass(frozen=True)
class Credentials:
    """The files of a TLS client."""

    ca: Path
    cert: Path
    key: Path

    @property
    def flags(self) -> list[str]:
        """The options that polder, valkey-cli and valkey-benchmark have in common."""
        return ["--cacert", str(self.ca), "--cert", str(self.cert), "--key", str(self.key)]

    @cached_property
    def context(self) -> ssl.SSLContext:
        """The same for Python's clients."""
        context: ssl.SSLContext = client_context(self.ca, (self.cert, self.key))
        return context


class System(ABC):
    """Running servers, as a load generator and the meter see them."""

    name: str
    credentials: Credentials | None = None
    # Clients have to speak Redis Cluster's protocol.
    is_sharded = False
    # A write is on a majority of disks only once WAITAOF has returned.
    needs_waitaof = False

    @property
    @abstractmethod
    def port(self) -> int:
        """Where clients connect."""

    @abstractmethod
    def pids(self) -> list[int]:
        """The servers' processes."""

    def settle(self) -> None:
        """Waits until background work is over."""
        quiet(self.pids)

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The context for Python's clients."""
        return self.credentials.context if self.credentials else None

    @property
    def flags(self) -> list[str]:
        """The options with which the tools of Redis and Valkey connect."""
        return ["-p", str(self.port), *(["--tls", *self.credentials.flags] if self.credentials else [])]

    def call(self, *words: str | int) -> Any:
        """The reply to one Redis command."""
        with Connection(self.port, tls=self.tls) as connection:
            return connection.call(*words)


class Endpoint(System):
    """One fixed port of servers that are started elsewhere. `settle` replaces the wait for idle processes."""

    def __init__(
        self,
        name: str,
        port: int,
        pids: Pids,
        *,
        settle: Callable[[], None] | None = None,
        credentials: Credentials | None = None,
        is_sharded: bool = False,
    ) -> None:
        self.name, self.credentials, self.is_sharded = name, credentials, is_sharded
        self._port, self._pids, self._settle = port, pids, settle or super().settle

    @property
    def port(self) -> int:
        return self._port

    def pids(self) -> list[int]:
        return self._pids()

    def settle(self) -> None:
        self._settle()
