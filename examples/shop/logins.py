"""Logins, over the sessions API. Any web instance can serve any session."""

from cluster import Cluster

PATH = "/api/v1/sessions"


def log_in(api: Cluster, user: str, login: str) -> str:
    """Creates a session, and returns its secret ID. `login` is the same for all repeats of one request."""
    session: str = api.request("POST", PATH, {"user": user, "label": login, "data": {"used": False}}).json()["id"]
    return session


def user_of(api: Cluster, session: str) -> str | None:
    """The user of a live session, whose idle timeout restarts."""
    response = api.request("POST", f"{PATH}/read", {"id": session})
    if response.status in (400, 404):
        return None
    found = response.json()
    user: str = found["session"]["user"]
    if not found["data"]["used"]:
        _revoke_duplicates(api, user, found["session"]["label"], keep=found["session"]["handle"])
        api.request("POST", f"{PATH}/update", {"id": session, "data": {"used": True}})
    return user


def log_out(api: Cluster, session: str) -> None:
    api.request("POST", f"{PATH}/revoke", {"id": session})


def _revoke_duplicates(api: Cluster, user: str, login: str, keep: str) -> None:
    """Each repeat of a login creates a session. The first use shows which of them reached the browser."""
    for other in api.request("POST", f"{PATH}/query", {"user": user, "limit": 1000}).json()["sessions"]:
        if other["label"] == login and other["handle"] != keep:
            api.request("POST", f"{PATH}/revoke", {"handle": other["handle"]})
