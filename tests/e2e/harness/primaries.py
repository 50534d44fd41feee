"""Writers to PostgreSQL servers: each asks one server all the time to accept a write."""

import threading
import time

import psycopg

from .reigns import Accepted

PORT = 5432
PAUSE_SECONDS = 0.05
PATIENCE_SECONDS = 2
TABLE = "CREATE TABLE IF NOT EXISTS accepted (server int, at timestamptz DEFAULT clock_timestamp())"
# The first eight digits of a log file's name are the timeline.
WRITE = "INSERT INTO accepted (server) VALUES (%s) RETURNING substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"


def connect(folder):
    """A connection through the socket in a server's folder, which no fault of the network touches."""
    options = f"-c statement_timeout={PATIENCE_SECONDS}s"
    target = {"host": str(folder), "port": PORT, "user": "postgres", "dbname": "postgres"}
    return psycopg.connect(**target, autocommit=True, connect_timeout=PATIENCE_SECONDS, options=options)


class Primaries:
    """Writers to servers, by the folders of their sockets."""

    def __init__(self, folders):
        self.accepted = []
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=item, daemon=True) for item in enumerate(folders)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()

    def _write(self, server, folder):
        connection = None
        while not self.ended.wait(PAUSE_SECONDS):
            try:
                connection = connection or connect(folder)
                began = time.monotonic()
                timeline = connection.execute(WRITE, [server]).fetchone()[0]
                self.accepted.append(Accepted(server, timeline, began, time.monotonic()))
            except psycopg.errors.ReadOnlySqlTransaction:
                # A replica, as it should be.
                continue
            except psycopg.Error:
                if connection:
                    connection.close()
                connection = None

    def first(self, since, but=None):
        """The first write that began after a moment and that another server than `but` accepted."""
        return next((write for write in list(self.accepted) if write.began > since and write.server != but), None)

    def last(self, server):
        """The last write that a server accepted."""
        return next(write for write in reversed(list(self.accepted)) if write.server == server)

    def longest_pause(self, since):
        """The longest time since a moment in which no server accepted a write, in seconds."""
        moments = [since, *(write.ended for write in list(self.accepted) if write.ended > since), time.monotonic()]
        return max(later - earlier for earlier, later in zip(moments, moments[1:]))
