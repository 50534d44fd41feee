"""Credentials and command lines of the test Kubernetes' control plane."""

import json
import subprocess
import sys
from typing import Any

from . import conda
from .kube_layout import API_PORT, API_SERVICE, CONTROL_PLANE, DOMAIN, SERVICE_NETWORK, TOKEN, Layout

ETCD = "http://127.0.0.1:12379"


def command(program: str, flags: dict[str, Any]) -> list[str]:
    """The command line of a Kubernetes server."""
    return [conda.program("kubernetes-1.34", program), *(f"--{name}={value}" for name, value in flags.items())]


def write_files(layout: Layout) -> None:
    """Writes certificates, keys, the kubeconfig and the DNS configuration."""
    new_key = "req -x509 -days 30 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    names = f"IP:{CONTROL_PLANE},IP:{API_SERVICE},DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.{DOMAIN}"
    signed = f"-CA ca.crt -CAkey ca.key -addext subjectAltName={names} -addext basicConstraints=CA:FALSE"
    for line in (
        f"{new_key} -subj /CN=kubernetes-ca -keyout ca.key -out ca.crt -addext keyUsage=critical,keyCertSign",
        f"{new_key} -subj /CN=kube-apiserver -keyout api.key -out api.crt {signed}",
        "ecparam -name prime256v1 -genkey -noout -out accounts.key",
    ):
        subprocess.run(["openssl", *line.split()], cwd=layout.pki, check=True, capture_output=True)
    (layout.pki / "tokens.csv").write_text(f'{TOKEN},admin,1,"system:masters"\n')
    server = {"server": f"https://{CONTROL_PLANE}:{API_PORT}", "certificate-authority": str(layout.pki / "ca.crt")}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    layout.kubeconfig.write_text(json.dumps(kubeconfig))
    layout.resolv_conf.write_text(f"nameserver {CONTROL_PLANE}\nsearch svc.{DOMAIN} {DOMAIN}\noptions ndots:3\n")
    (layout.folder / "Corefile").write_text(
        f""".:53 {{
    bind {CONTROL_PLANE}
    kubernetes {DOMAIN} in-addr.arpa {{
        kubeconfig {layout.kubeconfig} test
        pods insecure
    }}
}}
"""
    )


def storage_and_api(layout: Layout) -> dict[str, list[str]]:
    """etcd and the API server, by component name."""
    etcd = [
        "etcd",
        f"--data-dir={layout.folder / 'etcd'}",
        f"--listen-client-urls={ETCD}",
        f"--advertise-client-urls={ETCD}",
        "--listen-peer-urls=http://127.0.0.1:12380",
        "--unsafe-no-fsync",
    ]
    api = {
        "etcd-servers": ETCD,
        "bind-address": CONTROL_PLANE,
        "advertise-address": CONTROL_PLANE,
        "secure-port": API_PORT,
        "tls-cert-file": layout.pki / "api.crt",
        "tls-private-key-file": layout.pki / "api.key",
        "token-auth-file": layout.pki / "tokens.csv",
        "authorization-mode": "RBAC",
        "service-cluster-ip-range": SERVICE_NETWORK,
        "service-account-issuer": f"https://kubernetes.default.svc.{DOMAIN}",
        "service-account-key-file": layout.pki / "accounts.key",
        "service-account-signing-key-file": layout.pki / "accounts.key",
        "kubelet-preferred-address-types": "InternalIP",
        "enable-priority-and-fairness": "false",
        "profiling": "false",
    }
    return {"etcd": etcd, "kube-apiserver": command("kube-apiserver", api)}


def controllers(layout: Layout) -> dict[str, list[str]]:
    """The components that need a ready API server, by name. Each runs once, so there is no leader election to lose."""
    shared = {"kubeconfig": layout.kubeconfig, "leader-elect": "false", "secure-port": 0}
    manager = {
        "service-account-private-key-file": layout.pki / "accounts.key",
        "root-ca-file": layout.pki / "ca.crt",
        # Neither a busy machine nor a stopped API server may make nodes look dead.
        "node-monitor-grace-period": "10m",
        "pvclaimbinder-sync-period": "5s",
        "flex-volume-plugin-dir": layout.folder / "volume-plugins",
        "kube-api-qps": 200,
        "kube-api-burst": 400,
    }
    return {
        "kube-controller-manager": command("kube-controller-manager", shared | manager),
        "kube-scheduler": command("kube-scheduler", shared),
        "coredns": [conda.program("coredns-1.8", "coredns"), "-conf", str(layout.folder / "Corefile")],
        "provisioner": [sys.executable, "-m", f"{__package__}.kube_volumes", str(layout.folder)],
    }
