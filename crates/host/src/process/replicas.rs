//! The condition of this node's replicas: their logs, quarantines, failed consistency checks, and engine corruption.

use super::membership::Membership;
use crate::clock;
use crate::datadir::SharedDisk;
use cluster::{Feature, NamespaceId};
use node::{LogHolds, Shared};
use parking_lot::Mutex;
use protocol::peer::DirectoryStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::log::LogReader;
use storage::{Finding, Store};

/// Damage is reported for at least this long: most repairs end before an operator could see it.
const REPORTED_FOR: Duration = Duration::from_mins(15);

/// What a node knows about its replicas beside their state.
pub struct Replicas {
    shared: Arc<Shared>,
    store: Store,
    /// The log of each worker. A gateway has none.
    pub logs: OnceLock<Vec<LogReader<SharedDisk>>>,
    /// The logs that outlive their replica. Their worker decides for how long.
    merged_logs: Mutex<BTreeMap<ShardId, Weak<LogHolds>>>,
    /// Asks the flush thread to write all applied state to the engine.
    pub wants_flush: AtomicBool,
    /// The differences that the last consistency check found, by shard.
    pub differences: Mutex<BTreeMap<ShardId, String>>,
    pub(super) quarantined: Mutex<BTreeMap<ShardId, String>>,
    /// New replicas that wait for a snapshot.
    pub(super) arriving: Mutex<BTreeSet<ShardId>>,
    /// Whether the node has been ready since its start.
    has_caught_up: AtomicBool,
    /// The constant part of the data-directory status.
    directory_status: DirectoryStatus,
    engine_damage: Mutex<Option<String>>,
    /// When damage was last found.
    damaged_at: Mutex<Option<Mono>>,
}

impl Replicas {
    pub(super) fn new(shared: Arc<Shared>, store: Store, directory_status: DirectoryStatus) -> Replicas {
        let (logs, wants_flush, differences, quarantined, arriving, engine_damage, damaged_at, has_caught_up) =
            Default::default();
        Replicas {
            shared,
            store,
            logs,
            merged_logs: Mutex::default(),
            wants_flush,
            differences,
            quarantined,
            arriving,
            has_caught_up,
            directory_status,
            engine_damage,
            damaged_at,
        }
    }

    /// Keeps the log of a released replica readable, if its worker has kept it.
    pub(super) fn keep_merged_log(&self, shard: ShardId, holds: &Arc<LogHolds>) {
        let mut logs = self.merged_logs.lock();
        logs.retain(|_, holds| holds.strong_count() > 0);
        if holds.end().is_some() {
            logs.insert(shard, Arc::downgrade(holds));
        }
    }

    /// The holds on the log of a merged shard, while streams keep it.
    #[must_use]
    pub fn merged_log(&self, shard: ShardId) -> Option<Arc<LogHolds>> {
        self.merged_logs.lock().get(&shard)?.upgrade()
    }

    /// The data-directory status that this node reports in handshakes.
    #[must_use]
    pub fn directory_status(&self) -> DirectoryStatus {
        let intact = self.quarantined.lock().is_empty()
            && self.arriving.lock().is_empty()
            && self.engine_damage.lock().is_none();
        let cluster_version = self.shared.table().map.required().max(self.directory_status.cluster_version);
        DirectoryStatus { intact, cluster_version, ..self.directory_status.clone() }
    }

    /// What a node that is otherwise ready still lacks of the shards that were created while it was down. They count on its vote.
    pub(crate) fn missed_while_down(&self, membership: &Membership) -> Vec<String> {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let map = self.shared.table().map.clone();
        let is_ahead = |id| membership.alive(id) && membership.health(id, clock::now()).map_version > Some(map.version);
        if membership.others().into_iter().any(is_ahead) {
            return vec!["a newer cluster map has not arrived yet".to_owned()];
        }
        let is_voter = |shard: &&ShardId| map.shards.get(&shard.0).is_some_and(|record| record.from.is_empty());
        let arriving = self.arriving.lock();
        let reasons = Vec::from_iter(
            arriving.iter().filter(is_voter).map(|shard| format!("the replica of {shard} has not arrived yet")),
        );
        self.has_caught_up.store(reasons.is_empty(), Ordering::Relaxed);
        reasons
    }

