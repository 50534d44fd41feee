//! The state that a round of the controller observes. Pods, claims and members are indexed by their ordinal in the StatefulSet.

use crate::desired::Backup;
use crate::size::Size;
use std::collections::BTreeMap;

/// Kubernetes creates a missing pod within seconds, unless something refuses it.
const CREATION_SECONDS_MAX: u64 = 60;

#[derive(Clone, Debug)]
pub struct Observed {
    pub set: StatefulSet,
    pub pods: BTreeMap<u32, Pod>,
    /// How long the same pods have been missing, under the same strategy and revision.
    pub seconds_missing: u64,
    pub claims: BTreeMap<u32, Claim>,
    /// The cluster, or why no node answers.
    pub cluster: Result<Membership, String>,
    pub bootstrap: Bootstrap,
    /// The schedule that the controller started last.
    pub applied_backup: Option<Backup>,
    pub has_metrics_token: bool,
}

#[derive(Clone, Debug, Default)]
pub struct StatefulSet {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    /// Of the values that it was rendered from.
    pub checksum: String,
    /// The label selector of its pods and claims.
    pub selector: String,
    pub replicas: u32,
    pub strategy: Strategy,
    /// Whether its status reflects its latest spec.
    pub is_observed: bool,
    /// The last revision of the pod template on which all pods were ready.
    pub current_revision: String,
    /// The latest revision.
    pub update_revision: String,
    /// A revision from which Kubernetes did not create a pod.
    pub rejected_revision: Option<String>,
}

/// The StatefulSet's update strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// Kubernetes restarts outdated pods by itself, as it does by default.
    #[default]
    Unmanaged,
    /// It restarts no pod, and re-creates a deleted one from the current revision.
    Hold,
    /// It restarts no pod, and re-creates a deleted one from the latest revision.
    Advance,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub revision: String,
    pub is_scheduled: bool,
    pub is_terminating: bool,
    /// Whether its container runs and has passed the startup probe, which needs no majority.
    pub has_started: bool,
    pub is_ready: bool,
    /// Since it became ready or unready. If it is terminating, since its grace period ended.
    pub seconds_in_state: u64,
    /// Why it does not run, unless it is merely starting.
    pub fault: Option<Fault>,
    /// A user has asked for its restart, whatever the cluster's state.
    pub is_forced: bool,
}

/// Why a pod does not run, in the words of Kubernetes or of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The cluster has removed or refuses the node, as it does one with an old volume.
    Refused(String),
    /// No machine can mount its volume.
    VolumeUnreachable(String),
    /// It cannot be scheduled, its image cannot be pulled, or it crashes.
    Other(String),
}

#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub name: String,
    pub uid: String,
    pub is_terminating: bool,
    /// Its PersistentVolume no longer exists.
    pub is_lost: bool,
    /// The controller has begun to remove its node. Only such claims are deleted with their nodes.
    pub is_leaving: bool,
    /// It has belonged to a member of a running cluster. Unlike the ConfigMap, this outlasts the release.
    pub is_bootstrapped: bool,
    pub is_bound: bool,
    pub request: Size,
    /// The size of its volume, which may exceed the request; 0 until it is bound.
    pub capacity: Size,
    /// The size that the controller has noted for it.
    pub grow_to: Option<Size>,
}

/// The ConfigMap `NAME-bootstrap`, which the pods read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The first so many pods are the initial members.
    pub members: u32,
    /// Once this is set, a pod with an empty volume joins, and never bootstraps another cluster.
    pub is_done: bool,
    /// Whether every node has been healthy since the release was installed. Until then, the current revision may be a broken one.
    pub was_healthy: bool,
}

/// The cluster, as its nodes report it.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The members that are pods of the StatefulSet, by ordinal.
    pub members: BTreeMap<u32, Member>,
    /// Why no node may be stopped at the moment.
    pub obstacles: Vec<String>,
    /// Ordinals in the order in which restarts move the fewest leaderships.
    pub restart_order: Vec<u32>,
    /// Whether placement is about to move replicas.
    pub is_rebalancing: bool,
    /// Whether placement is paused.
    pub is_paused: bool,
    /// The replication factor of each namespace.
    pub replication_factors: BTreeMap<String, u8>,
    /// The cluster version.
    pub version: u32,
    /// The cluster version that finalizing would reach, or why the nodes have none in common.
    pub next_version: Option<Result<u32, String>>,
    /// Whether the cluster version is being raised.
    pub is_finalizing: bool,
    /// Whether a backup schedule runs.
    pub has_backup_schedule: bool,
    /// What the scaling policy says, if there is one.
    pub recommendation: Option<Recommendation>,
}

