//! The `CONFIG` parameters, with the checks and error texts of Redis 7.2.
//!
//! A parameter takes effect, or states how Polder works (`appendfsync always`) and cannot be changed, or tunes a part of
//! Redis that Polder does not have. `table` says which.

mod kind;
mod sharing;
mod table;

use crate::redis::commands::error;
use crate::redis::pubsub::PushLimits;
use cluster::SettingUpdate;
use command::{Reply, glob};
use kind::Kind;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use table::PARAMETERS;

/// One parameter.
#[derive(Debug)]
struct Parameter {
    name: &'static str,
    /// The name before Redis 7.
    alias: Option<&'static str>,
    kind: Kind,
    default: &'static str,
}

/// The parameters that are stored in the shards of a namespace.
pub(super) const SHARED: [&str; 4] = ["maxmemory", "maxmemory-policy", "maxmemory-samples", "notify-keyspace-events"];

/// The defaults of `slowlog-log-slower-than`, in microseconds, and of `slowlog-max-len` and `acllog-max-len`.
const SLOWER_THAN_US: i64 = 10_000;
const SLOW_LOG_LEN: u64 = 128;
/// The default of `tracking-table-max-keys`.
const TRACKED_KEYS: u64 = 1_000_000;

/// The default of `client-query-buffer-limit`.
const INPUT_LIMIT_BYTES: u64 = 1 << 30;
/// The parameter that holds the time limit of scripts, in milliseconds.
const SCRIPT_TIME: &str = "busy-reply-threshold";

/// Whether the arguments of a `CONFIG SET` have a valid memory limit, or a policy that evicts.
pub(super) fn enables_eviction(pairs: &[bytes::Bytes]) -> bool {
    let parameters = PARAMETERS.iter().filter(|it| ["maxmemory", "maxmemory-policy"].contains(&it.name));
    pairs.as_chunks().0.iter().any(|[name, value]| {
        let named = parameters.clone().find(|it| name.eq_ignore_ascii_case(it.name.as_bytes()));
        // Their defaults turn eviction off.
        named.is_some_and(|it| it.kind.check(&String::from_utf8_lossy(value), "").is_ok_and(|new| new != it.default))
    })
}

/// The values of all parameters on this node.
#[derive(Debug)]
pub struct Settings {
    values: RwLock<BTreeMap<&'static str, String>>,
    max_clients: AtomicU64,
    timeout_s: AtomicU64,
    output_limit: AtomicU64,
    bulk_limit: AtomicU64,
    push_limits: RwLock<PushLimits>,
    slower_than_us: AtomicI64,
    slow_log_len: AtomicU64,
    access_log_len: AtomicU64,
    latency_threshold_ms: AtomicU64,
    tracks_latency: AtomicBool,
    tracked_keys: AtomicU64,
    input_limit: AtomicU64,
    min_replicas: AtomicU64,
    databases: AtomicU64,
    script_ms: AtomicU64,
    /// The time limit of scripts that the request timeout was chosen for.
    configured_script_ms: u64,
    /// The latest update of each parameter that was set for all nodes.
    updates: Mutex<BTreeMap<&'static str, SettingUpdate>>,
}

