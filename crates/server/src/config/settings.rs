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
        "Number of this node; unique in the cluster, never reused for another data directory. A gateway derives it from its advertised peer address unless it is set."),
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
        "Where this node's data is, such as eu-west. `polder cluster reside` keeps a namespace on the nodes of some regions."),
        row("when_unavailable", Kind::OneOf(&["close", "error"]), "close",
        "What a standalone Redis client gets when its shard has no leader or its node stops. close: a closed connection, which client libraries recover from. error: CLUSTERDOWN, TRYAGAIN or UNKNOWNOUTCOME, as cluster clients always do."),
    row("protected_mode", Kind::Bool, "true",
        "Serve clients of other machines only once the default user has a password, refuse to listen for anything else beyond loopback, and refuse HTTP requests with a foreign Host or Origin. Set to false only in a network where every machine may read and write everything."),
    row("sentinel_mode", Kind::Bool, "false",
        "Report the role of a replica on nodes that do not lead, list them in SENTINEL REPLICAS, and send +switch-master to pattern subscribers too. Sentinel clients find the leader without it. Set it alike on all nodes."),
    row("workers", Kind::CountOrAuto { min: 1, max: THREADS_MAX }, "auto",
        "Workers; each owns some shards and one log. auto: one for two cores."),
    row("io_threads", Kind::CountOrAuto { min: 1, max: THREADS_MAX }, "auto",
        "Threads for connections, peer links and HTTP. auto: one for each core."),
    row("join.address", Kind::EndpointOrEmpty(super::PEER_PORT), "",
        "Where any member of the cluster listens for other nodes: a node that joins needs no list of peers then. Looked at while data_dir is empty."),
    row("join.http", Kind::EndpointOrEmpty(super::HTTP_PORT), "",
        "In a cluster with TLS, the HTTP address of the member that signs this node's certificate. Empty: the host of join.address, 1000 ports higher."),
    row("join.token", Kind::TokenOrEmpty, "",
        "What `polder cluster token` printed. It lets this node in, once, and says its number and its cluster where `node` and `cluster` do not. A token from `--gateways` is reusable and implies the role gateway. In a cluster with TLS it also pins the CA, and gets this node its certificate. It need not stand in a file: POLDER_JOIN_TOKEN."),
    row("listen.redis", Kind::Address, "127.0.0.1:6379",
        "Redis protocol: namespace `default`, any keys together, SELECT 0 to 15."),
    row("listen.redis_cluster", Kind::Address, "127.0.0.1:7379",
        "Redis Cluster protocol: namespace `cluster`, 16,384 slots over many shards."),
    row("listen.peer", Kind::Address, "127.0.0.1:8379",
        "Other nodes of the cluster."),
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
        "How long open connections go on after their CA was removed from tls.ca. New ones are refused at once."),
    row("tls.ca_key", Kind::FileOrEmpty, "",
        "The CA's private key. With it, this node signs the certificates of nodes that join with a token."),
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
    row("namespaces.cluster.shards", Kind::Count { min: 1, max: cluster::SHARDS_MAX as u64 }, "16",
        "Shards of namespace `cluster`, each with a leader of its own. Counts when the cluster is founded, and is the same on every node; later it changes nothing."),
    row("namespaces.cluster.maxmemory", size(0, 1024 * GIB), "0B",
        "What namespace `cluster` may hold, keys and values together. 0: no limit. Counts until CONFIG SET maxmemory says something else, and is the same on every node."),
    row("namespaces.cluster.maxmemory_policy", Kind::OneOf(POLICIES), "noeviction",
        "Which keys make room when it is full. With noeviction none do, and writes are refused."),
    row("namespaces.coordination.quota", size(MIB, 1024 * GIB), "100GiB",
        "What namespace `coordination` may hold, history included. When it is reached, writes are refused, but deletions and compaction go on, until there is room again. The same on every node."),
    row("namespaces.default.maxmemory", size(0, 1024 * GIB), "0B",
        "What namespace `default` may hold. Otherwise as for `cluster`."),
    row("namespaces.default.maxmemory_policy", Kind::OneOf(POLICIES), "noeviction",
        "Which keys make room when it is full."),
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
        "How often the groups look at the clock. At most the heartbeat."),
    row("raft.heartbeat", duration(ms(20), ms(10_000)), "100ms",
        "How often a leader is heard when it has nothing to say. Twice this is shorter than the lease."),
    row("raft.lease", duration(ms(50), ms(30_000)), "250ms",
        "How long after sending a heartbeat round that a majority answered a leader may serve reads alone. Shorter than vote_guard: the difference covers clocks that run at different speeds."),
    row("raft.vote_guard", duration(ms(60), ms(45_000)), "350ms",
        "How long after hearing from its leader a follower helps nobody to replace it, even when the connection to it broke. A crash costs about this long. Shorter than election_timeout."),
    row("raft.election_timeout", duration(ELECTION_TIMEOUT_MIN, ms(60_000)), "1s",
        "How long a follower bears silence before it stands for election. At least 300ms."),
    row("placement.repair_after", duration(ms(1_000), ms(24 * 3_600_000)), "30s",
        "How long a node may be silent before its replicas are made anew on others, where there are any. Longer than a restart takes."),
    row("placement.moves", Kind::Count { min: 0, max: 1_000 }, "2",
        "Shards that move from node to node at a time; repairs wait for each other only. 0: none is moved, repaired or split by itself."),
    row("placement.bandwidth", size(MIB, 1024 * GIB), "256MiB",
        "What a node receives per second at most for replicas that are made anew on it. Less leaves more of the network and the disks to clients, and a node that died is replaced later."),
    row("placement.split_above", size(0, 1024 * GIB), "0B",
        "A shard of namespace `cluster` that holds more is split, while it is used; less than 256MiB counts as that. 0: none is for that. The same on every node."),
    row("placement.split_above_rate", Kind::Count { min: 0, max: 100_000_000 }, "0",
        "One that answers more requests in a second, over a minute, is split so that either half has its share. 0: none is for that. The same on every node."),
    row("placement.merge", Kind::Bool, "false",
        "Merge neighbouring shards of namespace `cluster` that both hold and are asked little, down to as many as it was founded with. The same on every node."),
    row("placement.check_every", duration(ms(0), ms(365 * 24 * 3_600_000)), "1d",
        "How often the replicas of each shard are compared in the background. A damaged one is rebuilt from the majority. 0: only on `polder cluster check`."),
    row("limits.max_clients", Kind::Count { min: 1, max: 1_000_000 }, "10000",
        "Client connections, both Redis ports together. One more is answered with an error and closed. As many again may come to the etcd port, five times as many to the Consul port, and up to 4096 to the HTTP port; further ones wait. Fewer where the process may not open a file for each."),
    row("limits.client_output_buffer", size(MIB, 16 * GIB), "128MiB",
        "Replies a client may leave unread; then it is disconnected. Room for the largest value, twice."),
    row("limits.connection_queue", Kind::Count { min: 1, max: 1_000_000 }, "1024",
        "Commands of one connection in progress; then it is not read until one finishes."),
    row("limits.worker_queue", Kind::Count { min: 16, max: 10_000_000 }, "65536",
        "Requests waiting for one worker; then commands are answered with an error that says to back off."),
    row("limits.peer_queue", size(MIB, 16 * GIB), "160MiB",
        "Bytes waiting to be sent to one peer, for each kind of message: beyond it consensus drops the oldest and sends them again, and requests are refused."),
    row("limits.script.time", duration(ms(10), ms(60_000)), "1s",
        "How long a script may run: its shard evaluates nothing else meanwhile. Then it is ended, and nothing of it was written. Shorter than timeouts.request."),
    row("limits.script.memory", size(MIB, 16 * GIB), "64MiB",
        "Memory of one script besides the interpreter's own. Then it is ended, and nothing of it was written."),
    row("limits.memory.total", Kind::SizeOrAuto { min: 128 * MIB, max: 16 * 1024 * GIB }, "auto",
        "The node's memory budget. A quarter is for large requests and replies, which wait their turn beyond it; caches use what is free. auto: 70 % of the cgroup limit, or else half of the machine."),
    row("limits.memory.active_table", Kind::SizeOrAuto { min: MIB, max: 64 * GIB }, "auto",
        "Changes applied and not yet flushed to the engine; when this is reached, a flush begins. auto: a 32nd of limits.memory.total, from 16MiB to 64MiB."),
    row("limits.memory.cache", Kind::SizeOrAuto { min: 0, max: 1024 * GIB }, "auto",
        "What was read lately, in front of the engine: three quarters for values, a quarter for ranges of keys. auto: what is free of limits.memory.total, up to half of it."),
    row("limits.memory.block_cache", Kind::SizeOrAuto { min: MIB, max: 1024 * GIB }, "auto",
        "Blocks cached by the engine. auto: a sixteenth of limits.memory.total, up to 1GiB."),
    row("limits.log.segment", size(MIB, GIB), "16MiB",
        "Size of a segment file of the log. Segments are preallocated and recycled."),
    row("limits.log.max", size(8 * MIB, 1024 * GIB), "512MiB",
        "Size of one worker's log at which replicas that are behind get a snapshot instead of holding the log back. At least four segments."),
    row("limits.log.reserve", size(0, 1024 * GIB), "64MiB",
        "Free disk space kept back. Below it writes are refused with an error, and reads go on, until there is space again. At least two segments."),
    row("storage.compression", Kind::Bool, "true",
        "Compress the engine's tables with LZ4. A change applies to the tables that are written afterwards. Below cluster version 20, tables are always compressed."),
    row("timeouts.request", duration(ms(10), ms(600_000)), "5s",
        "A command, from its arrival; then an error says whether its outcome is known."),
    row("timeouts.leader_wait", duration(ms(0), ms(600_000)), "2s",
        "How long a command waits for a leader to be elected before an error says that there is none. Shorter than timeouts.request."),
    row("timeouts.busy", duration(ms(0), ms(600_000)), "15s",
        "How long a large request or a long read waits for its turn; then it is answered with BUSY."),
    row("timeouts.drain", duration(ms(0), ms(600_000)), "10s",
        "At shutdown: handing leaderships over and finishing requests. Then the rest is cut."),
    row("timeouts.token", duration(ms(1_000), ms(365 * 24 * 3_600_000)), "30d",
        "How long a login to the coordination namespace lasts, from when it was made."),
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
        "What happens to audited requests while the audit log cannot be written. continue: they run, and events beyond the queue are counted in a gap record. refuse: they fail; logins and recovery go on."),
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
    ("region", "where its data is"),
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
