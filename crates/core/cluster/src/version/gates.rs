//! The gates of cluster versions that allow several unrelated things. Each gate is named for what it allows, and equals the variant of
//! [`Feature`] that has its number.

use super::Feature;

#[allow(non_upper_case_globals, reason = "a gate is used exactly like a variant")]
impl Feature {
    // Gates that share a version with another feature.

    /// A recovery replaces a shard that has no replica left with an empty one.
    pub const EmptyShards: Feature = Feature::Keyspaces;
    /// The map numbers each recovery of a shard from a single survivor.
    pub const RecoveryNumbers: Feature = Feature::Merges;
    /// Large frames between nodes.
    pub const LargeFrames: Feature = Feature::LargeValues;
    /// The outlines and pages of large etcd responses.
    pub const LargeResponses: Feature = Feature::LargeValues;
    /// Polder's own table files.
    pub const TableFiles: Feature = Feature::Encryption;
    /// Calls that gather answers from all nodes.
    pub const NodeCalls: Feature = Feature::Observability;
    /// The requests and audit records of features that keep their state in a coordination namespace.
    pub const Layers: Feature = Feature::Observability;

    // Version 25: data.

    /// Transactions across shards, and so `single` namespaces of several shards.
    pub const Transactions: Feature = Feature::Version25;
    /// Changing the number of a namespace's shards.
    pub const Resizes: Feature = Feature::Version25;
    /// Available namespaces and their sites.
    pub const Sites: Feature = Feature::Version25;
    /// The records of `state::Formats::Extended`, such as lists of several runs and ordinals of hash fields.
    pub const ExtendedFormats: Feature = Feature::Version25;
    /// More than 16 databases.
    pub const ManyDatabases: Feature = Feature::Version25;

    // Version 25: placement and recovery.

    /// A leader records its term in the map before it changes a shard's members.
    pub const MoveClaims: Feature = Feature::Version25;
    /// The neighbour in a merge asks for the copy to start again.
    pub const MergeRestarts: Feature = Feature::Version25;
    /// A node tells placement that it lacks the disk space for a new replica.
    pub const NoSpaceReports: Feature = Feature::Version25;
    /// Damage to a table is confined to its replicas, which ask their peers for a repair.
    pub const DamageRepair: Feature = Feature::Version25;
    /// Nodes agree on a cluster time, so a gateway's own clock does not matter.
    pub const ClusterTime: Feature = Feature::Version25;
    /// Log entries that set a shard's time back.
    pub const ClockRewinds: Feature = Feature::Version25;
    /// A joining node inherits the cluster's shared settings.
    pub const SharedSettings: Feature = Feature::Version25;
    /// A node asks its peers to renew its certificate.
    pub const RenewalByPeers: Feature = Feature::Version25;
    /// The alerts on credentials.
    pub const CredentialAlerts: Feature = Feature::Version25;
    /// The alerts on damaged tables, wrong clocks, slow clients, refused connections and failed tasks.
    pub const AccidentAlerts: Feature = Feature::Version25;

    // Version 25: tenants and privacy.

    /// Users who manage a namespace.
    pub const TenantAdmins: Feature = Feature::Version25;
    /// The map records when each namespace name was last deleted.
    pub const DeletionRecords: Feature = Feature::Version25;
    /// A namespace's storage quota replaces its keyspace limit.
    pub const SingleStorageQuota: Feature = Feature::Version25;
    /// Requests of layers for a namespace that is over its quota.
    pub const OverQuotaCallers: Feature = Feature::Version25;
    /// Extended key patterns, and legal holds in one namespace.
    pub const ExtendedPrivacyRules: Feature = Feature::Version25;
    /// Exports and erasures in one namespace.
    pub const PrivacyScopes: Feature = Feature::Version25;
    /// The users' records hold the key of the legal holds' pseudonyms.
    pub const HoldKeys: Feature = Feature::Version25;

    // Version 25: backups and restores.

