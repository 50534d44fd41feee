//! Prerequisites of tests and benchmarks: system [`packages`] are checked for, [`downloads`] and `conda` packages
//! go into `.cache`, and [`builds`] into cargo's target folder. A prerequisite that cannot be had is an error that says
//! how to get it.

pub mod builds;
pub mod conda;
pub mod downloads;
mod packages;

pub use packages::{check_packages, install_packages};

use crate::shell::{Outcome, cargo, command, execute, is_installed, root, succeeds};
use builds::Profile;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// A prerequisite.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Need {
    /// Root, for mounts and named network namespaces.
    Root,
    /// Network namespaces, and the tools that configure them.
    Namespaces,
    /// libfaketime and its wrapper.
    Faketime,
    /// `mkfs.xfs`.
    Xfs,
    /// strace, which injects errors into system calls.
    Strace,
    /// nftables, libfaketime and libfiu.
    FaultTools,
    /// redis-server, redis-cli and redis-benchmark.
    Redis,
    /// Redis 7.2, from conda-forge.
    Redis72,
    /// Redis 8.8, from conda-forge.
    Redis88,
    /// Valkey 9.1, from conda-forge.
    Valkey91,
    /// MinIO, from conda-forge.
    Minio,
    /// Azurite from npm, and a Python environment with an emulator of Google Cloud Storage.
    CloudStores,
    /// Helm 3 and Helm 4, from conda-forge.
    Helm,
    /// Consul 1.7, from conda-forge.
    Consul,
    /// Java, and the jars of ZooKeeper 3.9 and Curator from conda-forge.
    ZooKeeper,
    /// A Java compiler.
    Jdk,
    /// Debian's ClickHouse server.
    ClickHouse,
    /// Traefik 3.7, from conda-forge.
    Traefik,
    /// Nomad 1.11, from conda-forge.
    Nomad,
    /// OpenTofu 1.11, from conda-forge.
    OpenTofu,
    /// Prometheus from conda-forge. Debian's build has no discovery through Consul.
    UpstreamPrometheus,
    /// HAProxy.
    HaProxy,
    /// `dig`.
    Dig,
    /// CoreDNS, from conda-forge.
    CoreDns,
    /// Vault, from conda-forge.
    Vault,
    /// A Python environment with moto, a local AWS KMS.
    Moto,
    /// A Python environment with OpenTelemetry's protobuf messages and a gRPC client.
    OtlpMessages,
    /// etcd and etcdctl.
    Etcd,
    /// The same in version 3.5; Debian 12 has 3.4.
    LaterEtcd,
    /// The `openssl` program.
    OpenSsl,
    /// Prometheus' Alertmanager.
    Alertmanager,
    /// tclsh.
    Tcl,
    /// curl and openssl.
    Curl,
    /// UnicodeData.txt.
    UnicodeData,
    /// Python 3.11 or newer, with `venv`.
    Python,
    /// The Python linter.
    Ruff,
    /// A Python environment with pytest, redis-py and kazoo.
    PythonClients,
    /// A Python environment with schemathesis.
    Schemathesis,
    /// Node.js with BullMQ, ioredis and Socket.IO.
    BullMq,
    /// Node.js with Express, and a Python environment with Django.
    SessionStores,
    /// Node.js with an OpenID Connect provider.
    OidcProvider,
    /// Node.js with TypeScript, ESLint, Prettier and axe.
    WebTools,
    /// Chromium, and a Python environment with Playwright.
    Browser,
    /// Sidekiq, and a Python environment with Celery.
    JobQueues,
    /// Prometheus' exporter for Redis.
    RedisExporter,
    /// Prometheus and promtool.
    PrometheusServer,
    /// callgrind, which counts instructions.
    Valgrind,
    /// A Docker engine, Compose from conda-forge, and debootstrap for a base image.
    Docker,
    /// PostgreSQL, and a Python environment with Patroni.
    Patroni,
    /// A Python environment with gRPC, HTTP/2 and WebSocket clients.
    EtcdClients,
    /// kube-apiserver, from conda-forge.
    Kubernetes,
    /// All that a Kubernetes cluster with real kubelets takes: its servers, kubectl, CoreDNS and containerd.
    KubernetesCluster,
    /// The tests of redis-py, RQ, django-redis and python-etcd3, and a network namespace for each.
    ClientSuites,
    /// The tests of the Rust crate `etcd-client`, built.
    EtcdClientSuite,
    /// The tests of kazoo, and a Python environment for them.
    KazooSuite,
    /// The tests of Valkey 8.1.
    ValkeySource,
    /// mdBook, from conda-forge.
    MdBook,
    /// actionlint and shellcheck, from conda-forge.
    Actionlint,
    /// cosign from conda-forge, skopeo, and a registry to push to.
    ReleaseTools,
    /// The standard library for macOS, from rustup.
    MacosTarget,
    /// The oldest supported Rust, from conda-forge.
    OldestRust,
    /// `cargo deny`, from conda-forge.
    CargoDeny,
    /// `cargo fuzz`.
    CargoFuzz,
    /// The compiler's `llvm-profdata`.
    LlvmTools,
    /// The `polder` under test: the one that `E2E_BIN` names, or a build of the run's profile.
    Binary,
    /// `polder` with full link-time optimisation, as it is packaged.
    Shipped,
    /// The result of an earlier `cargo xtask pgo`.
    PgoBinary,
    /// The tarball and the Debian package.
    Packages,
    /// The binary of the release at this commit.
    Released(&'static str),
    /// A build of `polder` that loses writes.
    Mutant,
    /// The example that uses the Rust crate `redis`.
    RustClient,
    /// The load generator.
    Load,
    /// The fault injector.
    Nemesis,
}

