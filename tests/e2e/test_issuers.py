"""A pod's token from a real kube-apiserver and a person's token from a real OIDC provider log in to one cluster."""

from .harness.apiserver import Api, ApiServer
from .harness.nodes import Nodes
from .harness.oidc_provider import Provider
from .harness.resp import ReplyError
from .harness.secure import SecureNodes


def account_token(api, namespace, name, audiences):
    api.ask("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    api.ask("POST", accounts, {"metadata": {"name": name}})
    code, answer = api.ask("POST", f"{accounts}/{name}/token", {"spec": {"audiences": audiences}})
    assert code == 201, answer
    return answer["status"]["token"]


def session(system, token):
    """The user's name, and whether it may write; or the error of the login."""
    with system.connect(0, user=None) as connection:
        login, name, written = connection.pipeline([("AUTH", token), ("ACL", "WHOAMI"), ("SET", "other", 1)])
    return login.code if isinstance(login, ReplyError) else (name.decode(), written == "OK")


def test_pods_and_people_log_in(tmp_path):
    provider = Provider(tmp_path / "provider", ["https://127.0.0.1/ui/"])
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1).start() as storage, provider.running("key"):
        server = ApiServer([f"http://127.0.0.1:{storage.nodes[0].etcd}"], tmp_path / "kubernetes")
        server.issuer = f"https://127.0.0.1:{server.port}"
        server.options = [f"--service-account-jwks-uri={server.issuer}/openid/v1/jwks"]
        with server:
            api = Api(server.port)
            # By default, only service accounts may read the discovery document.
            (tmp_path / "token").write_text(account_token(api, "database", "polder", []))
            settings = {
                "auth.required": "true",
                "oidc.issuer": provider.issuer,
                "oidc.audience": "polder",
                "oidc.roles": "platform=admin",
                "oidc.name_claim": "email",
                "oidc.ca": provider.authority.ca,
                "oidc.2.issuer": server.issuer,
                "oidc.2.audience": "polder",
                "oidc.2.groups_claim": "kubernetes.io.namespace",
                "oidc.2.roles": "shop=shop",
                "oidc.2.required_claims": "kubernetes.io.serviceaccount.name=web",
                "oidc.2.ca": server.folder / "certificates/apiserver.crt",
                "oidc.2.token_file": tmp_path / "token",
            }
            with SecureNodes(settings, nodes=1).start() as system:
                system.admin(0, "role", "create", "shop", "--namespace", "*", "--rules", "~shop:* +@all -@admin")
                pod = account_token(api, "shop", "web", ["polder"])
                assert session(system, pod) == ("oidc:2:system:serviceaccount:shop:web", False)
                person = provider.forged(email="ann@example.com", email_verified=True)
                assert session(system, person) == ("oidc:ann@example.com", True)
                refused = {
                    "another audience": account_token(api, "shop", "web", []),
                    "another account": account_token(api, "shop", "batch", ["polder"]),
                    "the other issuer's group": account_token(api, "platform", "web", ["polder"]),
                    "an unverified address": provider.forged(email="ann@example.com", email_verified=False),
                    "a pod's name": provider.forged(email="2:system:serviceaccount:shop:web"),
                    "the other issuer's key": provider.forged(
                        iss=server.issuer, **{"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web"}}}
                    ),
                }
                assert {why: session(system, token) for why, token in refused.items()} == dict.fromkeys(
                    refused, "WRONGPASS"
                )