    /// Other intervals of uploads and proofs than the defaults.
    pub const ArchiveSettings: Feature = Feature::Version25;
    /// A schedule proves that its archive is restorable, and merges old rounds.
    pub const ProofsAndMergedArchives: Feature = Feature::Version25;
    /// The grace period after a retention was shortened.
    pub const RetentionGrace: Feature = Feature::Version25;
    /// Pausing the backup schedule.
    pub const PausedSchedules: Feature = Feature::Version25;
    /// Each region takes its own part of a cut.
    pub const RegionalCuts: Feature = Feature::Version25;
    /// A subject has a backup key for each namespace.
    pub const NamespaceSeals: Feature = Feature::Version25;
    /// Schemes and options of destination URLs that release 0.1 does not know.
    pub const ExtendedDestinations: Feature = Feature::Version25;
    /// A restore brings the settings of the backup's cluster, and names the namespaces that it rolls back.
    pub const RestoredSettings: Feature = Feature::Version25;
    /// A rollback keeps sessions and etcd users revoked.
    pub const KeptRevocations: Feature = Feature::Version25;
    /// Restores that are never published.
    pub const Drills: Feature = Feature::Version25;
    /// Restores that follow an archive.
    pub const Standbys: Feature = Feature::Version25;

    // Version 26.

    /// Archives and sites record the lineage of their writer, which tells a copy or a snapshot from the original.
    pub const Lineage: Feature = Feature::Version26;
    /// The system shard spans regions, and namespaces have survival goals. An earlier release would undo that placement.
    pub const RegionalPlacement: Feature = Feature::Version26;
    /// Backups and restores use another site while the oldest is unreachable.
    pub const MainSites: Feature = Feature::Version26;
    /// Pub/sub across the sites of a namespace. An earlier release would drop the setting.
    pub const SharedMessages: Feature = Feature::Version26;
    /// Sites refuse conditions in scripts. An earlier release would drop the setting.
    pub const ScriptConditions: Feature = Feature::Version26;
    /// Imports into etcd namespaces that keep their revisions.
    pub const OrderedImports: Feature = Feature::Version26;
    /// Redis replicas: the calls that read logs, and the entries by which they insert into lists.
    pub const ReplicationStreams: Feature = Feature::Version26;
    /// Merges of the shards of a site.
    pub const SiteMerges: Feature = Feature::Version26;
    /// Join tokens that replace a member.
    pub const ReplacementTokens: Feature = Feature::Version26;
    /// A recovery makes a leaving site serve again. An earlier release would end its next removal before it has passed on its writes.
    pub const ReturningSites: Feature = Feature::Version26;
    /// Link probes, canaries, health reports, and their alerts.
    pub const Trials: Feature = Feature::Version26;
    /// Followers serve linearizable reads, because no leader's reads lag behind the commits that it has announced.
    pub const FollowerReads: Feature = Feature::Version26;
    /// The messages, faults and the alert that name the leaderless shard or the stuck transaction that a request waits for.
    pub const NamedObstacles: Feature = Feature::Version26;
    /// The shards of a `single` namespace report their slots and their candidates for eviction with their sizes.
    pub const SharedEviction: Feature = Feature::Version26;
    /// A shard publishes the messages of `MULTI`, in the order of its log.
    pub const TransactionalMessages: Feature = Feature::Version26;
    /// A merge moves the retired shard's cached scripts.
    pub const MergedScripts: Feature = Feature::Version26;
    /// Leaders tell tracking nodes a flush apart from changes that they have not recorded.
    pub const FlushNotices: Feature = Feature::Version26;
    /// Leaders validate the reads that another node's replicas answer.
    pub const ValidatedReads: Feature = Feature::Version26;
    /// Shards renew their subscriptions to each other's keys, instead of running blocked commands again.
    pub const SubscriptionRenewals: Feature = Feature::Version26;
    /// Passwords and API tokens that stay within the namespaces of the tenant's admin who issued them.
    pub const ConfinedCredentials: Feature = Feature::Version26;
    /// Legal holds that a tenant's admin cannot remove. An earlier release would drop the lock.
    pub const LockedHolds: Feature = Feature::Version26;
    /// Shards check a new privacy rule against their tags.
    pub const TagChecks: Feature = Feature::Version26;
    /// Hidden shards report their size, so that a tenant's restore respects its storage quota.
    pub const RestoreQuotas: Feature = Feature::Version26;
    /// Namespaces for ZooKeeper's clients, their records, and the requests to them.
    pub const Trees: Feature = Feature::Version26;
    /// Users whose pipelines are ordered by key.
    pub const OrderByKey: Feature = Feature::Version26;
    /// A transaction copies a large renamed collection in pages, before it prepares.
    pub const Transfers: Feature = Feature::Version26;
    /// Strings in one sub-record. An earlier release would read them as chunked ones.
    pub const DetachedStrings: Feature = Feature::Version26;
}
