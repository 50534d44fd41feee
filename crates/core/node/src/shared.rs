//! The state of a shard that connections and workers share: its leader, and how fresh the local replica is.

use crate::extent::Extent;
use crate::known_long::KnownLong;
use crate::local::Local;
use crate::log_holds::LogHolds;
use crate::recent_messages::RecentMessages;
use crate::replica::WaitReason;
use crate::requested_check::RequestedCheck;
use crate::safe_time::SafeTime;
use crate::script_delay::ANNOUNCEMENT_LIFETIME;
use crate::siblings::Siblings;
use crate::storage_quota::StorageQuota;
use crate::time::ShardTime;
use crate::transaction_stats::TransactionStats;
use crate::uses::Uses;
use cluster::recovery::LogEnd;
use cluster::{ClusterMap, Feature, Freshness, Layout, NamespaceId, Resource, SlotRange};
use parking_lot::Mutex;
use state::{Env, Formats};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicU8, AtomicU32, AtomicU64,
    Ordering::{Acquire, Release},
};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, WallMs};

/// How long a group stays awake after its lease has served another shard or node.
const LEASE_KEPT: Duration = Duration::from_secs(3);

/// One shard as this node sees it. Written by the worker that owns the local replica (or by liveness messages when there
/// is none), read by every connection.
#[derive(Debug)]
pub struct ShardHandle {
    /// The shard.
    pub id: ShardId,
    /// Its namespace.
    pub namespace: NamespaceId,
    /// The namespace's layout.
    pub layout: Layout,
    /// The worker that owns the local replica.
    pub worker: usize,
    /// The local replica and its directory of keyspaces, if this node holds one.
    pub local: Option<Local>,
    leader: AtomicU64,
    term: AtomicU64,
    leaderless_since: AtomicU64,
    lease_until: AtomicU64,
    /// The end of a lease on which no read may rest.
    majority_until: AtomicU64,
    eager_until: AtomicU64,
    quarantined: AtomicBool,
    misses_leader: AtomicBool,
    /// Whether client tracking is on. Shared with the handles that replace this one.
    is_tracked: Arc<AtomicBool>,
    /// Shared in the same way.
    leader_history: Arc<LeaderHistory>,
    /// What backups and replication streams need of the local replica's log.
    pub log_holds: Arc<LogHolds>,
    /// The time by which its keys expire.
    pub time: ShardTime,
    /// The latest requested consistency check that the local replica has seen.
    pub requested_check: Mutex<Option<RequestedCheck>>,
    wait_reason: Mutex<Option<WaitReason>>,
    applied: AtomicU64,
    committed: AtomicU64,
    /// The highest commit index that a message of the local replica has carried.
    announced: AtomicU64,
    log_end: Mutex<LogEnd>,
    extent: Mutex<Extent>,
    map: Mutex<Option<Arc<ClusterMap>>>,
    /// In a `single` namespace, its first and last slot in the cluster map.
    mapped_slots: AtomicU32,
    pub(crate) siblings: Siblings,
    /// Its part in transactions across shards.
    pub transactions: TransactionStats,
    /// The version of its namespace's list of sites in the cluster map; 0 without sites.
    pub(crate) sites_version: AtomicU32,
    /// Since this process started, its cluster map has once been as new as that of the system shard's leader. Kept only for sites.
    pub(crate) has_confirmed_map: AtomicBool,
    /// Its exchange with other sites, while it is led here.
    pub site_status: Mutex<Option<state::sites::Status>>,
    /// Some of its slots come from another shard.
    inherits: AtomicBool,
    /// The `Formats` that the cluster version allows.
    formats: AtomicU8,
    /// See `ShardRecord::restored_index`; the largest number while the shard is hidden.
    restored_index: AtomicU64,
    /// The latest restore that sealed the shard and is known to be aborted.
    aborted_restore: AtomicU64,
    /// Its part of its namespace's storage quota.
    pub storage_quota: StorageQuota,
    privacy_version: AtomicU64,
    uses: Uses,
    safe_time: SafeTime,
    pub(crate) known_long: Arc<KnownLong>,
    /// Until when the group must not hibernate while it is led here.
    awake_until: AtomicU64,
    /// Until when requests that were forwarded to its leader wait beyond their deadline.
    script_until: AtomicU64,
    /// Whether its transactions and scripts have lately published.
    pub messages: RecentMessages,
    /// The last version of the cluster map that a peer announced before this node had it, and when.
    announced_map: Mutex<(u64, Mono)>,
}