/// Provides each prerequisite at most once.
#[derive(Default)]
pub struct Setup {
    profile: Profile,
    /// A binary to test in place of a build.
    given: Option<PathBuf>,
    tried: BTreeMap<Need, Outcome>,
}

impl Setup {
    /// For tests of this profile, or of the binary that `E2E_BIN` names.
    pub fn for_tests(profile: Profile) -> Setup {
        let given = std::env::var_os("E2E_BIN").and_then(|path| std::path::absolute(path).ok());
        Setup { profile, given, tried: BTreeMap::new() }
    }

    /// The binary that `E2E_BIN` names.
    pub fn given(&self) -> Option<&Path> {
        self.given.as_deref()
    }

    /// The path of the binary under test.
    pub fn binary(&self) -> PathBuf {
        self.given.clone().unwrap_or_else(|| self.profile.program("polder"))
    }

    /// Fails if `E2E_BIN` names something other than a program.
    pub fn check_given(&self) -> Outcome {
        let Some(given) = &self.given else { return Ok(()) };
        let is_program = given.is_file() && rustix::fs::access(given, rustix::fs::Access::EXEC_OK).is_ok();
        require(is_program, &format!("E2E_BIN names {}, which is not an executable file", given.display()))
    }

    /// Makes a prerequisite available, or says why it is not.
    pub fn provide(&mut self, need: Need) -> Outcome {
        if matches!(need, Need::Binary | Need::Shipped) && self.given.is_some() {
            return self.check_given();
        }
        let attempt = || check_packages(&[need]).and_then(|()| provide(need, self.profile));
        self.tried.entry(need).or_insert_with(attempt).clone()
    }

