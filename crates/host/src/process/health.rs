//! Node health: sampling the local logs' sync times, and each node's state with the evidence for it.

use super::membership::Membership;
use crate::{HEADROOM_MIN_BYTES, STALL_LIMIT, WorkerInbox, clock};
use cluster::Eligibility;
use cluster::health::{Sign, Trouble};
use cluster::placement::{ClusterView, Disk};
use node::{Health, LogTimes};
use strum::IntoStaticStr;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Samples the counters of the log threads.
#[derive(Debug, Default)]
pub struct LogSampler {
    /// Each worker's sync count and total sync time in microseconds, at the previous sample.
    seen: Vec<(u64, u64)>,
}

impl LogSampler {
    /// The worst sync time and least free space of any worker since the previous sample.
    pub fn sample(&mut self, workers: &[WorkerInbox], now: Mono) -> LogTimes {
        self.seen.resize(workers.len(), (0, 0));
        let mut times = LogTimes { free_bytes: u64::MAX, ..LogTimes::default() };
        for (worker, seen) in workers.iter().zip(&mut self.seen) {
            let total = (worker.syncs.load(Relaxed), worker.syncs_us.load(Relaxed));
            let (count, us) = (total.0 - seen.0, total.1 - seen.1);
            *seen = total;
            times.synced = times.synced.max(us.checked_div(count).map(Duration::from_micros));
            let since = worker.writing_since.load(Relaxed);
            if since != 0 {
                times.syncing = times.syncing.max(now.since(Mono(since)));
            }
            times.free_bytes = times.free_bytes.min(worker.log_free_bytes.load(Relaxed));
        }
        times
    }
}

/// The state of a node, from good to bad.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum NodeState {
    /// Healthy.
    Alive,
    /// Its replicas are being moved away, or it is shutting down.
    Draining,
    /// Its disk or its network is slow.
    Slow,
    /// It and another node cannot reach each other, though a third node reaches both.
    #[strum(serialize = "cut off")]
    CutOff,
    /// Its disk is full.
    Full,
    /// Unreachable, but only briefly or only from this node.
    Suspect,
    /// Unreachable from all nodes for so long that its replicas are rebuilt elsewhere.
    Dead,
}

impl NodeState {
    /// The worst state that any evidence implies.
    #[must_use]
    pub fn of(evidence: &[Evidence]) -> NodeState {
        evidence.iter().map(|evidence| evidence.state).max().unwrap_or(NodeState::Alive)
    }

    /// The name in `/status` and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Why a node is in a state.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The state that it implies.
    pub state: NodeState,
    /// A description for the operator.
    pub why: String,
    /// The measured value, if there is one.
    pub value: Option<f64>,
    /// The threshold of the state.
    pub bound: Option<f64>,
    /// The unit of `value` and `bound`.
    pub unit: &'static str,
    /// The nodes that report it; empty if it comes from the cluster map.
    pub by: Vec<u64>,
    /// How long it has lasted, if known.
    pub seconds: Option<u64>,
}

impl Evidence {
    fn described(state: NodeState, why: String) -> Evidence {
        Evidence { state, why, value: None, bound: None, unit: "", by: Vec::new(), seconds: None }
    }

    /// `what` is the text before the value, such as "it still holds".
    fn measured(state: NodeState, what: &str, value: f64, bound: f64, unit: &'static str) -> Evidence {
        // One decimal place is enough, in JSON too.
        let [value, bound] = [value, bound].map(|figure| (figure * 10.0).round() / 10.0);
        let why = format!("{what} {value} {unit} (bound {bound} {unit})");
        Evidence { value: Some(value), bound: Some(bound), unit, ..Evidence::described(state, why) }
    }

    fn by(self, by: &[NodeId], since: Duration) -> Evidence {
        Evidence { by: by.iter().map(|id| id.0).collect(), seconds: Some(since.as_secs()), ..self }
    }

    fn of_trouble(sign: &Sign, since: Duration) -> Evidence {
        let found = match (sign.trouble, sign.measured) {
            (Trouble::CutFrom(other), _) => {
                let why = format!("{} and {other} do not reach each other, though others reach both", sign.node);
                Evidence::described(NodeState::CutOff, why)
            }
            (trouble, measured) => {
                let what = if trouble == Trouble::SlowDisk { "a sync of its log" } else { "a round trip to it" };
                let (us, bound_us) = measured.map_or((0, 0), |m| (m.us, m.bound_us));
                let ms = |us: u64| us as f64 / 1_000.0;
                Evidence::measured(NodeState::Slow, &format!("{what} takes"), ms(us), ms(bound_us), "ms")
            }
        };
        found.by(&sign.by, since)
    }
}

impl Membership {
    /// The failure detector's view of a node.
    #[must_use]
    pub fn health(&self, id: NodeId, now: Mono) -> Health {
        self.liveness.lock().health(id, now)
    }

