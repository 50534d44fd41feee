//! The table of test parts, in the order in which they start.

use super::{record, runners};
use crate::setup::Need::{self, *};
use crate::shell::Outcome;
use crate::{architecture, lints, modules, mutants, pgo, portability, sources, type_sizes, workflows};
use Body::{Cases, Check, Nemesis as Faults, Python as Py};

/// When a part runs without being named.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// For every change: deterministic, without root, retries or timed assertions.
    Gate,
    /// With `--long`.
    Long,
}

/// How a part runs.
pub enum Body {
    /// Functions of this program; each counts as one check.
    Check(&'static [fn() -> Outcome]),
    /// A file of plain pytest cases in `tests/e2e`. New end-to-end tests take this form.
    Cases(&'static str),
    /// `nemesis` with these options.
    Nemesis(&'static str),
    /// A Python module of `tests/e2e`, and its arguments.
    Python(&'static str),
}

/// How a part shares the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// Checks run in turn, and end-to-end parts side by side.
    Usual,
    /// No other part runs beside it.
    Alone,
    /// A check that runs beside the later parts, in the time that they leave idle.
    Background,
}

/// One row of the summary.
pub struct Part {
    pub name: &'static str,
    pub tier: Tier,
    pub body: Body,
    pub needs: &'static [Need],
    pub about: &'static str,
    pub sharing: Sharing,
}

impl Part {
    /// For a part that keeps all cores busy. Beside others, its requests and theirs could miss the shipped timeouts.
    const fn alone(self) -> Part {
        Part { sharing: Sharing::Alone, ..self }
    }

    /// For a long check with a target folder of its own.
    const fn in_background(self) -> Part {
        Part { sharing: Sharing::Background, ..self }
    }

    /// Whether it runs under pytest.
    pub fn is_end_to_end(&self) -> bool {
        !matches!(self.body, Check(_))
    }

    /// Whether it compiles the workspace another time.
    pub fn has_own_build(&self) -> bool {
        !self.is_end_to_end() || self.needs.iter().any(|need| matches!(need, Shipped | Packages | Released(_)))
    }

    /// The modules of `tests/e2e` that it starts. The last one has its checks.
    pub fn modules(&self) -> Vec<&'static str> {
        match self.body {
            Cases(file) => vec![file.trim_end_matches(".py")],
            // `grown` runs the module that follows it.
            Py(words) => words.split(' ').take(if words.starts_with("grown ") { 2 } else { 1 }).collect(),
            Check(_) | Faults(_) => Vec::new(),
        }
    }

    /// The name that selects it together with its like.
    pub fn group(&self) -> Option<&'static str> {
        if self.is_end_to_end() {
            Some("e2e")
        } else {
            (self.tier == Tier::Gate && !["unit", "sim"].contains(&self.name)).then_some("lints")
        }
    }
}

const fn gate(name: &'static str, body: Body, needs: &'static [Need], about: &'static str) -> Part {
    Part { name, tier: Tier::Gate, body, needs, about, sharing: Sharing::Usual }
}

/// Long parts measure times or change the machine's network and mounts, so they run alone.
const fn long(name: &'static str, body: Body, needs: &'static [Need], about: &'static str) -> Part {
    Part { name, tier: Tier::Long, body, needs, about, sharing: Sharing::Alone }
}

/// The parts outside the gate.
pub fn long_parts() -> impl Iterator<Item = &'static Part> {
    PARTS.iter().filter(|part| part.tier == Tier::Long)
}

#[cfg(test)]
pub fn named(name: &str) -> &'static Part {
    PARTS.iter().find(|part| part.name == name).expect("a known part")
}

/// Other names of parts.
pub const ALIASES: &[(&str, &str)] =
    &[("build", "unit"), ("fsync", "unit"), ("unit-debug", "unit-fresh"), ("suites-all", "suites")];