    /// Narrows damage in the engine down to the replicas that it touches. Where that fails, the whole engine is replaced.
    pub(crate) fn confine_damage(&self) {
        if self.engine_damage().is_some() {
            return;
        }
        let may_confine = self.shared.table().map.cluster_version.allows(Feature::DamageRepair);
        if let Some(Ok(found)) = may_confine.then(|| self.store.confine_damage()) {
            found.into_iter().for_each(|finding| self.report_finding(finding));
        } else if let Some(why) = self.store.engine().damage() {
            self.engine_damaged(why);
        }
    }

    fn report_finding(&self, finding: Finding) {
        match finding {
            Finding::DamagedTable(why) => tracing::error!(
                event = "table-damaged",
                why,
                "a file of the engine is damaged; the replicas that it touches are repaired"
            ),
            Finding::NoSpace(shard, why) => tracing::warn!(
                event = "repair-needs-space",
                %shard,
                why,
                "a repair waits for disk space, so the damaged replica's data is deleted first; if it still waits, delete keys or enlarge the disk"
            ),
        }
        *self.damaged_at.lock() = Some(clock::now());
    }

    /// Whether this node has damaged data, or has found some lately.
    #[must_use]
    pub fn has_recent_damage(&self) -> bool {
        let is_recent = self.damaged_at.lock().is_some_and(|at| clock::now().since(at) < REPORTED_FOR);
        is_recent || self.store.engine().damage().is_some() || !self.quarantined.lock().is_empty()
    }

    /// Records that a local replica is quarantined.
    pub fn quarantine(&self, shard: ShardId, why: String) {
        tracing::error!(event = "replica-quarantined", %shard, why, "replica quarantined: it is rebuilt from its peers");
        self.quarantined.lock().insert(shard, why);
        *self.damaged_at.lock() = Some(clock::now());
    }

    /// Records that a new replica waits for its first snapshot.
    pub fn await_snapshot(&self, shard: ShardId) {
        self.arriving.lock().insert(shard);
    }

    /// Records that a quarantined or new replica was rebuilt from its peers.
    pub fn rebuilt(&self, shard: ShardId) {
        tracing::info!(event = "replica-rebuilt", %shard, "replica rebuilt");
        self.quarantined.lock().remove(&shard);
        self.arriving.lock().remove(&shard);
    }

    /// The quarantined replicas, with the reason for each.
    #[must_use]
    pub fn quarantined(&self) -> BTreeMap<ShardId, String> {
        self.quarantined.lock().clone()
    }

    /// Records the result of a consistency check of a shard's replicas.
    pub(crate) fn record_comparison(&self, shard: ShardId, difference: Option<String>) {
        if let Some(how) = difference {
            tracing::error!(event = "replicas-differ", %shard, how, "a consistency check found replicas that differ");
            self.differences.lock().insert(shard, how);
        } else {
            self.differences.lock().remove(&shard);
        }
    }

    /// The shards whose last consistency check failed, with the difference. Only a local replica learns of a later check.
    #[must_use]
    pub fn differences(&self) -> BTreeMap<ShardId, String> {
        let table = self.shared.table();
        let mut differences = self.differences.lock().clone();
        differences.retain(|shard, _| table.shards.get(shard).is_some_and(|shard| shard.local.is_some()));
        differences
    }

    /// Records that the engine has detected corruption. The first report is kept.
    pub fn engine_damaged(&self, why: String) {
        let mut damage = self.engine_damage.lock();
        if damage.is_none() {
            tracing::error!(
                event = "engine-damaged",
                why,
                "the engine is damaged; it is rebuilt when enough other nodes are intact"
            );
            *damage = Some(why);
        }
    }

    /// The corruption that the engine has detected, if any.
    #[must_use]
    pub fn engine_damage(&self) -> Option<String> {
        self.engine_damage.lock().clone()
    }

    /// The size of this node's replicas, for each namespace of which it has one, in any site. Blocks on file I/O.
    #[must_use]
    pub fn bytes_by_namespace(&self) -> BTreeMap<NamespaceId, u64> {
        let (mut sizes, table) = (BTreeMap::new(), self.shared.table());
        for shard in table.serving() {
            if let Some(local) = &shard.local {
                *sizes.entry(table.map.parent_of(shard.namespace)).or_default() += local.replica.measured_bytes();
            }
        }
        sizes
    }
}