    /// This node's view of the cluster as input for placement. It lacks the shards' loads.
    #[must_use]
    pub fn cluster_view(&self, now: Mono) -> ClusterView {
        let mut view = ClusterView::default();
        for &id in self.shared.table().map.nodes.keys() {
            let health = self.health(NodeId(id), now);
            view.silent.extend(health.silent.map(|unreachable_for| (id, unreachable_for)));
            view.disks.extend(Disk::of(health.eligibility.0).map(|disk| (id, disk)));
        }
        view
    }

    /// The evidence that a node is unhealthy; empty if it is healthy.
    #[must_use]
    pub fn evidence(&self, id: NodeId, now: Mono) -> Vec<Evidence> {
        let health = self.health(id, now);
        let mut found = Vec::new();
        if let Some(unreachable_for) = health.silent {
            let dead_after = self.repair_after;
            // Another node may still reach it.
            let is_dead = unreachable_for >= dead_after && health.reached_by.is_empty();
            let state = if is_dead { NodeState::Dead } else { NodeState::Suspect };
            let [silent_s, dead_after_s] = [unreachable_for, dead_after].map(|time| time.as_secs_f64());
            let silence = Evidence::measured(state, "it has sent no heartbeat for", silent_s, dead_after_s, "s");
            found.push(silence.by(&[self.shared.node], unreachable_for));
        } else {
            found.extend(self_reported(&health).map(|said| said.by(&[id], now.since(health.eligibility.1))));
        }
        let map = &self.shared.table().map;
        if map.draining.contains(&id.0) {
            let (state, left) = (NodeState::Draining, map.held(id.0) as f64);
            found.push(Evidence::measured(state, "it still holds", left, 0.0, "replicas"));
        }
        found.extend(health.troubles.iter().map(|(sign, since)| Evidence::of_trouble(sign, now.since(*since))));
        found
    }

    /// Logs a change in a node's leader eligibility. Only the impaired node itself logs the reasons.
    pub(super) fn log_eligibility(&self, id: NodeId, eligibility: Eligibility) {
        if id == self.shared.node && eligibility == Eligibility::Impaired {
            let why: Vec<String> = self.evidence(id, clock::now()).into_iter().map(|evidence| evidence.why).collect();
            tracing::warn!(
                event = "node-impaired",
                why = if why.is_empty() { "it fails its trials".to_owned() } else { why.join("; ") },
                "this node is impaired, and hands over its shards"
            );
        } else {
            let state = match eligibility {
                Eligibility::Eligible => "eligible",
                Eligibility::Full => "disk-full",
                Eligibility::Ineligible => "stopping",
                Eligibility::Stalled => "disk-stalled",
                Eligibility::Impaired => "impaired",
            };
            tracing::info!(event = "leader-eligibility", peer = %id, state, "a node's eligibility to lead has changed");
        }
    }

    /// Logs that a peer's heartbeats have stopped.
    pub(super) fn log_suspected(&self, id: NodeId) {
        let health = self.health(id, clock::now());
        self.logged_suspects.lock().insert(id, clock::now() - health.silent.unwrap_or_default());
        if health.eligibility.0 == Eligibility::Ineligible {
            tracing::info!(event = "node-stopped", peer = %id, "a node has shut down");
        } else {
            tracing::warn!(event = "node-suspected", peer = %id, "a node sends no heartbeats");
        }
    }

    /// Logs that a peer is heard again.
    pub(super) fn log_heard(&self, id: NodeId) {
        if let Some(since) = self.logged_suspects.lock().remove(&id) {
            let unreachable_ms = clock::now().since(since).as_millis() as u64;
            tracing::info!(event = "node-back", peer = %id, unreachable_ms, "a node is reachable again");
        }
    }
}

/// The problem that a reachable node reports about itself.
fn self_reported(health: &Health) -> Option<Evidence> {
    let sample = health.health_sample.as_deref();
    match health.eligibility.0 {
        // `Impaired` follows from measurements, which are evidence of their own.
        Eligibility::Eligible | Eligibility::Impaired => None,
        Eligibility::Ineligible => Some(Evidence::described(NodeState::Draining, "it is shutting down".to_owned())),
        Eligibility::Full => {
            let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
            let free = sample.map_or(0, |sample| sample.free_bytes);
            // A disk counts as full from one headroom down, and until it has two again.
            let (free, bound) = (mib(free), mib(2 * HEADROOM_MIN_BYTES));
            let why = if free < bound {
                format!("its disk has {} MiB above the reserve, and needs {bound} MiB", free.floor())
            } else {
                "its disk has too little space outside the log".to_owned()
            };
            Some(Evidence { why, ..Evidence::measured(NodeState::Full, "its disk has", free, bound, "MiB") })
        }
        Eligibility::Stalled => {
            let stands = sample.and_then(|sample| sample.sync_us).unwrap_or(0) as f64 / 1_000_000.0;
            let bound = STALL_LIMIT.as_secs_f64();
            Some(Evidence::measured(NodeState::Slow, "writes to its log are stalled; one takes", stands, bound, "s"))
        }
    }
}