/// A node in the cluster map.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Whether it answers and is ready.
    pub is_healthy: bool,
    /// Whether it is being drained.
    pub is_draining: bool,
    /// How many replicas it may still hold.
    pub replicas: usize,
    /// Whether each of its replicas can be rebuilt from healthy nodes.
    pub is_redundant: bool,
}

/// The number of pods that the scaling policy asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recommendation {
    /// The number.
    pub pods: u32,
    /// The reason for it.
    pub reason: String,
}

impl Observed {
    /// The name of the pod with this ordinal.
    pub fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.set.name)
    }

    /// Whether a pod is on its way out, or has not been created yet.
    pub fn has_pod_in_transit(&self) -> bool {
        (0..self.set.replicas).any(|ordinal| self.pods.get(&ordinal).is_none_or(|pod| pod.is_terminating))
    }

    /// Whether a pod is in transit, and has not taken too long yet.
    pub fn expects_pod(&self, timeout_seconds: u64) -> bool {
        (0..self.set.replicas).any(|ordinal| match self.pods.get(&ordinal) {
            None => self.seconds_missing < CREATION_SECONDS_MAX,
            Some(pod) => pod.is_terminating && pod.seconds_in_state < timeout_seconds,
        })
    }

    /// The ordinals that have no pod.
    pub fn missing(&self) -> impl Iterator<Item = u32> {
        (0..self.set.replicas).filter(|ordinal| !self.pods.contains_key(ordinal))
    }

    /// A pod that Kubernetes should have created by now.
    pub fn uncreated(&self) -> Option<u32> {
        self.missing().next().filter(|_| self.seconds_missing >= CREATION_SECONDS_MAX)
    }

    /// Whether this pod's claim is deleted, so that its volume goes when the pod does.
    pub fn is_claim_terminating(&self, ordinal: u32) -> bool {
        self.claims.get(&ordinal).is_some_and(|claim| claim.is_terminating)
    }

    /// Whether every node has been healthy with this revision.
    pub fn is_proven(&self, revision: &str) -> bool {
        self.bootstrap.was_healthy && revision == self.set.current_revision
    }

    /// The pods that do not have the latest template.
    pub fn outdated(&self) -> impl Iterator<Item = (u32, &Pod)> {
        let pods = self.pods.iter().map(|(ordinal, pod)| (*ordinal, pod));
        pods.filter(|(_, pod)| pod.revision != self.set.update_revision)
    }

    /// Why no running node may be stopped now. Every pod must have been ready for `min_ready_seconds`.
    pub fn obstacle(&self, min_ready_seconds: u64) -> Option<String> {
        let of_pod = |ordinal: u32| {
            let state = match self.pods.get(&ordinal) {
                None => "does not exist yet",
                Some(pod) if pod.is_terminating => "is stopping",
                Some(pod) if !pod.is_ready => "is not ready",
                Some(pod) if pod.seconds_in_state < min_ready_seconds => "has only just become ready",
                Some(_) => return None,
            };
            Some(format!("{} {state}", self.pod_name(ordinal)))
        };
        (0..self.set.replicas).find_map(of_pod).or_else(|| match &self.cluster {
            Ok(cluster) => (!cluster.obstacles.is_empty()).then(|| cluster.obstacles.join("; ")),
            Err(why) => Some(why.clone()),
        })
    }
}

impl Pod {
    pub fn why_not_ready(&self) -> &str {
        self.fault.as_ref().map_or("see the pod's events and its log", Fault::message)
    }
}

impl Claim {
    /// Whether it neither has this size nor asks for it.
    pub fn is_below(&self, size: Size) -> bool {
        self.request.max(self.capacity) < size
    }

    /// Whether it holds a cluster's data, and is meant to stay.
    pub fn forbids_bootstrap(&self) -> bool {
        self.is_bootstrapped && !self.is_terminating
    }
}

impl Fault {
    pub fn message(&self) -> &str {
        let (Fault::Refused(message) | Fault::VolumeUnreachable(message) | Fault::Other(message)) = self;
        message
    }
}