#[rustfmt::skip]
pub const PARTS: &[Part] = &[
    gate("format", Check(&[lints::format]), &[], "rustfmt"),
    gate("architecture", Check(&[architecture::check, architecture::check_features, modules::check, sources::check, type_sizes::check, mutants::check]), &[],
        "edges between crates and modules, no I/O in the core, sizes of types, mutants still apply"),
    gate("record", Check(&[record::file::check]), &[], "tests/long-parts.txt has a row for each long part, and no other"),
    gate("ruff", Check(&[lints::ruff, lints::ruff_format]), &[Ruff], "lints and format of Python files"),
    gate("mypy", Check(&[lints::python_types]), &[Ruff], "types of the Python example and of the manual's tools"),
    gate("console-lint", Check(&[lints::console_types, lints::console_lints, lints::console_format]), &[WebTools],
        "types, lints and format of the console's files"),
    gate("workflows", Check(&[workflows::lint, workflows::commands]), &[Actionlint], "actionlint on the GitHub workflows"),
    gate("clippy", Check(&[lints::clippy]), &[], "lints of all Rust targets").in_background(),
    gate("unit", Check(&[runners::rust_tests]), &[], "cargo test --workspace: the crates' tests, and the main job on the binary"),
    gate("sim", Check(&[runners::simulate_fixed_seeds]), &[], "the simulator's regression seeds, and a batch in which every kind of fault fires"),
    gate("glibc", Check(&[portability::glibc]), &[], "the binary runs with the glibc of RHEL 9"),

    // The longest start first. A worker takes two parts at the start, so a short one follows each.
    gate("console", Py("console"), &[Browser, WebTools, Binary], "every page in Chromium: edits, odd keys, a viewer, failures, axe"),
    gate("console-operations", Py("console_operations"), &[Browser, WebTools, Binary], "nodes, sizes, quotas, restores and personal data in Chromium"),
    gate("console-znodes", Py("console_znodes"), &[Browser, WebTools, Binary], "a ZooKeeper namespace in Chromium: pages of children, odd names, a tenant"),
    gate("znode-api", Cases("test_znode_api.py"), &[Binary], "znodes over HTTP: pages, roles, ACLs, audit, who is served"),
    gate("console-api", Cases("test_console_api.py"), &[Binary], "sizes of namespaces, ranges of history, restore jobs"),
    gate("tenant-data", Cases("test_tenant_data.py"), &[Binary], "scoped erasures, rules, previews, logins and Polder's own state"),
    gate("tenant-admins", Cases("test_tenant_admins.py"), &[Binary], "no operation reaches another tenant"),
    gate("previews", Cases("test_previews.py"), &[Binary], "every command that destroys has a dry run, and asks on a terminal"),
    gate("harness", Py("harness_test"), &[], "the checkers of the end-to-end tests"),
    gate("chaos-zookeeper", Cases("test_chaos_zookeeper.py"), &[Binary], "polder chaos checks a ZooKeeper lock on a cluster with TLS and logins"),
    gate("chaos-available", Cases("test_chaos_available.py"), &[Binary], "three regions take writes through a partition and restarts, and converge"),
    gate("sites", Cases("test_sites.py"), &[Faketime, PythonClients, Binary], "available namespaces: merging, old disks, clocks, backups and erasure"),
    gate("sites-admin", Cases("test_sites_admin.py"), &[Binary], "adding, removing and watching sites; converting a strong namespace"),
    gate("site-messages", Cases("test_site_messages.py"), &[Binary], "pub/sub within a site and across sites"),
    gate("absent-site", Cases("test_absent_site.py"), &[Binary], "backups, restores and audited commands without one site; full disks, imports and metering of sites"),
    gate("regions", Cases("test_regions.py"), &[Binary], "polder dev --regions: delays, cuts, restarts and bad input"),
    gate("survival", Cases("test_survival.py"), &[Binary], "placement by region: refusals, the preview, and a namespace that loses a region"),
    gate("bench-report", Py("bench_report"), &[], "the verdicts of the benchmarks, and the updates of their page"),
    gate("tcl-quick", Py("tcl quick"), &[Tcl, ValkeySource, Binary], "Valkey's own tests that do not depend on timing"),
    gate("tcl-quick-grown", Py("grown tcl quick"), &[Tcl, ValkeySource, Binary], "the same on 8 shards"),
    gate("events", Py("events"), &[Binary], "events, log levels, the log's rate limit; no secret in a debug bundle"),
    gate("audit-limits", Py("audit_limits"), &[Binary], "the audit log's retention, a full queue, and no majority"),
    gate("dns", Py("dns"), &[Dig, Binary], "DNS with dig: health, sizes, malformed packets, answers without a majority"),
    gate("clocks", Cases("test_clocks.py"), &[Faketime, Binary], "wrong wall clocks on one node and on all; chaos reports early expiry"),
    gate("patterns", Cases("test_patterns.py"), &[Valkey91, Binary], "corners of everyday commands, beside Valkey"),
    gate("closing", Cases("test_connections.py"), &[Valkey91, Binary], "clients that close early or change their protocol, beside Valkey"),
    gate("verdicts", Cases("test_verdicts.py"), &[], "a part that crashes, skips or checks nothing fails"),
    gate("release", Py("release"), &[Binary], "the data and the interfaces of each release still work"),
    gate("migration", Py("migration"), &[Binary], "a release's engine becomes tables, with kill -9 and with encryption"),
    gate("main-job", Py("main_job"), &[Redis, Binary], "start, use, lose a node, stop, start again"),
    gate("kills", Py("kills quick"), &[Binary], "leaders killed and paused under load"),
    gate("failover", Py("failover quick"), &[Binary], "clients of other nodes do not notice a leader's crash"),
    gate("isolation", Cases("test_isolation.py"), &[Binary], "readiness by scope; a gateway without the system shard; a deposed leader's clients"),
    gate("freed-memory", Cases("test_freed_memory.py"), &[Binary], "an idle node returns the memory of a burst"),
    gate("slow-clients", Cases("test_slow_clients.py"), &[Etcd, Binary], "clients that do not read; large pipelines; connection limits"),
    gate("cold-reads", Cases("test_cold_reads.py"), &[Binary], "on a stalled disk, only the clients that need it wait"),
    gate("etcd", Py("etcd"), &[Etcd, Binary], "etcdctl beside a real etcd, watchers, fencing"),
    gate("etcd-protocol", Py("etcd_protocol"), &[Etcd, EtcdClients, Binary], "HTTP/2, JSON, WebSockets and health, beside etcd"),
    gate("etcd-identity", Py("etcd_identity"), &[Etcd, EtcdClients, Binary], "cluster users on the etcd port; every method's refusals"),
    gate("access", Py("access"), &[Binary], "users across nodes, kill -9 of all nodes"),
    gate("identity", Py("identity"), &[Binary], "passwords, tokens, certificates and roles; revocation, floods, lost credentials"),
    gate("authorization", Py("authorization"), &[Binary], "every command and route is refused to those without the right"),
    gate("secure-setup", Py("secure_setup"), &[Redis, Etcd, Curl, Binary], "init, cert, profiles, joining, doctor and dev --secure"),
    gate("container", Py("container"), &[Binary], "polder container and polder health without Docker; settings from the environment"),
    gate("checks", Py("checks"), &[OtlpMessages, OpenSsl, Binary], "every kind of health check, hostile targets, the guard, takeover"),
    gate("consul", Py("consul_api"), &[Binary], "Consul's HTTP API: any node, blocking queries, roles, audit, bad input"),
    gate("consul-agents", Cases("test_consul_agents.py"), &[Dig, Consul, Binary], "agents' identities, the PROXY protocol, recursors, size limits, imports from Consul"),
    gate("moving-in", Cases("test_moving_in.py"), &[Etcd, Consul, Binary], "imports keep revisions, indexes and locks; Consul's lenient input"),
    gate("consul-reference", Py("consul_reference"), &[Consul, Binary], "the same requests and consul commands to Polder and to Consul"),
    gate("dns-reference", Py("dns_reference"), &[Dig, Consul, Binary], "the same DNS questions to Polder and to Consul"),
    gate("zookeeper-setup", Cases("test_zookeeper_setup.py"), &[Binary], "the ZooKeeper port of dev and init; a port that is taken"),
    gate("discovery-ports", Py("discovery_ports"), &[Binary], "the Consul and DNS ports of dev, init and join; ports that are taken"),
    gate("zookeeper", Cases("test_zookeeper.py"), &[Binary], "ZooKeeper's sessions, four-letter words, bad input, a leader's kill, a lost majority"),
    gate("zookeeper-access", Cases("test_zookeeper_access.py"), &[Binary], "TLS, logins, roles on paths and audit records on the ZooKeeper port"),
    gate("zookeeper-features", Cases("test_zookeeper_features.py"), &[Binary], "znodes with namespaces, gateways, quotas, restarts, backups and standbys"),
    gate("tls", Py("tls"), &[PythonClients, Redis, Etcd, OpenSsl, Binary], "TLS on every port; bad certificates, plain text, stalls"),
    gate("tls-files", Py("tls_files"), &[Redis, Etcd, OpenSsl, Binary], "mistakes in TLS files, reloads, another CA, imports"),
    gate("tls-rotation", Py("tls_rotation"), &[Binary], "a move to TLS, new certificates and a new CA, under load"),
    gate("encryption", Py("encryption"), &[Etcd, Binary], "no marker in an encrypted node's files; rotation; wrong keys"),
    gate("replacing", Cases("test_replacing.py"), &[Binary], "the manual's steps for replacing a disk or a machine; the names in a joining node's certificate"),
    gate("directories", Cases("test_directories.py"), &[Binary], "nodes start from empty, old and replaced data directories, and lose no write"),
    gate("region-loss", Cases("test_region_loss.py"), &[Binary], "cluster plan --without; a recovery keeps the site with the surviving data"),
    gate("fork-sides", Cases("test_fork_sides.py"), &[Binary], "nothing of a fork's discarded side enters the kept one; the restore commands that a recovery prints"),
    gate("clones", Cases("test_clones.py"), &[Binary], "a clone has the original's data, and not its archive, receivers or nodes"),
    gate("upkeep", Cases("test_upkeep.py"), &[Binary], "the manual's steps for replacing a node, a master key and certificates"),
    gate("gateways", Py("gateways"), &[Etcd, Binary], "gateways killed and added under load; storage and control nodes"),
    gate("rolling", Py("rolling"), &[Binary], "upgrade --exec: halts and resumes; upgrade, rollback and restart under load"),
    gate("traces", Py("traces"), &[OtlpMessages, Binary], "traces across nodes, slow requests, and a collector that fails"),
    gate("namespaces", Py("namespaces"), &[PythonClients, Etcd, Binary], "tenants see nothing of each other; logins, ports, deletion"),
    gate("consistency", Py("consistency"), &[Etcd, Binary], "consistency levels and tokens, also on a node that is cut off"),
    gate("one-server", Py("one_server"), &[Binary], "clients, subscribers, settings and INFO span the nodes; Sentinel"),
    gate("admin-api", Py("admin_api"), &[Binary], "namespaces, JSON errors and --json"),
    gate("data-api", Py("data_api"), &[Binary], "browser sessions and CSRF; Redis commands and etcd keys over HTTP"),
    gate("data-requests", Py("data_requests"), &[Binary], "consistency headers, idempotency keys, long polls, a full HTTP port"),
    gate("services", Py("services"), &[Binary], "polder service and its API: health, maintenance, pages, permissions, audit"),
    gate("quotas", Py("quotas"), &[Binary], "rates, connections, bandwidth, script time and storage hold across three nodes"),
    gate("sessions", Py("sessions"), &[Binary], "application sessions: races, caps, expiry, a leader kill, permissions, secrecy"),
    gate("metering", Py("metering"), &[Etcd, Binary], "usage of every port, storage and zones; records in a restore"),
    gate("cost", Py("cost"), &[Binary], "metering through leader kills; prices, bills, budgets, advice and CSV"),
    gate("audit", Py("audit"), &[Binary], "what the audit log records; tampering is detected; leader kills lose no record"),
    gate("privacy", Py("privacy"), &[Binary], "rules, tags, exports, retention and legal holds, across a split and a merge"),
    gate("erasure", Py("erasure"), &[PythonClients, Binary], "an erased subject is in no file and no restore; altered certificates fail"),
    gate("metrics", Py("metrics"), &[Binary], "the values and the bound of metrics, their history, hot shards and keys"),
    gate("alerts", Py("alerts"), &[Binary], "alert rules, silences, failing receivers, and the hand-over of the evaluator"),
    gate("trials", Cases("test_trials.py"), &[Binary], "a stalled log pipe, a slow disk and a crash loop are named; trials store nothing"),
    gate("damage", Py("disks damage"), &[Binary], "a corrupt log, corrupt tables, an emptied data directory"),
    gate("disk-reserve", Cases("test_disk_reserve.py"), &[Etcd, Binary], "disks without free space refuse writes, and serve reads and removals"),
    gate("bad-bits", Cases("test_bad_bits.py"), &[Binary], "damaged tables on two and on all nodes: repair, alert and runbook"),
    gate("backups", Py("backups"), &[PythonClients, Binary], "backups into folders: failover, retention, a gap, damage, wrong keys"),
    gate("archive", Cases("test_archive.py"), &[Binary], "proofs of restorability, removed objects, packs, the grace period, shared destinations"),
    gate("forks", Cases("test_forks.py"), &[PythonClients, Binary], "a copied or reverted cluster shares no timeline; restores and standbys choose a history"),
    gate("restore", Py("restore"), &[PythonClients, Binary], "restores into a namespace and a new cluster; refusals, kills, revisions"),
    gate("shredding", Py("shredding"), &[PythonClients, Binary], "an erased subject is in no backup and no restore; regions bind backups"),
    gate("rollback", Cases("test_rollback.py"), &[PythonClients, Etcd, Binary], "revocations outlive a rollback; a copy escapes a retention rule"),
    gate("replicas", Cases("test_replicas.py"), &[Redis72, Redis88, Valkey91, PythonClients, Binary], "Redis and Valkey follow a namespace through kills, resizes and breaks"),
    gate("same-answers", Cases("test_same_answers.py"), &[Valkey91, PythonClients, Binary], "uneven data, scripts and messages on one shard and on eight, beside Valkey"),
    gate("growth", Cases("test_growth.py"), &[PythonClients, Binary], "a `single` namespace grows, shrinks and stays one server, with the other features on"),
    gate("grown-trouble", Cases("test_grown_trouble.py"), &[PythonClients, Binary], "expiry, a dead shard and uneven shards harm no other request of a grown namespace"),
    gate("grown-scripts", Cases("test_scripts_across_shards.py"), &[PythonClients, Binary], "scripts and small requests on eight shards: true values, linear cost"),
    gate("grown-pipelines", Cases("test_grown_pipelines.py"), &[Binary], "validated reads, shared transactions, order by key and idle blocked clients"),
    gate("order", Cases("test_order.py"), &[PythonClients, Binary], "messages, long pipelines, scans, scripts and client caches, on one shard and on several"),
    gate("standby", Cases("test_standby.py"), &[PythonClients, Binary], "a standby follows and is promoted; one writer for an archive; drills"),
    gate("import-aof", Py("import_aof"), &[PythonClients, Redis, Binary], "append-only files import as Redis loads them"),
    gate("buckets", Cases("test_buckets.py"), &[OpenSsl, Binary], "archive tiers, kept subject keys and expiring credentials, on a bucket in memory"),
    gate("outside", Cases("test_outside.py"), &[OpenSsl, Strace, Binary], "the outgoing proxy, certificates of stores and client ports, folders without hard links"),
    gate("balancers", Cases("test_balancers.py"), &[Binary], "late PROXY headers, silent connections within the limits, keepalive"),
    gate("boot", Cases("test_boot.py"), &[Faketime, Binary], "a late key file, a clock that is behind, a directory of a larger machine"),
    gate("chart", Py("chart"), &[Helm, Binary], "the Helm chart renders, and wrong values fail with their name"),
    gate("export", Py("export"), &[PythonClients, Redis, Binary], "RDB exports load in Redis; their limits, refusals and logins"),
    gate("bench", Py("bench"), &[Binary], "polder bench: each port, logins, Ctrl-C and bad input; it leaves no key behind"),
    gate("recovery", Py("recovery"), &[PythonClients, Binary], "two of five nodes go on after losing the majority"),
    gate("follower-reads", Cases("test_follower_reads.py"), &[Binary], "a follower answers a pipeline of reads after one confirmation"),
    gate("confirmed-reads", Cases("test_confirmed_reads.py"), &[Binary], "without lease reads, a leader that is cut off serves no read"),
    gate("eviction", Py("eviction"), &[Binary], "a full cache whose leader is killed"),
    gate("splits", Py("splits quick"), &[PythonClients, Binary], "splits and merges under load, then kill -9 of all nodes"),
    gate("pubsub", Py("pubsub quick"), &[PythonClients, Binary], "channels across nodes, a subscriber that does not read"),
    gate("command-line", Cases("test_command_line.py"), &[Redis, Binary], "new and earlier names, printed hints, omitted options"),
    gate("manual", Cases("test_manual.py"), &[MdBook, Redis, Etcd, Curl, Dig, Binary], "the book builds, its links and examples work, its reference is current"),
    gate("etcd-answers", Py("etcd_answers"), &[Etcd, EtcdClients, Binary], "answers of 70 MB on small nodes, beside etcd").alone(),
    gate("memory", Py("memory"), &[Etcd, Binary], "large requests and replies on a small budget; long reads").alone(),
    gate("large", Py("large"), &[Binary], "long keys and members and large strings, also after kill -9").alone(),
    gate("bad-input", Py("bad_input"), &[Binary], "malformed, oversized and foreign input; misbehaving clients").alone(),
    gate("fair-shares", Py("fair_shares"), &[Binary], "heavy tenants are paced, and lease renewals and admin requests get through").alone(),
    gate("chaos", Py("chaos"), &[Redis, Etcd, Binary], "polder chaos: a local run, the user's commands, refusals, Ctrl-C, undecided runs").alone(),

    long("docs", Check(&[lints::documentation]), &[], "rustdoc without warnings"),
    long("deny", Check(&[lints::licences, lints::advisories]), &[CargoDeny], "licences and advisories of dependencies"),
    long("macos", Check(&[lints::clippy_for_macos]), &[MacosTarget], "all Rust targets type-check for Apple silicon"),
    long("oldest-rust", Check(&[portability::oldest_rust]), &[OldestRust], "all Rust targets type-check with the oldest supported Rust"),
    long("unit-fresh", Check(&[runners::rust_tests_with_fresh_seed]), &[], "all Rust tests with a fresh seed for property tests"),
    long("sim-fresh", Check(&[runners::simulate_fresh_seeds]), &[], "the simulator with fresh seeds"),
    long("mutants", Check(&[mutants::hunt_all]), &[], "the simulator catches each planted fault"),
    long("fuzz", Check(&[runners::fuzz]), &[CargoFuzz], "each fuzz target, briefly"),
    long("nemesis", Faults(""), &[Root, Namespaces, FaultTools, Binary, Nemesis],
        "the simulator's workloads against real processes, with every fault"),
    long("nemesis-long", Faults("--runs 6 --seconds 250 --overlap"), &[Root, Namespaces, FaultTools, Binary, Nemesis],
        "the same on clusters of three and five, with overlapping faults"),
    long("chaos-redis", Py("chaos_redis"), &[Root, Namespaces, FaultTools, Redis, Etcd, Binary],
        "polder chaos reports the writes that a Redis Cluster loses; etcd passes"),
    long("chaos-docker", Py("chaos_docker"), &[Root, Docker, Binary], "polder chaos on the Compose cluster: every fault, and Ctrl-C"),
    long("chaos-kubernetes", Py("chaos_kubernetes"), &[Root, Docker, KubernetesCluster, Helm, Binary],
        "polder chaos on the chart: every fault, Ctrl-C, and faults without effect"),
    long("chaos-mutant", Py("chaos mutant"), &[Binary, Mutant], "polder chaos reports the writes that a broken Polder loses"),
    long("access-timed", Py("access"), &[Binary], "`access`, with a bound on the time until a changed user is in force"),
    long("identity-timed", Py("identity"), &[Binary], "`identity`, with a bound on the time of a revocation"),
    long("tls-timed", Py("tls"), &[PythonClients, Redis, Etcd, OpenSsl, Binary], "`tls`, with a bound on the time until a revoked certificate loses its connections"),
    long("idempotency", Py("idempotency"), &[Binary], "no request with an idempotency key runs twice while nodes are killed"),
    long("shop", Py("shop"), &[Binary], "examples/shop loses no login or order while each of its processes is killed"),
    long("kills-long", Py("kills"), &[Binary], "twenty kills and ten pauses, with bounds on failover time"),
    long("failover-long", Py("failover"), &[Binary], "twenty leader kills that no client notices"),
    long("jobs", Py("jobs"), &[JobQueues, Binary], "Celery and Sidekiq through leader kills; a job of 1 MB"),
    long("pressure", Py("pressure"), &[Root, Binary], "a rolling restart, stalled and slow disks"),
    long("memory-limited", Py("memory limited"), &[Root, Etcd, Binary], "heavy loads on nodes limited to 1 GiB"),
    long("disks", Py("disks"), &[Root, Binary], "full disks, a lagging replica, every kind of corruption"),
    long("cluster-check", Cases("test_cluster_check.py"), &[Binary], "waiting for the result of a consistency check"),
    long("bad-files", Cases("test_bad_files.py"), &[Strace, Binary], "lost and unreadable tables, damaged metadata and long keys on two nodes"),
    long("full-disks", Cases("test_full_disks.py"), &[Root, Etcd, Binary], "a full cluster serves reads and removals, and takes writes again"),
    long("alerts-faults", Py("alerts faults"), &[Root, Alertmanager, Binary], "a kill, a full disk and a lost majority reach a webhook and Alertmanager"),
    long("lost-files", Check(&[runners::lost_files]), &[], "every file lost or cut, after each kind of stop"),
    long("checks-partition", Py("checks_partition"), &[Root, Namespaces, FaultTools, Binary],
        "a node that is cut off marks no healthy instance as down"),
    long("partial-faults", Cases("test_partial_faults.py"), &[Root, Namespaces, FaultTools, Binary],
        "lost large packets, one-way loss, flapping, no inodes and a read-only disk are named"),
    long("xfs", Cases("test_xfs.py"), &[Root, Xfs, Binary], "finished tables take no more than their size on XFS"),
    long("lost-dns", Cases("test_lost_dns.py"), &[Root, Namespaces, Binary], "nodes restart and find their peers while no name resolves"),
    long("links", Py("links"), &[Namespaces, FaultTools, Binary], "peer links heal when an address drops all packets"),
    long("connections", Py("bad_input idle"), &[Binary], "10,000 idle connections"),
    long("tls-idle", Py("tls_idle"), &[Binary], "10,000 idle TLS connections within the memory budget"),
    long("admin-api-fuzz", Py("admin_api_fuzz"), &[Schemathesis, Binary], "schemathesis against the OpenAPI description"),
    long("tcl", Py("tcl"), &[Tcl, ValkeySource, Binary], "all of Valkey's own tests that apply"),
    long("suites", Py("suites all"), &[ClientSuites, Etcd, EtcdClientSuite, Binary], "the test suites of redis-py, RQ, django-redis and two etcd clients"),
    long("suites-kills", Py("suites kills"), &[ClientSuites, Binary], "RQ and django-redis while leaders are killed"),
    long("kazoo", Py("kazoo_suite"), &[KazooSuite, Binary], "the test suite of kazoo, a client of ZooKeeper"),
    long("zookeeper-import", Cases("test_zookeeper_import.py"), &[ZooKeeper, Binary], "an ensemble that was written under load is imported, live and from its files"),
    long("zookeeper-reference", Cases("test_zookeeper_reference.py"), &[ZooKeeper, Binary], "the same random and scripted requests to Polder and to ZooKeeper"),
    long("bullmq", Py("bullmq"), &[BullMq, Binary], "an application on BullMQ, also while leaders are killed"),
    long("tcl-grown", Py("grown tcl"), &[Tcl, ValkeySource, Binary], "Valkey's own tests on 8 shards"),
    long("suites-grown", Py("grown suites standalone"), &[ClientSuites, Binary], "the test suites of redis-py, RQ and django-redis on 8 shards"),
    long("jobs-grown", Py("grown jobs"), &[JobQueues, Binary], "Celery and Sidekiq on 8 shards, through leader kills"),
    long("bullmq-move", Py("bullmq_move"), &[BullMq, Redis88, PythonClients, Binary], "a running BullMQ application moves in from Redis, and back"),
    long("bullmq-grown", Py("grown bullmq"), &[BullMq, Binary], "BullMQ on 8 shards, through leader kills"),
    long("cost-kills", Py("cost kills"), &[Binary], "metered usage against the clients' counts, while leaders are killed under steady load"),
    long("session-stores", Py("session_stores"), &[SessionStores, Binary], "the Redis session stores of Django and Express, through a leader kill and a partition"),
    long("redis-tools", Py("redis_tools"), &[BullMq, PythonClients, RedisExporter, Binary],
        "Sentinel clients, Socket.IO, BullMQ and redis_exporter across nodes"),
    long("console-large", Py("console_large"), &[Browser, Binary], "the console with a million keys or members, a thousand shards, and a drain"),
    long("prometheus", Py("prometheus"), &[PrometheusServer, Binary], "Prometheus scrapes a secure cluster; rules and dashboards"),
    long("oidc", Py("oidc"), &[Etcd, OidcProvider, Browser, Binary], "logins with a real OIDC provider on all ports and in the console; bad tokens"),
    long("same-answers-long", Cases("test_same_answers_long.py"), &[Valkey91, PythonClients, Binary], "the same with fresh seeds, and eight resizes with leader kills"),
    long("torn-transactions", Cases("test_torn_transactions.py"), &[Binary], "a recovery names the shards with torn transactions, and leaves no lock"),
    long("archive-accidents", Cases("test_archive_accidents.py"), &[Root, Faketime, Binary], "a schedule under clock steps and full disks"),
    long("total-loss", Cases("test_total_loss.py"), &[PythonClients, Redis, Etcd, Binary], "the manual's commands bring a destroyed cluster back whole"),
    long("regions-manual", Cases("test_regions_manual.py"), &[PythonClients, Binary], "the manual's steps for a region that is cut off, lost as predicted, and rebuilt"),
    long("clouds", Cases("test_clouds.py"), &[CloudStores, Minio, Curl, Binary], "backups and restores on Azurite, a GCS emulator and MinIO, also through a proxy"),
    long("issuers", Cases("test_issuers.py"), &[Kubernetes, OidcProvider, Binary], "a pod's token from kube-apiserver and a person's token log in"),
    long("backups-s3", Py("backups_s3"), &[Minio, PythonClients, Binary], "a schedule on MinIO under kills, a split and store faults; restores"),
    long("forks-s3", Cases("test_forks_s3.py"), &[Minio, PythonClients, Binary], "a cluster and its copy write to one bucket of MinIO"),
    long("key-rotation", Py("key_rotation"), &[Moto, Vault, Binary], "keys in files, KMS and Vault rotated under load, with kill -9"),
    long("standby-faults", Cases("test_standby_faults.py"), &[Minio, PythonClients, Binary], "a standby through erasures, gaps, outages and kills"),
    long("expiry", Cases("test_expiry.py"), &[Vault, Binary], "key versions and tokens of Vault, and certificates that run out"),
    long("queues", Py("queues"), &[Binary], "lists, streams and scripts as queues while leaders are killed"),
    long("unicode", Py("unicode"), &[Redis, UnicodeData, Binary], "UnicodeData.txt by redis-cli --pipe, kill -9 of all"),
    long("clients", Py("clients"), &[PythonClients, Redis, RustClient, Binary], "redis-benchmark, redis-py, redis-rs"),
    long("pubsub-long", Py("pubsub"), &[PythonClients, Binary], "channels across nodes, with 100,000 subscriptions"),
    long("pubsub-routing", Py("pubsub_routing"), &[Binary], "messages go only to nodes with a subscriber"),
    long("namespaces-many", Py("namespaces_many"), &[Binary], "1,000 namespaces, used, restarted and deleted"),
    long("pause", Py("pause"), &[Binary], "CLIENT PAUSE holds on every node"),
    long("caching", Py("caching"), &[Binary], "client-side caches are told of every change"),
    long("import", Py("import_redis"), &[PythonClients, Redis, Binary], "a live redis-server and its RDB file"),
    long("import-later", Py("import_later"), &[PythonClients, Redis88, Valkey91, Binary], "every type from Redis 8.8 and Valkey 9.1"),
    long("export-later", Py("export_later"), &[PythonClients, Redis, Redis72, Redis88, Valkey91, Binary], "RDB exports load in Redis 8.8 and Valkey 9.1"),
    long("later-commands", Py("later_commands"), &[Redis72, Redis88, Valkey91, Binary], "newer commands beside the servers that define them"),
    long("differential", Py("differential"), &[Etcd, Redis72], "random requests beside real etcd and Redis"),
    long("etcd-3.4", Py("etcd_commands"), &[Etcd, Binary], "every command of etcdctl 3.4, beside etcd"),
    long("etcd-3.5", Py("etcd_commands"), &[LaterEtcd, Binary], "every command of etcdctl 3.5, beside etcd"),
    long("etcd-bad-input", Py("etcd_bad_input"), &[Etcd, Binary], "oversized, wrong and abandoned requests; no leader"),
    long("etcd-snapshot", Py("etcd_snapshot"), &[Etcd, Binary], "snapshots to and from a real etcd"),
    long("etcd-users", Py("etcd_users"), &[Etcd, Binary], "etcd's users, roles and permissions"),
    long("etcd-keyspaces", Py("etcd_keyspaces"), &[Etcd, Binary], "keyspaces with their own users, quota and history"),
    long("etcd-large", Py("etcd_large"), &[Binary, Load], "a keyspace larger than the nodes' memory"),
    long("etcd-answers-huge", Py("etcd_answers huge"), &[EtcdClients, Binary], "an answer of 2 GiB on small nodes"),
    long("etcd-many", Py("etcd_many"), &[Etcd, Binary, Load], "10,000 watchers and 100,000 leases on one node"),
    long("etcd-perf", Py("etcd_perf"), &[Etcd, Binary], "etcdctl check perf, small and medium"),
    long("patroni", Py("patroni"), &[Root, Namespaces, FaultTools, Patroni, Binary], "Patroni never has two primaries"),
    long("patroni-users", Py("patroni users"), &[Root, Namespaces, FaultTools, Patroni, Binary], "the same with a login"),
    long("dns-clients", Py("dns_clients"), &[Namespaces, Dig, CoreDns, HaProxy, Binary], "DNS on a wildcard address, through CoreDNS, and for HAProxy"),
    long("consul-schedulers", Py("consul_schedulers"), &[Root, Namespaces, Nomad, OpenTofu, Consul, HaProxy, Binary],
        "OpenTofu and two Nomad agents behind HAProxy, through a leader's kill"),
    long("consul-consumers", Py("consul_consumers"), &[Root, Namespaces, UpstreamPrometheus, Traefik, HaProxy, Patroni, Binary],
        "Prometheus, Traefik, HAProxy and Patroni on the registry, with kills"),
    long("zookeeper-consumers", Py("zookeeper_consumers"), &[Root, Namespaces, FaultTools, ZooKeeper, Jdk, ClickHouse, Patroni, Binary],
        "zkCli, Curator, ClickHouse and Patroni on the ZooKeeper port, with kills"),
    long("kubernetes", Py("kubernetes"), &[Kubernetes, Binary], "a kube-apiserver loses no object in restarts"),
    long("kubernetes-move", Py("kubernetes_move"), &[Kubernetes, Etcd, Binary], "a running control plane moves from etcd; kubeadm's checks"),
    long("kube-harness", Py("kube_harness"), &[Root, KubernetesCluster, Curl, Python],
        "the Kubernetes cluster of the tests works, and leaves nothing behind"),
    long("helm", Py("helm"), &[Root, Docker, KubernetesCluster, Helm, Binary],
        "the chart and its controller scale, upgrade and repair a cluster under load"),
    long("secure-hosts", Py("secure_hosts"), &[Root, Namespaces, PythonClients, Etcd, Kubernetes, Binary],
        "three hosts from polder init; their links carry no plain text"),
    long("placement", Py("placement"), &[PythonClients, Binary], "a lost node, a drain and a lost zone, under load"),
    long("operations", Py("operations"), &[PythonClients, Binary], "more replicas, a new address, repair, scaling"),
    long("replacing-hosts", Cases("test_replacing_hosts.py"), &[Root, Namespaces, Binary], "joining and replacing at an address that is not loopback"),
    long("clones-partial", Cases("test_clones_partial.py"), &[Strace, Binary], "clones from several copies, with missing shards or sites, and after kills"),
    long("joining", Py("joining"), &[Binary], "join tokens; cloned and foreign nodes are refused"),
    long("splits-long", Py("splits"), &[PythonClients, Binary], "more splits and merges, under full load"),
    long("soak", Cases("test_soak.py"), &[PythonClients, Etcd, Binary], "an hour of load and faults with everything on; resource use levels off"),
    long("install", Py("install"), &[Redis, UnicodeData, Packages], "the tarball, the .deb and cargo install"),
    long("docker", Py("docker"), &[Root, Docker, PythonClients, Redis, Etcd, Curl, PrometheusServer, Shipped],
        "the image and Compose under a real engine: faults, monitoring, 256 MiB and half a core"),
    long("pgo", Check(&[pgo::check]), &[LlvmTools, Python], "the profile-guided build of releases, and the simulator on it"),
    long("release-artifacts", Py("release_artifacts"), &[Root, Docker, Helm, ReleaseTools, Curl, Binary],
        "a release is made, signed, verified, and pushed to a registry"),
    long("migration-full", Py("migration full-disk"), &[Root, Binary], "an engine that cannot be migrated for lack of space"),
    long("traces-mixed", Py("traces mixed"), &[OtlpMessages, Binary, Released("c818b2e")], "tracing beside a node that has none"),
    long("upgrade", Py("upgrade"), &[Binary, Released("e420d3f3")], "a rolling upgrade from the last release, under load"),
    long("upgrade-clocks", Cases("test_upgrade_clocks.py"), &[Faketime, Binary, Released("291a39f8")], "an upgrade heals shards whose time is ahead"),
    long("upgrade-sites", Cases("test_upgrade_sites.py"), &[PythonClients, Binary, Released("e420d3f3")], "sites of the last release upgrade with unmerged writes"),
    long("upgrade-first", Py("upgrade"), &[Binary, Released("c818b2e")], "a rolling upgrade from the first release"),
    long("upgrade-second", Py("upgrade"), &[Binary, Released("291a39f8")], "a rolling upgrade from the second release"),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// The gate only prints measured times.
    #[test]
    fn a_long_part_judges_each_time_bound_of_the_gate() {
        let has_bound = |module: &&str| {
            let path = crate::shell::root().join(format!("tests/e2e/{module}.py"));
            std::fs::read_to_string(path).is_ok_and(|source| source.contains(".within("))
        };
        let timed = Vec::from_iter(PARTS.iter().flat_map(Part::modules).filter(has_bound));
        assert!(timed.contains(&"access"));
        for module in timed {
            assert!(long_parts().any(|part| part.modules().contains(&module)), "no long part runs {module}");
        }
    }
}