    /// The environment variables that tell the tests where things are.
    pub fn variables(&self) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("PYTHONPATH", root().join("tests")),
            ("E2E_BIN", self.binary()),
            ("E2E_PACKAGES", target().join("packages")),
            ("E2E_RUST_CLIENT", Profile::Quick.program("rust-client")),
            ("E2E_LOAD", Profile::Release.program("load")),
            ("E2E_VALKEY_SOURCE", cache().join("valkey-source").join(downloads::VALKEY_TREE)),
            ("E2E_CONDA", conda::environments()),
            ("E2E_SUITES", cache().join("suites")),
            ("E2E_SUITES_RUST", cache().join("suites-rust")),
            ("E2E_KAZOO", cache().join("kazoo")),
            ("E2E_BULLMQ", cache().join("bullmq")),
            ("E2E_SESSION_STORES", cache().join("session-stores")),
            ("E2E_CONSOLE", cache().join("console")),
            ("E2E_AZURITE", cache().join("azurite")),
            ("E2E_GCS", cache().join("venv-gcs")),
            ("E2E_OIDC", cache().join("oidc")),
            ("E2E_UNICODE_DATA", packages::UNICODE_DATA.into()),
        ]
    }
}

fn provide(need: Need, profile: Profile) -> Outcome {
    match need {
        Need::FaultTools
        | Need::Redis
        | Need::RedisExporter
        | Need::PrometheusServer
        | Need::HaProxy
        | Need::Jdk
        | Need::ClickHouse
        | Need::Dig
        | Need::Faketime
        | Need::Xfs
        | Need::Strace
        | Need::Valgrind
        | Need::Etcd
        | Need::OpenSsl
        | Need::Tcl
        | Need::Alertmanager
        | Need::UnicodeData
        | Need::Curl
        | Need::Python => Ok(()),
        Need::Root => require(is_root(), "it needs root"),
        Need::Namespaces => network_namespace(),
        Need::Redis72 => conda::REDIS_7_2.install(),
        Need::Redis88 => conda::REDIS_8_8.install(),
        Need::Valkey91 => conda::VALKEY_9_1.install(),
        Need::Docker => conda::COMPOSE.install(),
        Need::Minio => conda::MINIO.install(),
        Need::CloudStores => downloads::GCS.create().and_then(|()| downloads::npm_packages("azurite")),
        Need::Helm => conda::HELM_3.install().and_then(|()| conda::HELM_4.install()),
        Need::Consul => conda::CONSUL.install(),
        Need::ZooKeeper => conda::PYSPARK.install(),
        Need::CoreDns => conda::COREDNS.install(),
        Need::Traefik => conda::TRAEFIK.install(),
        Need::Nomad => conda::NOMAD.install(),
        Need::OpenTofu => conda::OPENTOFU.install(),
        Need::UpstreamPrometheus => conda::PROMETHEUS.install(),
        Need::Vault => conda::VAULT.install(),
        Need::Moto => downloads::KMS.create(),
        Need::OtlpMessages => downloads::OTLP.create(),
        Need::LaterEtcd => downloads::later_etcd(),
        Need::Ruff => downloads::RUFF.create(),
        Need::PythonClients => downloads::CLIENTS.create(),
        Need::Schemathesis => downloads::SCHEMATHESIS.create(),
        Need::BullMq => downloads::npm_packages("bullmq"),
        Need::SessionStores => downloads::DJANGO.create().and_then(|()| downloads::npm_packages("session-stores")),
        Need::OidcProvider => downloads::npm_packages("oidc"),
        Need::WebTools => downloads::npm_packages("console"),
        Need::Browser => downloads::BROWSER.create(),
        Need::JobQueues => downloads::JOBS.create(),
        Need::Patroni => downloads::PATRONI.create(),
        Need::EtcdClients => downloads::ETCD_CLIENTS.create(),
        Need::Kubernetes => conda::KUBERNETES.install(),
        Need::KubernetesCluster => {
            [conda::KUBERNETES, conda::KUBECTL, conda::COREDNS].iter().try_for_each(conda::Package::install)
        }
        Need::ClientSuites => network_namespace().and_then(|()| downloads::client_suites()),
        Need::EtcdClientSuite => downloads::etcd_client_suite(),
        Need::KazooSuite => downloads::kazoo_suite(),
        Need::ValkeySource => downloads::valkey_source(),
        Need::Actionlint => conda::ACTIONLINT.install().and_then(|()| conda::SHELLCHECK.install()),
        Need::ReleaseTools => conda::COSIGN.install(),
        Need::MdBook => conda::MDBOOK.install(),
        Need::MacosTarget => execute(&mut command("rustup", ["target", "add", crate::portability::APPLE])),
        Need::OldestRust => conda::OLDEST_RUST.install(),
        Need::CargoDeny => conda::CARGO_DENY.install(),
        Need::CargoFuzz => require(is_installed("cargo-fuzz"), "run `cargo install --locked cargo-fuzz`"),
        Need::LlvmTools => crate::pgo::Toolchain::find().map(drop),
        Need::Binary => profile.build("polder"),
        Need::Shipped => execute(&mut cargo("build --locked --profile dist --package polder")),
        Need::PgoBinary => require(target().join(crate::pgo::BINARY).is_file(), "run `cargo xtask pgo` first"),
        Need::Packages => execute(&mut cargo("xtask package")),
        Need::Released(commit) => builds::build_released(commit),
        Need::Mutant => crate::mutants::binary(),
        Need::RustClient => Profile::Quick.build("rust-client"),
        Need::Load => Profile::Release.build("load"),
        Need::Nemesis => Profile::Release.build("nemesis"),
    }
}

