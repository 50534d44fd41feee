//! Faults as data: a plan lists them, the world injects them, and counts prove that they occurred.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use stdx::NodeId;
use strum::VariantArray;
use workload::Coverage;

/// Among so many histories on the table engine, each of [`Kind::OF_TABLES`] must occur.
const SEEDS_FOR_TABLE_KINDS: u64 = 150;

/// Every kind of fault, and the cases that checkers depend on. A batch in which one of them never occurred is an error.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, VariantArray)]
pub enum Kind {
    /// A message was lost by chance.
    Loss,
    /// A message took much longer than most.
    Delay,
    /// A message was delivered twice.
    Duplication,
    /// A message overtook another one of its link.
    Reordering,
    /// A message was lost to a cut.
    CutOff,
    /// The nodes were divided into two sides.
    Partition,
    /// Two nodes were cut off from each other, both of which reach the others.
    PartialPartition,
    /// One direction of a link was cut.
    OneWayCut,
    /// A link became slow.
    SlowLink,
    /// A message was refused because it exceeded the link's limit.
    SizeLimit,
    /// The queue of messages to a node kept growing, and then the node became unreachable.
    Congestion,
    /// A connection between two nodes was reset.
    Reset,
    /// A client's connection was reset.
    ClientReset,
    /// A process was killed between two steps.
    Kill,
    /// A process was killed between two effects of one step.
    KillAtEffect,
    /// A process was killed between two changes of its disk.
    KillInWrite,
    /// A process was killed while one of its replicas was being rebuilt.
    KillInRebuild,
    /// All nodes were restarted, one after the other.
    RollingRestart,
    /// A process did nothing for a while.
    Pause,
    /// The same, while its monotonic clock stood still.
    UncountedPause,
    /// After such a pause, a node took itself for the leader of a shard that had a later term.
    DeposedInPause,
    /// A state side stalled within a step, between taking its inputs and emitting its outputs.
    StuckState,
    /// A consensus side stalled in the same way.
    StuckConsensus,
    /// A crash took back a sector that was not synced.
    LostSector,
    /// A stored byte changed.
    Rot,
    /// A sector was written to another place.
    Misdirected,
    /// All disks of a node were lost: it came back with empty ones.
    DiskLost,
    /// Reads of the log failed for a while.
    ReadError,
    /// A write to the log failed.
    WriteError,
    /// An fsync failed.
    SyncError,
    /// The disk had no free space for a while.
    FullDisk,
    /// A client filled the disks of all replicas, and emptied them again.
    FullCluster,
    /// Each fsync took long for a while.
    SlowDisk,
    /// No fsync returned for a while.
    HungDisk,
    /// The engine was slow for a while.
    SlowEngine,
    /// The engine could not write for a while.
    EngineError,
    /// A pair in the engine was damaged.
    EngineDamage,
    /// Two replicas of a shard were corrupted at once.
    DoubleDamage,
    /// A wall clock was off from the beginning.
    Skew,
    /// A monotonic clock ran too fast or too slow.
    Drift,
    /// A wall clock jumped.
    ClockStep,
    /// One of a minority of wall clocks was off by hours or years.
    ClockLeap,
    /// All wall clocks were off by hours or years, until they were corrected.
    AllClocksLeap,
    /// A replica moved to another node.
    Move,
    /// A new node joined.
    Join,
    /// A second data directory was refused with a used join token.
    TokenUsed,
    /// A node was removed, and its process ended.
    NodeRemoved,
    /// A dead gateway was removed from the cluster map.
    Gateway,
    /// A node restarted with a later release.
    Upgrade,
    /// A node restarted with an earlier release.
    Downgrade,
    /// An earlier release refused to start on data of a cluster version that it does not support.
    Outdated,
    /// The cluster version was raised.
    VersionRaised,
    /// An audited admin command was answered.
    Audit,
    /// A shard's size was counted for a storage quota.
    Quota,
    /// A shard's keys were indexed by data subject.
    SubjectIndex,
    /// A restore loaded all its parts.
    Restore,
    /// A shard was split.
    Split,
    /// A backup was restored to a random time, and checked.
    PointInTime,
    /// A shard was merged into its neighbour.
    Merge,
    /// An etcd namespace was created.
    EtcdNamespace,
    /// The nodes of a cluster were in zones.
    Zones,
    /// The replication factor of a namespace changed.
    Replicate,
    /// The region constraint of a namespace changed.
    RegionConstraint,
    /// The cluster merged a cold shard by itself.
    ColdMerge,
    /// A Redis namespace was created.
    Namespace,
    /// A Redis namespace was deleted.
    NamespaceDeleted,
    /// A value was read in a namespace whose name another one has had.
    ReusedNameRead,
    /// A replica that was behind served a session read.
    StaleSessionRead,
    /// The same, in a session that a token brought from another node.
    StaleTokenRead,
    /// A replica that was behind served a bounded read.
    StaleBoundedRead,
    /// A replica that was behind served an eventual read.
    StaleEventualRead,
    /// A replica that was behind served an etcd read.
    StaleEtcdRead,
    /// A request was resent because its answer was lost.
    Resend,
    /// A cluster ran the table engine.
    Tables,
    /// That engine committed a step of a compaction.
    Compaction,
    /// The same under a data key.
    EncryptedCompaction,
    /// It stored or removed a key that is too long for its tables.
    LongKey,
    /// A request was parked until its data was read from the tables.
    Fetch,
    /// The power failed within an ingestion. As a fault of a plan: within any of the engine's next writes.
    PowerCut,
    /// The power failed within a round of compaction.
    CutInCompaction,
    /// The power failed while the engine was being opened.
    CutInStart,
    /// A crash took back sectors of one of its files.
    TornEngineFile,
    /// A crash took back the creation, renaming or removal of one.
    LostName,
    /// An ingestion that had failed was in place after a restart.
    FailedIngestionFound,
    /// An ingestion found no space.
    IngestionRefused,
    /// A damaged table was rewritten without its bad blocks.
    Salvage,
}