fn formats_of(version: cluster::ClusterVersion) -> Formats {
    let gates = [
        (Feature::DetachedStrings, Formats::DetachedStrings),
        (Feature::ExtendedFormats, Formats::Extended),
        (Feature::LargeValues, Formats::LargeValues),
    ];
    gates.into_iter().find(|(gate, _)| version.allows(*gate)).map_or(Formats::Original, |(_, formats)| formats)
}

/// The terms in which this process knew the leader.
#[derive(Debug, Default)]
struct LeaderHistory {
    latest: AtomicU64,
    count: AtomicU64,
}

impl ShardHandle {
    /// A handle that knows no leader yet.
    #[must_use]
    pub fn new(
        id: ShardId,
        namespace: NamespaceId,
        layout: Layout,
        worker: usize,
        local: Option<Local>,
        now: Mono,
    ) -> ShardHandle {
        ShardHandle {
            id,
            namespace,
            layout,
            worker,
            local,
            leader: AtomicU64::new(0),
            term: AtomicU64::new(0),
            leaderless_since: AtomicU64::new(now.0),
            lease_until: AtomicU64::new(0),
            majority_until: AtomicU64::new(0),
            eager_until: AtomicU64::new(0),
            quarantined: AtomicBool::new(false),
            misses_leader: AtomicBool::new(false),
            is_tracked: Arc::default(),
            leader_history: Arc::default(),
            requested_check: Mutex::default(),
            time: ShardTime::default(),
            wait_reason: Mutex::default(),
            applied: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            announced: AtomicU64::new(0),
            log_end: Mutex::default(),
            extent: Mutex::default(),
            map: Mutex::default(),
            mapped_slots: AtomicU32::new(SlotRange::ALL.end.into()),
            siblings: Siblings::default(),
            transactions: TransactionStats::default(),
            sites_version: AtomicU32::new(0),
            has_confirmed_map: AtomicBool::new(false),
            site_status: Mutex::default(),
            inherits: AtomicBool::new(false),
            formats: AtomicU8::new(Formats::Original as u8),
            restored_index: AtomicU64::new(0),
            aborted_restore: AtomicU64::new(0),
            storage_quota: StorageQuota::default(),
            privacy_version: AtomicU64::new(0),
            uses: Uses::default(),
            safe_time: SafeTime::default(),
            known_long: Arc::default(),
            log_holds: Arc::default(),
            awake_until: AtomicU64::new(0),
            script_until: AtomicU64::new(0),
            messages: RecentMessages::default(),
            announced_map: Mutex::new((0, Mono(0))),
        }
    }

    /// The shard's entry in the cluster map in force.
    #[must_use]
    pub fn extent(&self) -> Extent {
        *self.extent.lock()
    }

    /// Updates the handle from a new map.
    pub(crate) fn describe(&self, extent: Extent, inherits: bool, map: &Arc<ClusterMap>) {
        self.inherits.store(inherits, Release);
        self.mapped_slots.store(u32::from(extent.slots.start) << 16 | u32::from(extent.slots.end), Release);
        self.formats.store(formats_of(map.cluster_version) as u8, Release);
        self.storage_quota.set(map.namespace_limit(self.namespace, Resource::Storage));
        // Whoever sees a merge in the extent also sees the map that has it.
        *self.map.lock() = Some(map.clone());
        *self.extent.lock() = extent;
        self.privacy_version.store(map.privacy.version, Release);
        self.sites_version.store(map.sites(self.namespace).map_or(0, |sites| sites.version), Release);
    }

    /// The version of the privacy policy in the cluster map; 0 if there has never been one.
    pub(crate) fn privacy_version(&self) -> u64 {
        self.privacy_version.load(Acquire)
    }

    /// Sets the log index from which the shard's state may be served.
    pub(crate) fn set_restored_index(&self, index: u64) {
        self.restored_index.store(index, Release);
    }

    /// Whether a restore may have replaced the shard. Nodes with a newer map may then have written to its successor.
    #[inline]
    fn is_sealed(&self) -> bool {
        let sealed_by = self.local.as_ref().and_then(|local| local.directory.sealed_by());
        sealed_by.is_some_and(|restore| !self.is_aborted(restore))
    }