fn require(holds: bool, remedy: &str) -> Outcome {
    if holds { Ok(()) } else { Err(remedy.to_owned()) }
}

/// Without root, a user namespace grants the right to create a network namespace.
fn network_namespace() -> Outcome {
    let options: &[&str] = if is_root() { &["--net", "true"] } else { &["--net", "--map-root-user", "true"] };
    require(succeeds(&mut command("unshare", options)), "this machine allows no network namespaces")
}

/// Where downloads and Python environments are kept.
pub fn cache() -> PathBuf {
    root().join(".cache")
}

/// Where cargo builds.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The Python for a part with these needs: that of its environment, or the machine's.
pub fn python(needs: &[Need]) -> OsString {
    let environments = [
        (Need::ClientSuites, downloads::SUITES_CLIENTS),
        (Need::KazooSuite, downloads::KAZOO),
        (Need::JobQueues, downloads::JOBS),
        (Need::SessionStores, downloads::DJANGO),
        (Need::Patroni, downloads::PATRONI),
        (Need::Moto, downloads::KMS),
        (Need::OtlpMessages, downloads::OTLP),
        (Need::Browser, downloads::BROWSER),
        (Need::EtcdClients, downloads::ETCD_CLIENTS),
        (Need::Schemathesis, downloads::SCHEMATHESIS),
        (Need::PythonClients, downloads::CLIENTS),
    ];
    match environments.iter().find(|(need, _)| needs.contains(need)) {
        Some((_, environment)) => environment.program("python").into_os_string(),
        None => find_python().unwrap_or_else(|_| "python3".to_owned()).into(),
    }
}

/// `PATH` with etcd 3.5 in front.
pub fn path_with_later_etcd() -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let front = [cache().join(downloads::LATER_ETCD)];
    std::env::join_paths(front.into_iter().chain(std::env::split_paths(&path))).unwrap_or(path)
}

fn is_root() -> bool {
    command("id", ["-u"]).output().is_ok_and(|done| done.stdout.trim_ascii() == b"0")
}

fn find_python() -> Outcome<String> {
    const USABLE: &str = "import ensurepip, venv, sys; sys.exit(sys.version_info < (3, 11))";
    let names = ["python3", "python3.14", "python3.13", "python3.12", "python3.11"];
    let found = names.into_iter().find(|name| succeeds(&mut command(name, ["-c", USABLE])));
    found.map(str::to_owned).ok_or_else(|| "it needs Python 3.11 or newer, with venv".to_owned())
}
