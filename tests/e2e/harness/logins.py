"""Redis users that all have the password `secret`, and their connections."""

from . import proc
from .resp import Connection, Lost, ReplyError, ask


def outcome(connection, *words):
    """A reply as text, the code of an error, or `closed`."""
    try:
        reply = connection.call(*words) if words else connection.read()
    except ReplyError as error:
        return error.code
    except Lost:
        return "closed"
    return reply.decode() if isinstance(reply, bytes) else reply


def logged_in(port, login):
    """A connection after AUTH."""
    connection = Connection(port)
    connection.call("AUTH", login, "secret")
    return connection


def set_user(system, name, rules):
    """Creates or replaces a user, and waits until every node has it."""
    first = system.nodes[0].redis
    ask(first, "ACL", "SETUSER", name, "reset", "on", ">secret", "~*", "&*", "+@all", *rules.split())
    users = ask(first, "ACL", "LIST")
    proc.wait_for("the users", lambda: all(ask(node.redis, "ACL", "LIST") == users for node in system.nodes))
