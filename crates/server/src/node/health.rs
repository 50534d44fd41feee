//! How nodes are, and how that is known: what the logs here take, and the state of each node with its evidence.

use super::{HEADROOM_MIN_BYTES, STALL_LIMIT};
use super::{Node, WorkerInbox};
use crate::clock;
use cluster::Fitness;
use cluster::placement::{Disk, Survey};
use cluster::vitals::{Sign, Trouble};
use node::{Health, LogTimes};

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Looks from time to time at what the log threads do.
#[derive(Debug, Default)]
pub struct LogSampler {
    /// Syncs that had ended at the last look, and what they had taken together in microseconds, by worker.
    seen: Vec<(u64, u64)>,
}

impl LogSampler {
    /// What they did since the last look.
    pub fn sample(&mut self, workers: &[WorkerInbox], now: Mono) -> LogTimes {
        self.seen.resize(workers.len(), (0, 0));
        let mut times = LogTimes { room_bytes: u64::MAX, ..LogTimes::default() };
        for (worker, seen) in workers.iter().zip(&mut self.seen) {
            let total = (worker.syncs.load(Relaxed), worker.syncs_us.load(Relaxed));
            let (count, us) = (total.0 - seen.0, total.1 - seen.1);
            *seen = total;
            times.synced = times.synced.max(us.checked_div(count).map(Duration::from_micros));
            let since = worker.writing_since.load(Relaxed);
            if since != 0 {
                times.syncing = times.syncing.max(now.since(Mono(since)));
            }
            times.room_bytes = times.room_bytes.min(worker.log_free_bytes.load(Relaxed));
        }
        times
    }
}

/// The state of a node, from good to bad.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeState {
    /// Nothing is wrong with it.
    Alive,
    /// It is to hold nothing, or it shuts down.
    Draining,
    /// Its disk or its network is slow.
    Slow,
    /// It and another node do not reach each other, though a third one reaches both.
    CutOff,
    /// Its disk is full.
    Full,
    /// It is not heard, for a short time or here only.
    Suspect,
    /// Nobody has heard it for so long that its replicas are made anew elsewhere.
    Dead,
}

impl NodeState {
    /// The worst that follows from any evidence.
    #[must_use]
    pub fn of(evidence: &[Evidence]) -> NodeState {
        evidence.iter().map(|evidence| evidence.state).max().unwrap_or(NodeState::Alive)
    }

    /// As in `/status` and among the metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Alive => "alive",
            NodeState::Draining => "draining",
            NodeState::Slow => "slow",
            NodeState::CutOff => "cut off",
            NodeState::Full => "full",
            NodeState::Suspect => "suspect",
            NodeState::Dead => "dead",
        }
    }
}

/// Why a node is in a state.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The state that follows from it.
    pub state: NodeState,
    /// What is seen, in words and figures.
    pub why: String,
    /// What was measured; with `bound` and `unit`, where there are figures.
    pub value: Option<f64>,
    /// Where the state begins.
    pub bound: Option<f64>,
    /// The unit of both.
    pub unit: &'static str,
    /// Nodes that say so; none where the cluster map does.
    pub by: Vec<u64>,
    /// For how many seconds, if that is known.
    pub seconds: Option<u64>,
}

impl Evidence {
    fn described(state: NodeState, why: String) -> Evidence {
        Evidence { state, why, value: None, bound: None, unit: "", by: Vec::new(), seconds: None }
    }

    /// `what` takes the value behind it: "its log has room for".
    fn measured(state: NodeState, what: &str, value: f64, bound: f64, unit: &'static str) -> Evidence {
        // One decimal place is enough, in JSON too.
        let [value, bound] = [value, bound].map(|figure| (figure * 10.0).round() / 10.0);
        let why = format!("{what} {value} {unit} (bound {bound})");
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

impl Node {
    /// What is known of a node.
    #[must_use]
    pub fn health(&self, id: NodeId, now: Mono) -> Health {
        self.liveness.lock().health(id, now)
    }

    /// What placement would go by, as far as it is known here: the loads of shards are not.
    #[must_use]
    pub fn cluster_view(&self, now: Mono) -> Survey {
        let mut survey = Survey::default();
        for &id in self.shared.table().map.nodes.keys() {
            let health = self.health(NodeId(id), now);
            survey.silent.extend(health.silent.map(|silent| (id, silent)));
            survey.disks.extend(Disk::of(health.fitness.0).map(|disk| (id, disk)));
        }
        survey
    }

    /// What is wrong with a node, and how that is known here.
    #[must_use]
    pub fn evidence(&self, id: NodeId, now: Mono) -> Vec<Evidence> {
        let health = self.health(id, now);
        let mut found = Vec::new();
        if let Some(silent) = health.silent {
            let dead_after = self.config.placement.repair_after;
            // Somebody else may hear it.
            let is_dead = silent >= dead_after && health.reached_by.is_empty();
            let state = if is_dead { NodeState::Dead } else { NodeState::Suspect };
            let [silent_s, dead_after_s] = [silent, dead_after].map(|time| time.as_secs_f64());
            let silence = Evidence::measured(state, "nothing is heard from it for", silent_s, dead_after_s, "s");
            found.push(silence.by(&[self.id], silent));
        } else {
            found.extend(self_reported(&health).map(|said| said.by(&[id], now.since(health.fitness.1))));
        }
        let map = &self.shared.table().map;
        if map.draining.contains(&id.0) {
            let (state, left) = (NodeState::Draining, map.held(id.0) as f64);
            found.push(Evidence::measured(state, "it is to hold nothing, and has", left, 0.0, "replicas"));
        }
        found.extend(health.troubles.iter().map(|(sign, since)| Evidence::of_trouble(sign, now.since(*since))));
        found
    }

    /// Logs whether a node can lead. Why others had better lead is for that node to say.
    pub(super) fn log_fitness(&self, id: NodeId, fitness: Fitness) {
        if id == self.id && fitness == Fitness::Impaired {
            let why: Vec<String> = self.evidence(id, clock::now()).into_iter().map(|evidence| evidence.why).collect();
            tracing::warn!(why = why.join("; "), "others had better lead: leaderships are handed over");
        } else {
            tracing::info!(node = %id, ?fitness, "whether a node can lead has changed");
        }
    }
}

/// What a node that is heard says of itself.
fn self_reported(health: &Health) -> Option<Evidence> {
    let vitals = health.vitals.as_deref();
    match health.fitness.0 {
        // Whoever is impaired is so by what is measured.
        Fitness::Fit | Fitness::Impaired => None,
        Fitness::Unfit => Some(Evidence::described(NodeState::Draining, "it shuts down".to_owned())),
        Fitness::Full => {
            let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
            let room = vitals.map_or(0, |vitals| vitals.room_bytes);
            let (room, bound) = (mib(room), mib(HEADROOM_MIN_BYTES));
            Some(Evidence::measured(NodeState::Full, "its log has room for", room, bound, "MiB"))
        }
        Fitness::Stalled => {
            let stands = vitals.and_then(|vitals| vitals.sync_us).unwrap_or(0) as f64 / 1_000_000.0;
            let bound = STALL_LIMIT.as_secs_f64();
            Some(Evidence::measured(NodeState::Slow, "writes to its log stand still; one takes", stands, bound, "s"))
        }
    }
}