/// The changes of a `CONFIG SET` that the caller must apply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Changed {
    /// The node's parameters and their new values, which are in force here.
    pub own: Vec<(&'static str, String)>,
    /// The `SHARED` parameters and their new values, for the shards.
    pub shared: Vec<(&'static str, String)>,
}

impl Settings {
    /// The defaults, with the connection limit, output buffer limit in bytes and listen address from the node's
    /// configuration.
    #[must_use]
    pub fn new(max_clients: usize, output_limit: u64, bind: &str, port: u16) -> Settings {
        let mut values: BTreeMap<_, _> = PARAMETERS.iter().map(|p| (p.name, p.default.to_owned())).collect();
        values.insert("maxclients", max_clients.to_string());
        values.insert("bind", bind.to_owned());
        values.insert("port", port.to_string());
        values.insert("client-output-buffer-limit", kind::buffer_limits(output_limit));
        Settings {
            values: RwLock::new(values),
            max_clients: AtomicU64::new(max_clients as u64),
            timeout_s: AtomicU64::new(0),
            output_limit: AtomicU64::new(output_limit),
            bulk_limit: AtomicU64::new(command::MAX_VALUE_BYTES as u64),
            push_limits: RwLock::new(PushLimits::DEFAULT),
            slower_than_us: AtomicI64::new(SLOWER_THAN_US),
            slow_log_len: AtomicU64::new(SLOW_LOG_LEN),
            access_log_len: AtomicU64::new(SLOW_LOG_LEN),
            latency_threshold_ms: AtomicU64::new(0),
            tracks_latency: AtomicBool::new(true),
            tracked_keys: AtomicU64::new(TRACKED_KEYS),
            input_limit: AtomicU64::new(INPUT_LIMIT_BYTES),
            min_replicas: AtomicU64::new(0),
            databases: AtomicU64::new(state::DATABASES.into()),
            script_ms: AtomicU64::new(0),
            configured_script_ms: 0,
            updates: Mutex::default(),
        }
    }

    /// These settings with further values from the node's configuration.
    #[must_use]
    pub fn with(mut self, values: impl IntoIterator<Item = (&'static str, String)>) -> Settings {
        self.apply(values.into_iter().collect());
        self.configured_script_ms = self.script_ms.load(Relaxed);
        self
    }

    /// `busy-reply-threshold`: how long a script may run.
    #[must_use]
    pub fn script_time(&self) -> Duration {
        Duration::from_millis(self.script_ms.load(Relaxed))
    }

    /// By how much `CONFIG SET` has raised the time limit of scripts. Requests wait that much longer.
    pub(crate) fn extra_script_ms(&self) -> u32 {
        u32::try_from(self.script_ms.load(Relaxed).saturating_sub(self.configured_script_ms)).unwrap_or(u32::MAX)
    }

    /// `client-query-buffer-limit`: the most bytes of an incomplete request.
    #[must_use]
    pub fn input_limit(&self) -> usize {
        usize::try_from(self.input_limit.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// The followers that must be reachable for a write to be accepted.
    pub(crate) fn min_replicas(&self) -> usize {
        usize::try_from(self.min_replicas.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// `databases`.
    #[must_use]
    pub fn databases(&self) -> u16 {
        u16::try_from(self.databases.load(Relaxed)).unwrap_or(state::DATABASES)
    }

    /// `maxclients`.
    #[must_use]
    pub fn max_clients(&self) -> usize {
        usize::try_from(self.max_clients.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// `timeout`: how long a connection may be idle; `None` for no limit.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        Some(self.timeout_s.load(Relaxed)).filter(|s| *s > 0).map(Duration::from_secs)
    }

    /// Bytes of replies a client may leave unread before it is closed.
    #[must_use]
    pub fn output_limit(&self) -> usize {
        usize::try_from(self.output_limit.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// The output buffer limits of subscribers.
    #[must_use]
    pub fn push_limits(&self) -> PushLimits {
        *self.push_limits.read()
    }

    /// Longest argument, in bytes.
    #[must_use]
    pub fn bulk_limit(&self) -> usize {
        usize::try_from(self.bulk_limit.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// The threshold of `SLOWLOG`; `None` if it is off.
    #[must_use]
    pub fn slower_than_us(&self) -> Option<u64> {
        u64::try_from(self.slower_than_us.load(Relaxed)).ok()
    }

    /// Commands that SLOWLOG keeps.
    #[must_use]
    pub fn slow_log_len(&self) -> usize {
        usize::try_from(self.slow_log_len.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// Entries that ACL LOG keeps.
    #[must_use]
    pub fn access_log_len(&self) -> usize {
        usize::try_from(self.access_log_len.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// The threshold of `LATENCY`; `None` if it is off.
    #[must_use]
    pub fn latency_threshold_ms(&self) -> Option<u64> {
        Some(self.latency_threshold_ms.load(Relaxed)).filter(|ms| *ms > 0)
    }

    /// The most keys in the tracking table; 0 for no limit.
    #[must_use]
    pub fn tracked_keys(&self) -> usize {
        usize::try_from(self.tracked_keys.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// Whether per-command latency histograms are recorded.
    #[must_use]
    pub fn tracks_latency(&self) -> bool {
        self.tracks_latency.load(Relaxed)
    }

    /// The latency percentiles that `INFO` shows.
    #[must_use]
    pub fn percentiles(&self) -> Vec<f64> {
        self.value("latency-tracking-info-percentiles").split(' ').filter_map(|p| p.parse().ok()).collect()
    }

    /// CONFIG GET: name and value of all parameters that match one of the patterns, each once.
    #[must_use]
    pub fn get<'p>(&self, patterns: impl Iterator<Item = &'p [u8]> + Clone) -> Reply {
        let values = self.values.read();
        let mut found = BTreeMap::new();
        for p in PARAMETERS {
            for name in std::iter::once(p.name).chain(p.alias) {
                if patterns.clone().any(|pattern| glob::matches_ignoring_case(pattern, name.as_bytes())) {
                    found.insert(name, values[p.name].clone());
                }
            }
        }
        Reply::Map(
            found.into_iter().map(|(name, value)| (Reply::bulk(name.as_bytes()), Reply::Bulk(value.into()))).collect(),
        )
    }

    /// One value, for INFO.
    #[must_use]
    pub fn value(&self, name: &str) -> String {
        self.values.read().get(name).cloned().unwrap_or_default()
    }

    /// Whether `CONFIG SET` has a parameter of this name.
    pub(crate) fn is_known(name: &[u8]) -> bool {
        let is_named = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        PARAMETERS.iter().any(|parameter| is_named(parameter.name) || parameter.alias.is_some_and(is_named))
    }

    /// `CONFIG SET`: applies all pairs or none.
    ///
    /// # Errors
    /// Redis's reply for the first invalid pair.
    pub fn set(&self, pairs: &[bytes::Bytes]) -> Result<Changed, Reply> {
        if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
            return Err(Reply::error("ERR wrong number of arguments for 'config|set' command"));
        }
        let mut chosen: BTreeMap<&'static str, String> = BTreeMap::new();
        let current = self.values.read().clone();
        for [name, value] in pairs.as_chunks().0 {
            let (name, value) = (String::from_utf8_lossy(name).to_lowercase(), String::from_utf8_lossy(value));
            let known = PARAMETERS.iter().find(|p| p.name == name || p.alias == Some(name.as_str()));
            let Some(parameter) = known else {
                return Err(error(format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'")));
            };
            let failed =
                |why: &str| error(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"));
            if chosen.contains_key(parameter.name) {
                return Err(failed("duplicate parameter"));
            }
            let value = parameter.kind.check(&value, &current[parameter.name]).map_err(|why| failed(&why))?;
            chosen.insert(parameter.name, value);
        }
        Ok(self.apply(chosen))
    }

    fn apply(&self, chosen: BTreeMap<&'static str, String>) -> Changed {
        let mut changed = Changed::default();
        let mut values = self.values.write();
        for (name, value) in chosen {
            let number = || value.parse().unwrap_or(0);
            match name {
                "maxclients" => self.max_clients.store(number(), Relaxed),
                "databases" => self.databases.store(number(), Relaxed),
                "client-query-buffer-limit" => self.input_limit.store(number(), Relaxed),
                SCRIPT_TIME => self.script_ms.store(number(), Relaxed),
                name if SHARED.contains(&name) => {
                    changed.shared.push((name, value));
                    continue;
                }
                "slowlog-log-slower-than" => self.slower_than_us.store(value.parse().unwrap_or(-1), Relaxed),
                "slowlog-max-len" => self.slow_log_len.store(number(), Relaxed),
                "acllog-max-len" => self.access_log_len.store(number(), Relaxed),
                "latency-monitor-threshold" => self.latency_threshold_ms.store(number(), Relaxed),
                "latency-tracking" => self.tracks_latency.store(value == "yes", Relaxed),
                "tracking-table-max-keys" => self.tracked_keys.store(number(), Relaxed),
                "timeout" => self.timeout_s.store(number(), Relaxed),
                "proto-max-bulk-len" => self.bulk_limit.store(number().min(command::MAX_VALUE_BYTES as u64), Relaxed),
                "client-output-buffer-limit" => {
                    if let Some([hard, ..]) = kind::limits_of("normal", &value) {
                        self.output_limit.store(if hard == 0 { u64::MAX } else { hard }, Relaxed);
                    }
                    if let Some([hard, soft, seconds]) = kind::limits_of("pubsub", &value) {
                        let bytes = |n| usize::try_from(n).unwrap_or(usize::MAX);
                        let soft_for = Duration::from_secs(seconds);
                        *self.push_limits.write() = PushLimits { hard: bytes(hard), soft: bytes(soft), soft_for };
                    }
                }
                _ => {}
            }
            changed.own.push((name, value.clone()));
            values.insert(name, value);
        }
        let is_off = values["min-replicas-max-lag"] == "0";
        self.min_replicas.store(if is_off { 0 } else { values["min-replicas-to-write"].parse().unwrap_or(0) }, Relaxed);
        changed
    }
}

#[cfg(test)]
mod tests;