impl Kind {
    /// The kinds that only the table engine has.
    pub const OF_TABLES: [Kind; 13] = [
        Kind::Tables,
        Kind::Compaction,
        Kind::EncryptedCompaction,
        Kind::LongKey,
        Kind::Fetch,
        Kind::PowerCut,
        Kind::CutInCompaction,
        Kind::CutInStart,
        Kind::TornEngineFile,
        Kind::LostName,
        Kind::FailedIngestionFound,
        Kind::IngestionRefused,
        Kind::Salvage,
    ];

    /// The kinds that only the layer `pauses` has.
    pub const OF_PAUSES: [Kind; 2] = [Kind::UncountedPause, Kind::DeposedInPause];

    /// The kinds that every batch must cover.
    pub fn general() -> impl Iterator<Item = Kind> {
        Kind::VARIANTS.iter().copied().filter(|kind| !Kind::OF_TABLES.contains(kind) && !Kind::OF_PAUSES.contains(kind))
    }

    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::Loss => "message lost",
            Kind::Delay => "message delayed",
            Kind::Duplication => "message duplicated",
            Kind::Reordering => "message overtaken",
            Kind::CutOff => "message cut off",
            Kind::Partition => "partition",
            Kind::PartialPartition => "partial partition",
            Kind::OneWayCut => "one-way cut",
            Kind::SlowLink => "slow link",
            Kind::Congestion => "congestion, then silence",
            Kind::SizeLimit => "message over size limit",
            Kind::Reset => "connection reset",
            Kind::ClientReset => "client connection reset",
            Kind::Kill => "kill",
            Kind::KillAtEffect => "kill between effects",
            Kind::KillInWrite => "kill between disk writes",
            Kind::KillInRebuild => "kill during a rebuild",
            Kind::RollingRestart => "rolling restart",
            Kind::Pause => "pause",
            Kind::UncountedPause => "uncounted pause",
            Kind::DeposedInPause => "deposed in an uncounted pause",
            Kind::StuckState => "state side stuck in a step",
            Kind::StuckConsensus => "consensus side stuck in a step",
            Kind::LostSector => "unsynced sector lost",
            Kind::Rot => "byte rotten",
            Kind::Misdirected => "sector misdirected",
            Kind::DiskLost => "disk lost",
            Kind::ReadError => "read error",
            Kind::WriteError => "write error",
            Kind::SyncError => "fsync error",
            Kind::FullDisk => "full disk",
            Kind::FullCluster => "full cluster",
            Kind::SlowDisk => "slow disk",
            Kind::HungDisk => "hung disk",
            Kind::SlowEngine => "slow engine",
            Kind::EngineError => "engine write error",
            Kind::EngineDamage => "engine damage",
            Kind::DoubleDamage => "two replicas damaged",
            Kind::Skew => "wall clock skew",
            Kind::Drift => "monotonic clock drift",
            Kind::ClockStep => "wall clock step",
            Kind::ClockLeap => "wall clock leap",
            Kind::AllClocksLeap => "leap of all wall clocks",
            Kind::Move => "replica moved",
            Kind::Join => "node joined",
            Kind::Gateway => "dead gateway removed",
            Kind::TokenUsed => "used token refused",
            Kind::NodeRemoved => "node forgotten",
            Kind::Upgrade => "node upgraded",
            Kind::Downgrade => "node back at an earlier version",
            Kind::Outdated => "earlier version refused",
            Kind::VersionRaised => "level raised",
            Kind::Audit => "admin command audited",
            Kind::Quota => "size counted for a quota",
            Kind::SubjectIndex => "keys indexed by subject",
            Kind::Restore => "restore loaded",
            Kind::Split => "shard split",
            Kind::Merge => "shard merged",
            Kind::EtcdNamespace => "keyspace created",
            Kind::PointInTime => "restore to a point in time",
            Kind::Zones => "cluster in zones",
            Kind::Replicate => "number of replicas changed",
            Kind::RegionConstraint => "regions changed",
            Kind::ColdMerge => "cold shard merged",
            Kind::Namespace => "namespace created",
            Kind::NamespaceDeleted => "namespace deleted",
            Kind::ReusedNameRead => "read under a reused name",
            Kind::StaleSessionRead => "stale session read",
            Kind::StaleTokenRead => "stale read with a token",
            Kind::StaleBoundedRead => "stale bounded read",
            Kind::StaleEventualRead => "stale eventual read",
            Kind::StaleEtcdRead => "stale etcd read",
            Kind::Resend => "resend",
            Kind::Tables => "cluster on the table engine",
            Kind::Compaction => "compaction step",
            Kind::EncryptedCompaction => "encrypted compaction step",
            Kind::LongKey => "long key ingested",
            Kind::Fetch => "request parked for a fetch",
            Kind::PowerCut => "power cut in an ingestion",
            Kind::CutInCompaction => "power cut in a compaction",
            Kind::CutInStart => "power cut in an engine's start",
            Kind::TornEngineFile => "table or manifest torn",
            Kind::LostName => "unsynced file name lost",
            Kind::FailedIngestionFound => "failed ingestion found later",
            Kind::IngestionRefused => "ingestion without space",
            Kind::Salvage => "damaged table salvaged",
        }
    }

    /// The kinds that a seed may draw for its schedule. The others follow from rates, shape or other faults, or are
    /// drawn with the placement.
    pub const SCHEDULED: [Kind; 32] = [
        Kind::Partition,
        Kind::PartialPartition,
        Kind::OneWayCut,
        Kind::SlowLink,
        Kind::Congestion,
        Kind::Reset,
        Kind::ClientReset,
        Kind::Kill,
        Kind::KillAtEffect,
        Kind::KillInWrite,
        Kind::KillInRebuild,
        Kind::RollingRestart,
        Kind::Pause,
        Kind::StuckState,
        Kind::StuckConsensus,
        Kind::Rot,
        Kind::Misdirected,
        Kind::DiskLost,
        Kind::ReadError,
        Kind::WriteError,
        Kind::SyncError,
        Kind::FullDisk,
        Kind::SlowDisk,
        Kind::HungDisk,
        Kind::SlowEngine,
        Kind::EngineError,
        Kind::EngineDamage,
        Kind::ClockStep,
        Kind::Move,
        Kind::Split,
        Kind::Merge,
        Kind::EtcdNamespace,
    ];

    /// Destroys data on one node: the atlas decides whether it may happen.
    #[must_use]
    pub fn destroys(self) -> bool {
        matches!(self, Kind::Rot | Kind::Misdirected | Kind::DiskLost | Kind::EngineDamage | Kind::DoubleDamage)
    }
}

