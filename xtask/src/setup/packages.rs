//! Prerequisites that come from the system's package manager. The tests only check for them; `cargo xtask setup` installs them.

use super::{Need, find_python, is_root};
use crate::shell::{Outcome, command, execute, is_installed};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

/// Where Debian's `unicode-data` puts the character database.
pub const UNICODE_DATA: &str = "/usr/share/unicode/UnicodeData.txt";

/// A Debian package, and evidence that it is installed: a program in `PATH`, or an absolute path.
type Package = (&'static str, &'static str);

fn packages_of(need: Need) -> &'static [Package] {
    match need {
        Need::Redis => &[("redis-server", "redis-server"), ("redis-tools", "redis-cli")],
        Need::Etcd => &[("etcd-server", "etcd"), ("etcd-client", "etcdctl")],
        Need::PrometheusServer => &[("prometheus", "promtool")],
        Need::RedisExporter => &[("prometheus-redis-exporter", "prometheus-redis-exporter")],
        Need::Docker => &[
            ("debootstrap", "/usr/sbin/debootstrap"),
            ("docker.io", "/usr/sbin/dockerd"),
            ("iproute2", "ip"),
            ("iptables", "/usr/sbin/iptables"),
        ],
        Need::OpenSsl => &[("openssl", "openssl")],
        Need::Faketime => &[("faketime", "faketime")],
        Need::Xfs => &[("xfsprogs", "/usr/sbin/mkfs.xfs")],
        Need::Strace => &[("strace", "strace")],
        Need::Dig => &[("bind9-dnsutils", "dig")],
        Need::HaProxy => &[("haproxy", "/usr/sbin/haproxy")],
        Need::Valgrind => &[("valgrind", "valgrind")],
        Need::ZooKeeper => &[("default-jre-headless", "java")],
        Need::Jdk => &[("default-jdk-headless", "javac")],
        Need::ClickHouse => &[("clickhouse-server", "/usr/sbin/clickhouse-server")],
        Need::Tcl => &[("tcl", "tclsh")],
        Need::Alertmanager => &[("prometheus-alertmanager", "prometheus-alertmanager")],
        Need::UnicodeData => &[("unicode-data", UNICODE_DATA)],
        Need::Curl => &[("curl", "curl"), ("openssl", "openssl")],
        Need::Packages => &[("dpkg-dev", "dpkg-shlibdeps")],
        Need::ReleaseTools => {
            &[("docker-registry", "docker-registry"), ("dpkg-dev", "dpkg-shlibdeps"), ("skopeo", "skopeo")]
        }
        Need::Browser => &[("chromium", "chromium")],
        Need::JobQueues => &[("ruby-sidekiq", "sidekiq")],
        Need::Patroni => &[("postgresql", "/usr/lib/postgresql")],
        Need::Kubernetes => &[("openssl", "openssl")],
        Need::KubernetesCluster => &[
            ("busybox-static", "/usr/share/doc/busybox-static"),
            ("containerd", "containerd"),
            ("containernetworking-plugins", "/usr/lib/cni/ptp"),
            ("etcd-server", "etcd"),
            ("iproute2", "ip"),
            ("iptables", "/usr/sbin/iptables"),
            ("openssl", "openssl"),
            ("runc", "/usr/sbin/runc"),
        ],
        Need::ClientSuites | Need::Namespaces => &[("iproute2", "ip"), ("util-linux", "unshare"), ("mount", "mount")],
        Need::EtcdClientSuite => {
            &[("protobuf-compiler", "protoc"), ("libprotobuf-dev", "/usr/include/google/protobuf/descriptor.proto")]
        }
        Need::FaultTools => &[("nftables", "/usr/sbin/nft"), ("faketime", "faketime"), ("fiu-utils", "fiu-ctrl")],
        _ => &[],
    }
}

fn missing(needs: &[Need]) -> BTreeSet<&'static str> {
    let is_there = |what: &str| if what.starts_with('/') { Path::new(what).exists() } else { is_installed(what) };
    let packages = needs.iter().flat_map(|need| packages_of(*need));
    let mut missing: BTreeSet<_> = packages.filter(|(_, what)| !is_there(what)).map(|(name, _)| *name).collect();
    if needs.iter().any(|need| matches!(need, Need::Python | Need::Ruff)) && find_python().is_err() {
        missing.extend(["python3", "python3-venv"]);
    }
    missing
}

/// Fails with the command that installs whatever these needs lack.
pub fn check_packages(needs: &[Need]) -> Outcome {
    let missing = Vec::from_iter(missing(needs)).join(" ");
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("packages are missing; on Debian 12 install them with:\n    sudo apt-get install {missing}"))
}

/// Installs whatever these needs lack. Needs root and apt.
pub fn install_packages(needs: &[Need]) -> Outcome {
    let missing = missing(needs);
    if !missing.is_empty() && is_root() && is_installed("apt-get") {
        execute(command("apt-get", ["update", "-qq"]).stdout(Stdio::null()))?;
        let mut install = command("apt-get", ["install", "-y", "-qq", "--no-install-recommends"]);
        // RUNLEVEL=1 keeps the packages from starting their services.
        install.args(missing).env("RUNLEVEL", "1").env("DEBIAN_FRONTEND", "noninteractive");
        execute(install.stdout(Stdio::null()))?;
    }
    check_packages(needs)
}
