//! Recording audit events on a node. The [`Auditor`] queues them, and the shell sends its batches to the system shard.
//!
//! | request | its record |
//! |---|---|
//! | An admin command that commits in the system shard | Travels with it as `Principal::Audited`, and commits in the same entry. |
//! | Any other admin command | Is written with the outcome `started` before the command runs. A second one has the outcome. |
//! | A login, a refusal, a read or write that a rule selects | Is queued when the outcome is known. |

pub use crate::redis::audit::describe_user_change;

use access::{Identity, Proof};
use audit::{Actor, Event, Method, Outcome, Recorder, Ticket};
use bytes::Bytes;
use cluster::{ClusterMap, Feature, Principal};
use parking_lot::{Mutex, MutexGuard, RwLock};
use privacy::{PseudonymKey, Pseudonymizer};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::{NodeId, WallMs};

/// The `[audit]` settings of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AuditSettings {
    /// The log is on, whatever the cluster's policy says.
    pub required: bool,
    /// Audited requests are refused while the log cannot be written.
    pub refuses: bool,
}

/// An audited request was not carried out, because it could not be recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuditUnavailable;

impl Display for AuditUnavailable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the audit log cannot be written, so the request was not carried out (audit.on_failure = refuse)")
    }
}

/// This node's queue of events, and its view of whether the log is on and writable.
#[derive(Debug)]
pub struct Auditor {
    node: NodeId,
    settings: AuditSettings,
    enabled: AtomicBool,
    /// The latest attempt to write a batch failed.
    stalled: AtomicBool,
    /// Half of the queue is taken.
    backlogged: AtomicBool,
    recorder: Mutex<Recorder>,
    names: RwLock<Pseudonymizer>,
}

/// The actor of a client that has logged in. `source` is its address.
#[must_use]
pub fn actor(identity: &Identity, source: &impl Display, port: audit::Port) -> Actor {
    let (method, credential) = match &identity.proof {
        Proof::Anonymous => (Method::None, ""),
        Proof::Password | Proof::RootPassword => (Method::Password, ""),
        Proof::Certificate { serial } => (Method::Certificate, serial.as_str()),
        Proof::Token { id } => (Method::Token, id.as_str()),
        Proof::Oidc { .. } => (Method::Oidc, ""),
    };
    let [user, credential] = [&identity.name[..], credential.as_bytes()].map(Bytes::copy_from_slice);
    Actor { user, method, credential, ..Actor::anonymous(source, port) }
}

impl Auditor {
    /// An auditor with an empty queue.
    #[must_use]
    pub fn new(node: NodeId, settings: AuditSettings) -> Auditor {
        Auditor {
            node,
            settings,
            enabled: AtomicBool::new(settings.required),
            stalled: AtomicBool::new(false),
            backlogged: AtomicBool::new(false),
            recorder: Mutex::new(Recorder::new(node)),
            names: RwLock::default(),
        }
    }

    /// Follows the policy of a cluster map.
    pub fn adopt_map(&self, map: &ClusterMap) {
        self.enabled.store(self.settings.required || map.audit.enabled, Relaxed);
        let patterns = map.privacy.patterns_by_name(&map.namespaces);
        self.names.write().patterns = patterns;
    }

    /// Supplies the cluster's key of pseudonyms.
    pub fn set_pseudonym_key(&self, key: PseudonymKey) {
        self.names.write().key = Some(key);
    }

    /// A key's name for a record or a label. Under a privacy rule, it has the subject's pseudonym in place of the subject.
    #[must_use]
    pub fn key_name(&self, namespace: &str, key: &Bytes) -> Bytes {
        self.names.read().key_name(namespace, key).map_or_else(|| key.clone(), Bytes::from)
    }

    /// The same for a prefix of keys, or the bound of a range.
    #[must_use]
    pub fn key_prefix(&self, namespace: &str, prefix: &Bytes) -> Bytes {
        self.names.read().key_prefix(namespace, prefix).map_or_else(|| prefix.clone(), Bytes::from)
    }

    /// Whether events are recorded.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Relaxed)
    }

    /// Stamps and queues an event, if the log is on. Returns `None` if it was not queued.
    pub fn record(&self, event: Event, now: WallMs) -> Option<Ticket> {
        self.is_enabled().then(|| self.update(|recorder| recorder.record(self.stamp(event, now))))?
    }

    /// Sets an event's time and node.
    #[must_use]
    pub fn stamp(&self, event: Event, now: WallMs) -> Event {
        Event { time: now, node: self.node, ..event }
    }

    /// The principal with which a request to the system shard commits `event` together with its effects. `None` if the cluster
    /// version does not allow that.
    #[must_use]
    pub fn principal(&self, event: &Event, map: &ClusterMap) -> Option<Principal> {
        map.cluster_version.allows(Feature::Audit).then(|| Principal::Audited(event.encode().into()))
    }

    /// Checks that an audited read or write may run.
    ///
    /// # Errors
    /// The log is failing, and the settings say to refuse.
    pub fn admit(&self) -> Result<(), AuditUnavailable> {
        let is_failing = || self.is_stalled() || self.backlogged.load(Relaxed);
        if self.settings.refuses && is_failing() { Err(AuditUnavailable) } else { Ok(()) }
    }

    /// Checks that an admin command may run, after the wait for its `started` record.
    ///
    /// # Errors
    /// The record is not committed, and the settings say to refuse.
    pub fn admit_written(&self, ticket: Option<Ticket>) -> Result<(), AuditUnavailable> {
        let is_written = || ticket.is_some_and(|ticket| self.recorder().is_written(ticket));
        if self.settings.refuses && !is_written() { Err(AuditUnavailable) } else { Ok(()) }
    }

    /// Whether the latest attempt to write a batch failed.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Relaxed)
    }

    /// Records the result of an attempt to write the batch with this number. Returns whether `is_stalled` changed.
    pub fn batch_answered(&self, number: u64, is_committed: bool) -> bool {
        if is_committed {
            self.update(|recorder| recorder.committed(number));
        }
        self.stalled.swap(!is_committed, Relaxed) == is_committed
    }

    /// Locks the queue.
    pub fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock()
    }

    fn update<T>(&self, change: impl FnOnce(&mut Recorder) -> T) -> T {
        let mut recorder = self.recorder();
        let result = change(&mut recorder);
        if self.settings.refuses {
            self.backlogged.store(recorder.is_backlogged(), Relaxed);
        }
        result
    }

    /// Queues an encoded event with its outcome.
    pub(crate) fn push(&self, encoded: &mut [u8], outcome: Outcome, is_data: bool) -> Option<Ticket> {
        outcome.set_in(encoded);
        self.update(|recorder| recorder.push(encoded, is_data))
    }
}