impl From<Coverage> for Kind {
    fn from(case: Coverage) -> Kind {
        match case {
            Coverage::ReusedNameRead => Kind::ReusedNameRead,
            Coverage::StaleSessionRead => Kind::StaleSessionRead,
            Coverage::StaleTokenRead => Kind::StaleTokenRead,
            Coverage::StaleBoundedRead => Kind::StaleBoundedRead,
            Coverage::StaleEventualRead => Kind::StaleEventualRead,
            Coverage::StaleEtcdRead => Kind::StaleEtcdRead,
        }
    }
}

/// One fault of a plan. Fields that its kind does not need are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fault {
    /// Its time, from the start of the history.
    pub at: Duration,
    /// Its kind.
    pub kind: Kind,
    /// The node that it hits.
    pub node: NodeId,
    /// The other end of a link.
    pub peer: NodeId,
    /// Its duration.
    pub lasts: Duration,
    /// A number that decides the details: which file, which byte, which side, after how many effects.
    pub dice: u64,
}

impl Fault {
    /// A fault of one node, without a duration.
    pub(crate) fn instant(at: Duration, kind: Kind, node: NodeId, dice: u64) -> Fault {
        Fault { at, kind, node, peer: node, lasts: Duration::ZERO, dice }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of node {}", self.kind.name(), self.node.0)?;
        if matches!(self.kind, Kind::PartialPartition | Kind::OneWayCut | Kind::SlowLink | Kind::Reset) {
            write!(f, " and node {}", self.peer.0)?;
        }
        write!(f, " for {:.3} s", self.lasts.as_secs_f64())
    }
}

/// How often each kind happened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counts(BTreeMap<Kind, u64>);

impl Counts {
    /// Counts one occurrence.
    pub fn hit(&mut self, kind: Kind) {
        self.add(kind, 1);
    }

    /// Counts `n` occurrences.
    pub fn add(&mut self, kind: Kind, n: u64) {
        *self.0.entry(kind).or_default() += n;
    }

    /// The count of a kind.
    #[must_use]
    pub fn of(&self, kind: Kind) -> u64 {
        self.0.get(&kind).copied().unwrap_or(0)
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Counts) {
        other.0.iter().for_each(|(kind, n)| self.add(*kind, *n));
    }

    /// Kinds that never happened. Those of the table engine count once enough clusters have run it.
    #[must_use]
    pub fn missing(&self) -> Vec<Kind> {
        let of_tables = Kind::OF_TABLES.into_iter().filter(|_| self.of(Kind::Tables) >= SEEDS_FOR_TABLE_KINDS);
        Kind::general().chain(of_tables).filter(|kind| self.of(*kind) == 0).collect()
    }
}
