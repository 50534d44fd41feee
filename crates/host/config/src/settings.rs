//! The table of settings.

use super::LogFormat;
use super::kind::Kind;
use std::time::Duration;

/// One setting.
pub(super) struct Setting {
    /// Dotted key, as in the TOML file.
    pub key: &'static str,
    /// What its value looks like.
    pub kind: Kind,
    /// The default, written as in the environment or after `--set`.
    pub default: &'static str,
    /// What it means.
    pub doc: &'static str,
}

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// More threads than this are a typing error.
const THREADS_MAX: u64 = 1024;
/// The shortest election timeout that survives the pauses of an ordinary machine.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// The policies of Redis for `maxmemory`.
const POLICIES: &[&str] = &[
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

/// The choices of `tls.clients` and `tls.peers`.
const TLS_MODES: &[&str] = &["auto", "off", "allow", "prefer", "require"];

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

const fn duration(min: Duration, max: Duration) -> Kind {
    Kind::Duration { min, max }
}

const fn size(min: u64, max: u64) -> Kind {
    Kind::Size { min, max }
}

const fn row(key: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Setting {
    Setting { key, kind, default, doc }
}

/// Every setting, in the order of the annotated default file: top-level keys first, then table by table.
#[rustfmt::skip]
pub(super) const SETTINGS: &[Setting] = &[
    row("node", Kind::Count { min: 1, max: u32::MAX as u64 }, "1",
        "ID of this node; unique in the cluster, never reused for another data directory. A gateway derives it from its advertised peer address unless it is set."),
    row("role", Kind::OneOf(&["all", "gateway", "storage", "control"]), "all",
        "What this node holds. all: any shard. storage: data shards. control: the system shard. gateway: no shard and no files; it needs join.address. Every role serves clients."),
    row("cluster", Kind::Name, "polder",
        "Name of the cluster. A node refuses peers and data directories of a cluster with another name."),
    row("data_dir", Kind::Path, "polder-data/node",
        "Where the log and the data live. Created if it is missing. A gateway has none. A relative path is relative to the working directory; a leading $CONFIG_DIR stands for the configuration file's folder."),
    row("advertise_host", Kind::HostOrEmpty, "",
        "Name or IP address under which others reach this node, with the ports of [listen]. For a node without a [peers.N] table of its own. Empty: the addresses of [listen]."),
    row("zone", Kind::NameOrEmpty, "",
        "Failure domain of this node (rack, availability zone); replicas are spread over zones."),
    row("region", Kind::NameOrEmpty, "",
        "Region of this node, such as eu-west. `polder namespace set --region` constrains a namespace to regions."),
        row("when_unavailable", Kind::OneOf(&["close", "error"]), "close",
        "What a standalone Redis client gets when its shard has no leader or its node stops. close: a closed connection, which client libraries recover from. error: CLUSTERDOWN, TRYAGAIN or UNKNOWNOUTCOME, as cluster clients always do."),
    row("protected_mode", Kind::Bool, "true",
        "Serve clients of other machines only once the default user has a password, refuse to listen for anything else beyond loopback, and refuse HTTP requests with a foreign Host or Origin. Set to false only in a network where every machine may read and write everything."),
    row("sentinel_mode", Kind::Bool, "false",
        "Report the role of a replica on nodes that do not lead, list them in SENTINEL REPLICAS, and send +switch-master to pattern subscribers too. Sentinel clients find the leader without it. Set it alike on all nodes."),
    row("databases", Kind::Count { min: state::DATABASES as u64, max: state::DATABASES_MAX as u64 }, "16",
        "Redis databases of each namespace that is not sharded. Set it alike on all nodes. Lowering it deletes nothing: the keys of higher databases still expire, and are exported and backed up."),
    row("workers", Kind::CountOrAuto { min: 1, max: THREADS_MAX }, "auto",
        "Workers; each owns some shards and one log. auto: one for two cores."),
    row("io_threads", Kind::CountOrAuto { min: 1, max: THREADS_MAX }, "auto",
        "Threads for connections, peer links and HTTP. auto: one for each core."),
    row("join.address", Kind::EndpointOrEmpty(super::PEER_PORT), "",
        "The peer address of any member, which replaces the list of peers for a joining node. Used only while data_dir is empty."),
    row("join.http", Kind::EndpointOrEmpty(super::HTTP_PORT), "",
        "In a cluster with TLS, the HTTP address of the member that signs this node's certificate. Empty: the host of join.address, 1000 ports higher."),
    row("join.token", Kind::TokenOrEmpty, "",
        "A join token from `polder cluster token`. It admits this node once, and supplies `node` and `cluster` unless they are set. A token from `--gateways` is reusable and implies the role gateway. In a cluster with TLS it also pins the CA, and gets this node its certificate. To keep it out of files, use POLDER_JOIN_TOKEN."),
    row("join.inherit", Kind::Bool, "true",
        "A joining node inherits the cluster's shared settings that it does not set itself, and is refused if it cannot use them or would store an encrypted cluster's data in plain text. false: it runs with its own settings only."),
    row("listen.redis", Kind::Address, "127.0.0.1:6379",
        "Redis protocol: namespace `default`, with multi-key commands on any keys, and SELECT."),
    row("listen.redis_cluster", Kind::Address, "127.0.0.1:7379",
        "Redis Cluster protocol: namespace `cluster`, 16,384 slots over many shards."),
    row("listen.peer", Kind::Address, "127.0.0.1:8379",
        "Traffic between the nodes of the cluster."),
    row("listen.http", Kind::Address, "127.0.0.1:9379",
        "HTTP: /livez, /readyz, /status, /metrics; and the admin API."),
    row("listen.etcd", Kind::Address, "127.0.0.1:2379",
        "etcd's protocol: gRPC and JSON, namespace `coordination`."),
    row("listen.consul", Kind::AddressOrEmpty(8500), "",
        "Consul's HTTP API: services, health checks, keys and locks. Empty: off."),
    row("listen.dns", Kind::AddressOrEmpty(8600), "",
        "DNS for healthy service instances, over UDP and TCP. It has no login and no TLS, whatever protected_mode, auth.required and tls.clients say. Empty: off."),
    row("http.allowed_hosts", Kind::Hosts, "",
        "Names that HTTP requests may have as their Host in protected mode, besides IP addresses, localhost and the names that this node announces. Applies to listen.http, listen.etcd and listen.consul."),
    row("http.remote_data", Kind::Bool, "false",
        "Without auth.required, let other machines use the console's data browser without a login, as far as the Redis and etcd ports would serve them."),
    row("http.allowed_origins", Kind::Origins, "",
        "Origins of web pages that may send requests to listen.http, listen.etcd and listen.consul in protected mode."),
    row("tls.cert", Kind::FileOrEmpty, "",
        "This node's certificate in PEM, followed by any intermediate CAs. Setting it turns TLS on. Relative paths are relative to the configuration file. Changed files are loaded without a restart."),
    row("tls.key", Kind::FileOrEmpty, "",
        "The certificate's private key, not encrypted. Empty: it is in the file of tls.cert."),
    row("tls.ca", Kind::FileOrEmpty, "",
        "The CAs that issue the certificates of nodes and clients. The file may hold several."),
    row("tls.crl", Kind::FileOrEmpty, "",
        "Certificate revocation lists. A listed certificate is refused, and its open connections end."),
    row("tls.clients", Kind::OneOf(TLS_MODES), "auto",
        "TLS on the Redis, etcd, Consul and HTTP ports. allow: TLS and plain text on the same port. prefer: the same, and TLS is announced. require: TLS only. auto: require if tls.cert is set, otherwise off."),
    row("tls.peers", Kind::OneOf(TLS_MODES), "auto",
        "Mutual TLS between nodes. allow: accept TLS and plain text, dial in plain text. prefer: accept both, dial with TLS. require: TLS only. auto: require if tls.cert is set, otherwise off."),
    row("tls.peer_names", Kind::CertificateNames, ::tls::NODE_NAME,
        "A certificate is a node's only if one of these is its common name, or a DNS name or URI among its alternative names."),
    row("tls.ca_grace", duration(ms(0), ms(365 * 24 * 3_600_000)), "1h",
        "How long connections stay open after their CA was removed from tls.ca. New ones are refused at once."),
    row("tls.ca_key", Kind::FileOrEmpty, "",
        "The CA's private key. With it, this node signs the certificates of nodes that join with a token, and renews those of all nodes."),
    row("tls.renew", Kind::Bool, "true",
        "Renew a tls.cert that Polder issued when a third of its lifetime is left. Some node must have tls.ca_key, and the file's folder must be writable."),
    row("auth.required", Kind::Bool, "false",
        "Serve no client without credentials on any port, whatever the default user allows, and check admin rights on the HTTP port. Set it alike on all nodes."),
    row("auth.root_password_file", Kind::FileOrEmpty, "",
        "A file with the password of the built-in superuser root on this node. Read at start. Empty: root logs in by certificate only."),
    row("oidc.issuer", Kind::Text, "",
        "The URL of an OpenID Connect provider, exactly as in the claim iss. Its JWTs then log clients in on every port."),
    row("oidc.audience", Kind::Text, "",
        "The value that a token's claim aud must contain."),
    row("oidc.groups_claim", Kind::Text, "groups",
        "The claim that lists a user's groups: its name, or a dotted path such as realm_access.roles."),
    row("oidc.roles", Kind::RoleMappings, "",
        "The roles that groups get. The group * matches every token. A token without a role is refused."),
    row("oidc.client_id", Kind::Text, "",
        "The console's client ID at the provider. With it, the console offers a login through the provider."),
    row("oidc.client_secret_file", Kind::FileOrEmpty, "",
        "A file with that client's secret. Empty: it is a public client."),
    row("oidc.scopes", Kind::Text, "openid",
        "The scopes that the console asks for, separated by spaces. Some providers need one for the groups."),
    row("oidc.ca", Kind::FileOrEmpty, "",
        "The CAs of the provider's HTTPS certificate. Empty: those of the system."),
    row("encryption.key", Kind::MasterKeyOrEmpty, "",
        "The master key. Setting it encrypts this node's files, existing ones in the background; the node then never starts without it. Relative paths are relative to the configuration file."),
    row("encryption.previous_keys", Kind::MasterKeys, "",
        "Earlier master keys. They only decrypt: a node whose data keys one of them wraps rewraps those with encryption.key."),
    row("encryption.check_interval", duration(ms(1_000), ms(24 * 3_600_000)), "1m",
        "How often the node tries its master key and those of running backups. A failure raises the alert master-key-failing."),
    row("namespaces.cluster.shards", Kind::Count { min: 1, max: cluster::SHARDS_MAX as u64 }, "16",
        "Initial number of shards of namespace `cluster`. Used only at bootstrap. The same on every node."),
    row("namespaces.cluster.maxmemory", size(0, 1024 * GIB), "0B",
        "Size limit of the keys and values in namespace `cluster`. 0: no limit. CONFIG SET maxmemory overrides it. The same on every node."),
    row("namespaces.cluster.maxmemory_policy", Kind::OneOf(POLICIES), "noeviction",
        "The eviction policy at that limit. With noeviction, writes are refused instead."),
    row("namespaces.coordination.quota", size(MIB, 1024 * GIB), "100GiB",
        "Default size limit of an etcd namespace, including history. At the limit, writes are refused; deletions and compaction still work. The same on every node."),
    row("namespaces.default.maxmemory", size(0, 1024 * GIB), "0B",
        "Size limit of namespace `default`. It works like that of `cluster`."),
    row("namespaces.default.maxmemory_policy", Kind::OneOf(POLICIES), "noeviction",
        "The eviction policy at that limit."),
    row("registry.namespaces", Kind::Labels, "registry",
        "The namespaces that hold a service registry; each is created at its first use. The first serves requests that name none. Set all of [registry] alike on all nodes."),
    row("registry.datacenter", Kind::Label, "dc1",
        "The datacenter's name in Consul's API and in DNS names."),
    row("registry.domain", Kind::Domain, "consul",
        "The domain that listen.dns answers for, as in web.service.consul."),
    row("registry.dns_ttl", duration(ms(0), ms(24 * 3_600_000)), "0s",
        "How long resolvers may cache a DNS answer, in whole seconds. A failed instance gets traffic for so much longer."),
    row("registry.checks.allow", Kind::AddressRanges, "*",
        "The addresses that HTTP, TCP and gRPC health checks may reach. Link-local addresses, cloud metadata addresses and Polder's own ports are refused unless an entry lies wholly inside one of them. Empty: none."),
    row("registry.checks.deny", Kind::AddressRanges, "",
        "Addresses that health checks may not reach, whatever registry.checks.allow says."),
    row("registry.checks.ca", Kind::FileOrEmpty, "",
        "The CAs of the certificates of health-check targets, in PEM. Empty: those of the system."),
    row("etcd.max_txn_ops", Kind::Count { min: 1, max: 65_536 }, "128",
        "Comparisons, and operations per branch, in one etcd transaction; etcd's --max-txn-ops. The same on every node."),
    row("etcd.max_request_bytes", size(64 * 1024, 32 * MIB), "1536KiB",
        "Size of one etcd request; etcd's --max-request-bytes. The same on every node."),
    row("etcd.watch_progress_notify_interval", duration(ms(100), ms(24 * 3_600_000)), "10m",
        "How often a watcher that asked for progress notifications gets one while it has no events; etcd's --watch-progress-notify-interval."),
    row("raft.tick", duration(ms(5), ms(1_000)), "50ms",
        "The resolution of Raft's timers. At most raft.heartbeat."),
    row("raft.heartbeat", duration(ms(20), ms(10_000)), "100ms",
        "The interval between a leader's heartbeats. Less than half of raft.lease."),
    row("raft.lease", duration(ms(50), ms(30_000)), "250ms",
        "How long a leader may serve reads locally after sending a heartbeat that a majority acknowledged. Shorter than vote_guard: the difference covers clock drift."),
    row("raft.vote_guard", duration(ms(60), ms(45_000)), "350ms",
        "How long a follower refuses to vote after a message from its leader, even if their connection broke. Failover after a crash takes about this long. Shorter than election_timeout."),
    row("raft.election_timeout", duration(ELECTION_TIMEOUT_MIN, ms(60_000)), "1s",
        "How long a follower waits for a heartbeat before it starts an election. At least 300ms."),
    row("placement.repair_after", duration(ms(1_000), ms(24 * 3_600_000)), "30s",
        "How long a node may be unreachable before its replicas are rebuilt on other nodes. Set it longer than a restart takes."),
    row("placement.moves", Kind::Count { min: 0, max: 1_000 }, "2",
        "Maximum number of concurrent shard moves; repairs wait only for other repairs. 0 turns off automatic moves, repairs and splits."),
    row("placement.bandwidth", size(MIB, 1024 * GIB), "256MiB",
        "Maximum bytes per second that a node receives for new replicas. A lower rate leaves more network and disk bandwidth to clients, but slows repairs."),
    row("placement.split_above", size(0, 1024 * GIB), "0B",
        "The size above which a shard of namespace `cluster` is split online. Values below 256MiB count as 256MiB. 0 turns off splitting by size. The same on every node."),
    row("placement.split_above_rate", Kind::Count { min: 0, max: 100_000_000 }, "0",
        "The requests per second, averaged over a minute, above which a shard is split to halve its load. 0 turns off splitting by load. The same on every node."),
    row("placement.merge", Kind::Bool, "false",
        "Merge neighbouring shards of namespace `cluster` that are both small and idle, down to its initial number of shards. The same on every node."),
    row("placement.check_every", duration(ms(0), ms(365 * 24 * 3_600_000)), "1d",
        "How often the replicas of each shard are compared in the background. A damaged one is rebuilt from the majority. 0: only on `polder cluster check`."),
    row("limits.max_clients", Kind::Count { min: 1, max: 1_000_000 }, "10000",
        "Maximum connections on both Redis ports together; further ones get an error and are closed. The etcd port accepts the same number, the Consul port five times as many, and the HTTP port up to 4096. A low open-file limit reduces all of these."),
    row("limits.client_output_buffer", size(MIB, 16 * GIB), "128MiB",
        "Maximum size of a client's unread replies; beyond it the client is disconnected. Allow twice the largest value."),
    row("limits.connection_queue", Kind::Count { min: 1, max: 1_000_000 }, "1024",
        "Maximum commands in progress on one connection. At the limit, the node stops reading from it."),
    row("limits.worker_queue", Kind::Count { min: 16, max: 10_000_000 }, "65536",
        "Maximum requests queued for one worker. Further commands get BUSY."),
    row("limits.peer_queue", size(MIB, 16 * GIB), "160MiB",
        "Maximum bytes queued for one peer, for each kind of message. Beyond it, the oldest Raft messages are dropped and resent, and requests are refused."),
    row("limits.script.time", duration(ms(10), ms(60_000)), "5s",
        "Time limit of a script, which blocks its shard while it runs. At the limit it is stopped, and its writes are discarded. Commands that wait behind it may exceed timeouts.request by its duration."),
    row("limits.script.memory", size(MIB, 16 * GIB), "64MiB",
        "Memory limit of a script, excluding the interpreter. At the limit it is stopped, and its writes are discarded."),
    row("limits.memory.total", Kind::SizeOrAuto { min: 128 * MIB, max: 16 * 1024 * GIB }, "auto",
        "The node's memory budget. A quarter is for large requests and replies, which wait their turn beyond it; caches use what is free. auto: 70 % of the cgroup limit, or else half of the machine."),
    row("limits.memory.active_table", Kind::SizeOrAuto { min: MIB, max: 64 * GIB }, "auto",
        "Size of the memtable at which it is flushed to the engine. auto: a 32nd of limits.memory.total, from 16MiB to 64MiB."),
    row("limits.memory.cache", Kind::SizeOrAuto { min: 0, max: 1024 * GIB }, "auto",
        "Size of the read cache: three quarters for values, a quarter for ranges of keys. auto: what is free of limits.memory.total, up to half of it."),
    row("limits.memory.block_cache", Kind::SizeOrAuto { min: MIB, max: 1024 * GIB }, "auto",
        "Blocks cached by the engine. auto: a sixteenth of limits.memory.total, up to 1GiB."),
    row("limits.log.segment", size(MIB, GIB), "16MiB",
        "Size of a segment file of the log. Segments are preallocated and recycled."),
    row("limits.log.max", size(8 * MIB, 1024 * GIB), "512MiB",
        "Size of one worker's log at which replicas that are behind get a snapshot instead of holding the log back. At least four segments."),
    row("limits.log.reserve", size(0, 1024 * GIB), "64MiB",
        "Free disk space that is kept for deletions, revocations and compaction. Below it, writes that add data are refused, and reads go on. At least two segments."),
    row("storage.compression", Kind::Bool, "true",
        "Compress the engine's tables with LZ4. A change applies to the tables that are written afterwards."),
    row("timeouts.request", duration(ms(10), ms(600_000)), "5s",
        "Time limit of a command, from its arrival. The timeout error says whether the outcome is known."),
    row("timeouts.leader_wait", duration(ms(0), ms(600_000)), "2s",
        "How long a command waits for a leader to be elected before it fails. Shorter than timeouts.request."),
    row("timeouts.busy", duration(ms(0), ms(600_000)), "15s",
        "How long a large request or a long read waits for its turn; then it is answered with BUSY."),
    row("timeouts.drain", duration(ms(0), ms(600_000)), "10s",
        "How long a stopping node may take to transfer leadership and finish requests. Remaining connections are then closed."),
    row("timeouts.token", duration(ms(1_000), ms(365 * 24 * 3_600_000)), "30d",
        "Lifetime of an etcd auth token, from the login."),
    row("metrics.requests", Kind::Bool, "true",
        "Measure requests by protocol, namespace and command, time commits and applies, and sample hot shards and keys. Request rates in the history and the alert error-rate need it."),
    row("metrics.history", Kind::Bool, "true",
        "Keep a day of load, latency, memory and disk use in memory and in the data directory, for the console's plots."),
    row("telemetry.otlp_endpoint", Kind::CollectorOrEmpty, "",
        "The collector that traces are sent to, by OTLP over HTTP. /v1/traces is appended unless the URL ends with it. Empty: nothing is exported."),
    row("telemetry.otlp_headers_file", Kind::FileOrEmpty, "",
        "A file with HTTP headers for the collector, such as its credentials: one Name: value a line. Read at start."),
    row("telemetry.otlp_ca", Kind::FileOrEmpty, "",
        "The CAs of the collector's HTTPS certificate. Empty: those of the system."),
    row("telemetry.sample_ratio", Kind::Ratio, "0.01",
        "The share of requests that is traced, among those without a caller's trace context."),
    row("telemetry.caller_traces_per_second", Kind::Count { min: 0, max: 1_000_000 }, "200",
        "How many requests a second are traced because their traceparent asks for it. Further ones run untraced."),
    row("telemetry.slow_threshold", duration(ms(0), ms(600_000)), "100ms",
        "A request that takes this long is kept with its stages for `polder slow`, and exported even if it was not sampled. 0: none is kept."),
    row("telemetry.record_keys", Kind::Bool, "false",
        "Put the keys of a request into its exported span. Values are never recorded."),
    row("audit.enabled", Kind::OneOf(&["auto", "true", "false"]), "auto",
        "true: this node turns the cluster's audit log on and keeps it on. false: `polder audit enable` and `disable` decide. auto: as auth.required."),
    row("audit.on_failure", Kind::OneOf(&["continue", "refuse"]), "continue",
        "What happens to audited requests while the audit log cannot be written. continue: they run, and events beyond the queue are counted in a gap record. refuse: they fail; logins and recovery still work."),
    row("audit.checkpoint_interval", duration(ms(0), ms(24 * 3_600_000)), "10m",
        "How often the leader of the system shard writes a signed checkpoint of the audit log to its own log output. 0: never."),
    row("alerts.interval", duration(ms(100), ms(600_000)), "2s",
        "How often the built-in alert rules are evaluated. Set all of [alerts] alike on all nodes."),
    row("alerts.ca", Kind::FileOrEmpty, "",
        "The CAs of the receivers' HTTPS certificates. Empty: those of the system."),
    row("alerts.webhook.url", Kind::SecretUrlOrEmpty, "",
        "Where each firing and resolved alert is posted as JSON."),
    row("alerts.webhook.url_file", Kind::FileOrEmpty, "",
        "A file with that URL. It is read for each request."),
    row("alerts.webhook.token_file", Kind::FileOrEmpty, "",
        "A file with a bearer token for the webhook. It is read for each request."),
    row("alerts.slack.url", Kind::SecretUrlOrEmpty, "",
        "A Slack incoming webhook, or that of another chat service with the same format."),
    row("alerts.slack.url_file", Kind::FileOrEmpty, "",
        "A file with that URL."),
    row("alerts.slack.token_file", Kind::FileOrEmpty, "",
        "A file with a bearer token, for a proxy in front of that service. Slack needs none."),
    row("alerts.alertmanager.url", Kind::SecretUrlOrEmpty, "",
        "An Alertmanager, such as http://alertmanager:9093. Alerts are posted to /api/v2/alerts below it."),
    row("alerts.alertmanager.url_file", Kind::FileOrEmpty, "",
        "A file with that URL."),
    row("alerts.alertmanager.token_file", Kind::FileOrEmpty, "",
        "A file with a bearer token for Alertmanager."),
    row("log.format", Kind::OneOf(&["auto", "human", "json"]), "auto",
        "Form of the log lines on standard error. auto: human on a terminal, json otherwise."),
    row("log.level", Kind::OneOf(&["error", "warn", "info", "debug", "trace"]), "info",
        "Least severe level that is logged. `polder log-level` changes it at run time."),
];

/// The fields of a `[peers.N]` table, with their meaning.
pub(super) const PEER_FIELDS: &[(&str, &str)] = &[
    (
        "host",
        "shorthand: a host name or IP address without scheme or port, used with the ports of the [listen] table, for each of the five below that is not given",
    ),
    ("redis", "host:port of the Redis protocol"),
    ("redis_cluster", "host:port of the Redis Cluster protocol"),
    ("peer", "host:port for other nodes"),
    ("http", "host:port of HTTP"),
    ("etcd", "host:port of etcd's protocol"),
    ("zone", "failure domain"),
    ("region", "the peer's region"),
];

/// The row of a key.
pub(super) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|s| s.key == key)
}

impl Setting {
    /// The environment variable of this setting.
    pub fn variable(&self) -> String {
        variable(self.key)
    }
}

/// The environment variable of a key.
pub(super) fn variable(key: &str) -> String {
    format!("POLDER_{}", key.replace('.', "_").to_uppercase())
}

/// Reads a `log.format` that the table has let through.
pub(super) fn log_format(word: &str) -> LogFormat {
    match word {
        "human" => LogFormat::Human,
        "json" => LogFormat::Json,
        _ => LogFormat::Auto,
    }
}