    #[cold]
    fn is_aborted(&self, restore: u32) -> bool {
        if u64::from(restore) == self.aborted_restore.load(Acquire) {
            return true;
        }
        // The handle keeps the last map that has the shard, so a restore that has ended there was aborted.
        let is_aborted = self.map().is_some_and(|map| map.has_restore_ended(restore));
        if is_aborted {
            self.aborted_restore.store(restore.into(), Release);
        }
        is_aborted
    }

    /// Whether the shard is hidden, or the local replica has yet to apply some of its restored records. Its state may be inconsistent.
    #[inline]
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.applied() < self.restored_index.load(Acquire)
    }

    /// Whether some of its slots come from another shard.
    pub(crate) fn inherits(&self) -> bool {
        self.inherits.load(Acquire)
    }

    /// The latest cluster map that has the shard.
    pub(crate) fn map(&self) -> Option<Arc<ClusterMap>> {
        self.map.lock().clone()
    }

    /// Whether the shard's namespace is changing its number of shards.
    pub(crate) fn is_resizing(&self) -> bool {
        self.map().is_some_and(|map| map.namespaces.get(&self.namespace).is_some_and(|n| n.resize.is_some()))
    }

    /// Why tasks waited in the local replica's queue at its last tick, if any did.
    #[must_use]
    pub fn wait_reason(&self) -> Option<WaitReason> {
        *self.wait_reason.lock()
    }

    pub(crate) fn set_wait_reason(&self, reason: Option<WaitReason>) {
        *self.wait_reason.lock() = reason;
    }

    /// Records that a peer has this version of the cluster map, which is newer than this node's.
    pub(crate) fn note_newer_map(&self, version: u64, now: Mono) {
        *self.announced_map.lock() = (version, now);
    }

    /// When a peer last announced a cluster map that is newer than `map`.
    pub(crate) fn outdated_at(&self, map: &ClusterMap) -> Option<Mono> {
        let (version, at) = *self.announced_map.lock();
        (version > map.version).then_some(at)
    }

    /// Records that its leader is running a long script, and answers late for that reason.
    pub fn note_running_script(&self, now: Mono) {
        self.script_until.store((now + ANNOUNCEMENT_LIFETIME).0, Release);
    }

    pub(crate) fn is_delayed_by_script(&self, now: Mono) -> bool {
        now.0 < self.script_until.load(Acquire)
    }

    /// Records that a backup job's store has the log up to an entry.
    pub fn set_archived(&self, job: u32, index: u64) {
        self.map().into_iter().for_each(|map| self.log_holds.set_archived(&map, job, index));
    }

    /// The entry after which running backup jobs need the log; `None` if none does.
    pub(crate) fn needed_by_backups(&self) -> Option<u64> {
        self.log_holds.needed_by_backups(&*self.map()?, self.namespace)
    }

    /// Samples of the requests that it serves here.
    #[inline]
    pub(crate) fn uses(&self) -> &Uses {
        &self.uses
    }

    /// The slots that the local replica holds according to its state; `None` when the cluster map decides.
    #[inline]
    #[must_use]
    pub fn held(&self) -> Option<SlotRange> {
        self.local.as_ref().and_then(|local| local.directory.held())
    }

    /// Its part of a `single` namespace. In other layouts: all slots.
    #[must_use]
    pub fn slots(&self) -> SlotRange {
        self.slots_if_holding(self.held())
    }

    #[inline]
    pub(crate) fn slots_if_holding(&self, held: Option<SlotRange>) -> SlotRange {
        let mapped = self.mapped_slots.load(Acquire);
        if self.layout == Layout::Colocated {
            held.unwrap_or(SlotRange { start: (mapped >> 16) as u16, end: mapped as u16 })
        } else {
            SlotRange::ALL
        }
    }

    /// Whether it is, or has been, one of several shards of a `single` namespace.
    #[inline]
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        self.layout == Layout::Colocated && (self.held().is_some() || self.slots_if_holding(None) != SlotRange::ALL)
    }

    /// Whether the shard takes over slots from another shard, and the local replica does not hold them yet.
    #[inline]
    #[must_use]
    pub fn awaits_slots(&self) -> bool {
        self.inherits.load(Acquire) && self.local.is_some() && self.held().is_none()
    }

    /// Makes this handle share the client-tracking flag and the leader history of `old`, a handle of the same shard or namespace.
    #[must_use]
    pub fn in_place_of(self, old: &ShardHandle) -> ShardHandle {
        ShardHandle { is_tracked: old.is_tracked.clone(), leader_history: old.leader_history.clone(), ..self }
    }

    /// The leader, as far as this node knows.
    #[inline]
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match self.leader.load(Acquire) {
            0 => None,
            id => Some(NodeId(id)),
        }
    }

    /// The node that runs the shard's background jobs: its leader, unless that is `this` node and has yet to compare its clock with others.
    #[must_use]
    pub fn job_leader(&self, this: NodeId) -> Option<NodeId> {
        self.leader().filter(|leader| *leader != this || self.time.is_checked())
    }

    /// The term of `leader`.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term.load(Acquire)
    }

    /// Since when no leader is known; meaningful only while `leader()` is `None`.
    #[must_use]
    pub fn leaderless_since(&self) -> Mono {
        Mono(self.leaderless_since.load(Acquire))
    }

    /// Whether applied state may be served as linearizable at `now`. To be asked at the moment of serving, after
    /// reading the clock and before reading the data. Never true without `consensus::Config::lease_reads`.
    #[inline]
    #[must_use]
    pub fn lease_valid(&self, now: Mono) -> bool {
        now.0 < self.lease_until.load(Acquire)
    }

    /// Whether this replica leads, and a majority has answered it lately by this node's clock. That clock may have missed a pause,
    /// so no reply may rest on it.
    #[must_use]
    pub fn hears_majority(&self, now: Mono) -> bool {
        self.lease_valid(now) || now.0 < self.majority_until.load(Acquire)
    }

    /// Whether the local replica's applied state may answer a read at `now`. To be asked before the data is read.
    #[must_use]
    #[inline(always)]
    pub fn is_fresh(&self, freshness: Freshness, now: Mono) -> bool {
        !self.is_quarantined()
            && !self.is_restoring()
            && !self.is_sealed()
            && match freshness {
                Freshness::Latest => self.lease_valid(now) && self.time.is_checked(),
                Freshness::Ordered => false,
                Freshness::Index(index) => self.applied() >= index,
                Freshness::Age(ms) => {
                    self.safe_time.want(now);
                    self.lease_valid(now)
                        || self.safe_time.is_within(Duration::from_millis(ms.into()), now, self.applied())
                }
                Freshness::Any => true,
            }
    }

    /// Whether entries are committed that the local replica has not applied. A follower may have applied them already.
    #[inline]
    pub(crate) fn has_unapplied_commits(&self) -> bool {
        self.committed() > self.applied()
    }

    /// Whether a follower may have applied more than the local replica. A client may have read or watched that there.
    #[inline]
    #[must_use]
    pub fn is_behind_followers(&self) -> bool {
        self.has_unapplied_commits() && self.announced.load(Acquire) > self.applied()
    }

    /// Records the commit index of a message, before that is sent.
    #[inline]
    pub fn announce(&self, commit: u64) {
        self.announced.fetch_max(commit, Release);
    }

    /// The index to report with a reply from the state at `applied`. The leader reports its commit index, which no replica has applied
    /// beyond: a session that has this index need not know what it has read elsewhere.
    #[inline]
    pub(crate) fn reply_index(&self, freshness: Freshness, applied: u64) -> u64 {
        if matches!(freshness, Freshness::Latest | Freshness::Ordered) {
            applied.max(self.committed())
        } else {
            applied
        }
    }

    pub(crate) fn safe_time(&self) -> &SafeTime {
        &self.safe_time
    }

    /// Keeps the group from hibernating, and so its lease valid, until then.
    pub(crate) fn keep_awake(&self, until: Mono) {
        self.awake_until.fetch_max(until.0, Release);
    }

    /// Keeps the lease for the next validation or vote, which then needs no log entry.
    pub(crate) fn keep_lease(&self, now: Mono) {
        self.keep_awake(now + LEASE_KEPT);
    }

    pub(crate) fn is_kept_awake(&self, now: Mono) -> bool {
        now.0 < self.awake_until.load(Acquire)
    }

    /// Whether the local replica's data is damaged and being rebuilt: nothing may be read from it.
    #[inline]
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        self.quarantined.load(Acquire)
    }

    /// Quarantines the local replica, or lifts the quarantine.
    pub fn set_quarantined(&self, quarantined: bool) {
        self.quarantined.store(quarantined, Release);
        self.safe_time.reset();
    }

    /// Whether watches or reads need the local replica to apply each commit at once.
    #[must_use]
    pub fn is_eager(&self, now: Mono) -> bool {
        now.0 < self.eager_until.load(Acquire)
    }

    /// Makes the replica eager until this time. A tail that has received an event asks again long before then.
    pub fn be_eager_until(&self, until: Mono) {
        self.eager_until.fetch_max(until.0, Release);
    }

    /// Whether client tracking is on, so that changed keys must be reported.
    #[must_use]
    pub fn is_tracked(&self) -> bool {
        self.is_tracked.load(Acquire)
    }

    /// Turns client tracking on or off.
    pub fn set_tracked(&self, is_tracked: bool) {
        self.is_tracked.store(is_tracked, Release);
    }

    /// The environment of a command that is evaluated here, on state stamped `proven_ms`.
    #[must_use]
    pub fn env(&self, db: u16, resp: u8, wall: WallMs, proven_ms: u64) -> Env {
        self.env_at(db, resp, self.held(), self.time.read_ms(wall, proven_ms), proven_ms)
    }

    #[inline]
    pub(crate) fn env_at(&self, db: u16, resp: u8, held: Option<SlotRange>, now_ms: u64, proven_ms: u64) -> Env {
        let layout = match self.layout {
            Layout::Sharded => state::Layout::Sharded,
            Layout::Colocated | Layout::System | Layout::Coordination => state::Layout::Colocated,
        };
        Env {
            db,
            now_ms,
            proven_ms,
            layout,
            slots: self.slots_if_holding(held),
            resp3: resp >= 3,
            formats: Formats::ALL[usize::from(self.formats.load(Acquire)) % Formats::ALL.len()],
            databases: state::DATABASES,
            storage_limit: self.storage_quota.limit(),
        }
    }

    /// Last applied index here, for status.
    #[inline]
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied.load(Acquire)
    }

    /// Last committed index known here. A leader publishes it before it tells any follower.
    #[inline]
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.committed.load(Acquire)
    }

    /// Where the log of the local replica ends.
    #[must_use]
    pub fn log_end(&self) -> LogEnd {
        *self.log_end.lock()
    }

    /// Publishes where the log of the local replica ends.
    pub fn set_log_end(&self, end: LogEnd) {
        *self.log_end.lock() = end;
    }

    /// Whether a local replica keeps `leader` current. Otherwise the other nodes' heartbeats do.
    #[must_use]
    pub fn tracks_leader(&self) -> bool {
        self.local.is_some() && !self.misses_leader.load(Acquire)
    }

    /// Records whether the local replica hears no leader, and cannot campaign either.
    pub fn set_misses_leader(&self, misses_leader: bool) {
        self.misses_leader.store(misses_leader, Release);
    }

    /// Records the leader of `term`. An older term is ignored, unless it has a leader and none is known. The group may never reach the
    /// newer term: its candidate may have been removed or rebuilt, or its voters lost.
    pub fn set_leader(&self, leader: Option<NodeId>, term: u64, now: Mono) {
        let is_only_leader = leader.is_some() && self.leader().is_none();
        if term < self.term.load(Acquire) && !is_only_leader {
            return;
        }
        self.term.store(term, Release);
        let new = leader.map_or(0, |n| n.0);
        let old = self.leader.swap(new, Release);
        if new == 0 && old != 0 {
            self.leaderless_since.store(now.0, Release);
        }
        if new != 0 && self.leader_history.latest.fetch_max(term, Release) < term {
            self.leader_history.count.fetch_add(1, Release);
        }
    }

    /// The number of terms in which this process has known the leader.
    #[must_use]
    pub fn leaders_seen(&self) -> u64 {
        self.leader_history.count.load(Acquire)
    }

    /// Clears a leader that is believed dead, unless another leader is known by now.
    pub fn clear_leader(&self, dead: NodeId, now: Mono) {
        if self.leader.compare_exchange(dead.0, 0, Release, Acquire).is_ok() {
            self.leaderless_since.store(now.0, Release);
        }
    }

    /// Publishes the end of the lease; `Mono(0)` revokes it.
    pub fn set_lease(&self, until: Mono) {
        self.lease_until.store(until.0, Release);
    }

    /// Publishes the end of a lease that counts only for `hears_majority`.
    pub(crate) fn set_majority_until(&self, until: Mono) {
        self.majority_until.store(until.0, Release);
    }

    /// Publishes how far the local replica has applied.
    pub fn set_applied(&self, index: u64) {
        self.applied.store(index, Release);
    }

    /// Publishes the local replica's commit index.
    pub fn set_committed(&self, index: u64) {
        self.committed.store(index, Release);
    }
}
