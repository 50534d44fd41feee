//! The erasure job, which the system shard's leader runs. Each open stage has a [`Worker`] of its own, so a purge that waits for a node holds
//! up no deletion. A worker keeps nothing that its successor needs, and may be dropped at any point.
//!
//! Invariant: no clock, randomness or I/O. The job is `async` over a [`Cluster`], so the simulator runs the same code as the server.

pub mod coverage;
pub mod shards;

use bytes::Bytes;
use cluster::ClusterMap;
use erasure::{
    Command, Coverage, Erasure, Message, Pass, PurgeReport, PurgeRequest, Queued, Settling, Stage, Step, Subject,
};
use privacy::{Action, Binary, Target};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// The number of the system shard.
const SYSTEM: u32 = 0;
/// Reasons for waiting that are recorded. A large cluster may have one for each shard.
const REASONS_MAX: usize = 16;
/// Erasures whose stage one log entry changes.
const BATCH_MAX: usize = 250;
/// Pauses between a deletion and its compaction, in which watchers receive it.
const WATCH_PAUSES: usize = 5;

/// What the job needs to know of the cluster map.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    /// The version of the map.
    pub version: u64,
    /// All shards.
    pub shards: Vec<u32>,
    /// The nodes that have a data directory.
    pub nodes: Vec<u64>,
    /// The highest shard that a restore has created.
    pub last_restored: Option<u32>,
    /// Whether a restore is running.
    pub is_restoring: bool,
    /// Whether a shard is being created, split or merged.
    pub is_reshaping: bool,
}

/// The parts of a cluster map that the job needs.
#[must_use]
pub fn topology(map: &ClusterMap) -> Topology {
    let mut restored = map.shards.iter().filter(|(_, shard)| shard.restore.is_some() || shard.restored_index > 0);
    Topology {
        version: map.version,
        shards: map.shards.keys().copied().collect(),
        nodes: map.stateful_nodes().collect(),
        last_restored: restored.next_back().map(|(id, _)| *id),
        is_restoring: !map.restores.is_empty(),
        is_reshaping: map.shards.values().any(|shard| shard.forming.is_some() || shard.merging.is_some()),
    }
}

/// The way to the shards' leaders.
pub trait Leaders {
    /// Sends an encoded [`Message`] to a shard's leader, and returns the answer.
    fn ask(&self, shard: u32, message: Bytes) -> impl Future<Output = Result<Bytes, String>>;
}

/// Everything that the job needs from the world. Errors are phrases for operators, and name no subject.
pub trait Cluster: Leaders {
    /// The cluster map as this node knows it.
    fn topology(&self) -> Topology;
    /// Whether this node hears from another.
    fn is_reachable(&self, node: u64) -> bool;
    /// Whether a legal hold covers the subject.
    fn is_held(&self, subject: &Subject) -> bool;
    /// The cluster's name.
    fn name(&self) -> String;
    /// Bytes that nobody can predict.
    ///
    /// # Errors
    /// The system has none to give.
    fn random(&self) -> Result<[u8; 32], String>;
    /// The shards that hold clients' data.
    fn targets(&self) -> Vec<Target>;
    /// Removes the stored responses of idempotent requests in a namespace, or in all, with their history. They may hold any value.
    fn drop_responses(&self, namespace: Option<&str>) -> impl Future<Output = Result<Coverage, String>>;
    /// Makes subjects unreadable in all backups. They have the same namespace.
    fn shred(&self, subjects: &[Subject]) -> impl Future<Output = Result<Coverage, String>>;
    /// Sends a request to all nodes, and returns the answers that arrive.
    fn purge(&self, request: &PurgeRequest) -> impl Future<Output = BTreeMap<u64, PurgeReport>>;
    /// Waits before something is asked again.
    fn pause(&self) -> impl Future<Output = ()>;
    /// Reports that erasures were certified.
    fn certified(&self, erasures: &[Erasure]);
}

/// Why a round cannot go on: phrases that follow "waiting for".
type Blocked = Vec<String>;

fn blocked(reason: impl Into<String>) -> Blocked {
    vec![reason.into()]
}

fn away(node: u64) -> String {
    format!("node {node}, which is unreachable")
}

/// Advances the erasures of one stage.
pub struct Worker<'a, C> {
    cluster: &'a C,
    stage: Stage,
    /// What the ledger says that the stage waits for, if that is known.
    recorded: Option<Blocked>,
    /// By erasure and namespace, the keys that were deleted in rounds that failed.
    deleted: BTreeMap<u64, BTreeMap<String, u64>>,
}

impl<'a, C: Cluster> Worker<'a, C> {
    /// The worker of a stage.
    pub fn new(cluster: &'a C, stage: Stage) -> Worker<'a, C> {
        Worker { cluster, stage, recorded: None, deleted: BTreeMap::new() }
    }

    /// Takes the erasures that are in its stage to the next one. If it cannot, it records why and returns.
    pub async fn round(&mut self) {
        let result = match self.stage {
            Stage::Deleting => self.delete().await,
            Stage::Shredding => self.shred().await,
            Stage::Purging => self.purge().await,
            Stage::Certified => Ok(()),
        };
        self.record(result.err().unwrap_or_default()).await;
    }

    async fn delete(&mut self) -> Result<(), Blocked> {
        let mut blocked = Blocked::new();
        for Queued { id, subject } in self.queue().await? {
            let Some(subject) = subject.filter(|subject| !self.cluster.is_held(subject)) else { continue };
            let last_restored = self.without_restore()?.last_restored;
            let targets = subject.targets(&self.cluster.targets());
            let (counts, failures) = shards::apply(self.cluster, &targets, &subject.name, Action::Delete).await;
            let deleted = self.deleted.entry(id).or_default();
            counts.into_iter().for_each(|(namespace, count)| *deleted.entry(namespace).or_default() += count);
            if failures.is_empty() {
                let (count, found_in) = (deleted.values().sum(), deleted.keys().cloned().collect());
                let coverage = coverage::of_deletion(&targets, &subject);
                self.ledger::<()>(Command::Deleted { id, count, found_in, coverage, last_restored }).await?;
                self.deleted.remove(&id);
            } else {
                // The other shards still delete the next subjects.
                blocked = failures;
                self.record(blocked.clone()).await;
            }
        }
        if blocked.is_empty() { Ok(()) } else { Err(blocked) }
    }

    /// Backups first archive the deletion, or they could upload the subject's data after its key is destroyed. Until then they
    /// need the tags, to tell whose records they seal.
    async fn shred(&mut self) -> Result<(), Blocked> {
        let queue = self.queue().await?.into_iter().filter_map(|queued| Some((queued.id, queued.subject?)));
        let mut queue: Vec<_> = queue.filter(|(_, subject)| !self.cluster.is_held(subject)).collect();
        if queue.is_empty() {
            return Ok(());
        }
        for _ in 0..WATCH_PAUSES {
            self.cluster.pause().await;
        }
        let mut with_history = self.cluster.targets();
        with_history.retain(|target| target.is_coordination);
        self.apply(&with_history, &queue, Action::Compact).await?;
        self.check_tombstones(&queue).await?;
        let mut responses = BTreeMap::new();
        for namespace in BTreeSet::from_iter(queue.iter().map(|(_, subject)| subject.namespace.clone())) {
            let dropped = self.cluster.drop_responses(namespace.as_deref()).await;
            let coverage = dropped.map_err(|why| blocked(format!("the responses of idempotent requests: {why}")))?;
            responses.insert(namespace, coverage);
        }
        self.settle().await?;
        queue.retain(|(_, subject)| !self.cluster.is_held(subject));
        self.apply(&self.cluster.targets(), &queue, Action::DropTags).await?;
        self.check_tombstones(&queue).await?;
        for (namespace, responses) in responses {
            let alike = queue.iter().filter(|(_, subject)| subject.namespace == namespace);
            let (ids, subjects): (Vec<_>, Vec<_>) = alike.cloned().unzip();
            for (ids, subjects) in ids.chunks(BATCH_MAX).zip(subjects.chunks(BATCH_MAX)) {
                let shredded = self.cluster.shred(subjects).await;
                let mut coverage = shredded.map_err(|why| blocked(format!("the keys of backups: {why}")))?;
                coverage.extend(&responses);
                let last_restored = self.without_restore()?.last_restored;
                self.ledger::<()>(Command::Shredded { ids: ids.to_vec(), coverage, last_restored }).await?;
            }
        }
        Ok(())
    }

    /// Checks that no site of an available namespace keeps the subjects' names in tombstones. After the first pass all sites have
    /// had them, but one that was asked early may have got them later.
    async fn check_tombstones(&self, queue: &[(u64, Subject)]) -> Result<(), Blocked> {
        let mut sites = self.cluster.targets();
        sites.retain(|target| target.site.is_some());
        self.apply(&sites, queue, Action::CheckTombstones).await?;
        self.apply(&sites, queue, Action::CheckTombstones).await
    }

    async fn apply(
        &self,
        targets: &[Target],
        queue: &[(u64, Subject)],
        action: fn(Option<Binary>) -> Action,
    ) -> Result<(), Blocked> {
        for (_, subject) in queue {
            let (_, failures) = shards::apply(self.cluster, &subject.targets(targets), &subject.name, action).await;
            if !failures.is_empty() {
                return Err(failures);
            }
        }
        Ok(())
    }

    async fn purge(&mut self) -> Result<(), Blocked> {
        let stored: Option<Pass> = self.ledger(Command::Pass(None)).await?;
        let pass = if stored.is_some() { stored } else { self.begin_pass().await? };
        let Some(pass) = pass else { return Ok(()) };
        let (number, mut nodes) = (pass.number, Vec::new());
        let mut request = PurgeRequest { pass: Pass { ids: Vec::new(), ..pass }, step: Step::CatchUp };
        for step in [Step::CatchUp, Step::Truncate, Step::Rewrite] {
            request.step = step;
            nodes = self.complete(&request).await;
        }
        loop {
            let signer = (self.cluster.random().map_err(blocked)?, self.cluster.name());
            let certified: Vec<Erasure> =
                self.ledger(Command::Certify { pass: number, nodes: nodes.clone(), signer }).await?;
            if certified.is_empty() {
                return Ok(());
            }
            self.cluster.certified(&certified);
        }
    }

    /// A pass begins only when all nodes can take part, so the erasures that gather while one is away share it.
    async fn begin_pass(&mut self) -> Result<Option<Pass>, Blocked> {
        let nodes = self.cluster.topology().nodes.into_iter();
        let missing: Blocked = nodes.filter(|node| !self.cluster.is_reachable(*node)).map(away).collect();
        if !missing.is_empty() {
            return Err(missing);
        }
        let ids: Vec<u64> = self.queue().await?.iter().map(|queued| queued.id).collect();
        if ids.is_empty() {
            return Ok(None);
        }
        let (map_version, marks) = self.settle().await?;
        let random = self.cluster.random().map_err(blocked)?;
        let number = u64::from_le_bytes(std::array::from_fn(|at| random[at])).max(1);
        self.ledger(Command::Pass(Some(Pass { number, ids, map_version, marks }))).await
    }

    /// Waits until all nodes report a step as done, and returns them.
    async fn complete(&mut self, request: &PurgeRequest) -> Vec<u64> {
        loop {
            let reports = self.cluster.purge(request).await;
            let nodes = self.cluster.topology().nodes;
            let mut pending = Blocked::new();
            for node in &nodes {
                match reports.get(node) {
                    Some(PurgeReport::Done) => {}
                    Some(PurgeReport::Pending(work)) => pending.push(format!("node {node} to {work}")),
                    None => pending.push(away(*node)),
                }
            }
            if pending.is_empty() {
                return nodes;
            }
            self.record(pending).await;
            self.cluster.pause().await;
        }
    }

    /// Waits until no shard's state holds remains of keys that were deleted before. Returns the version of the cluster map, and an
    /// index of each shard at which that holds.
    async fn settle(&mut self) -> Result<(u64, BTreeMap<u32, u64>), Blocked> {
        let before = self.without_restore()?;
        let mut shards: BTreeMap<u32, Settling> = before.shards.iter().map(|id| (*id, Settling::default())).collect();
        loop {
            // A split or a merge could carry remains from a shard that has not settled to one that has.
            let topology = self.without_restore()?;
            if topology.is_reshaping || topology.shards != before.shards {
                return Err(blocked("a split, merge or new shard to complete"));
            }
            let marks = shards.iter().map(|(id, shard)| Some((*id, shard.index.filter(|_| self.is_settled(shard))?)));
            if let Some(marks) = marks.collect() {
                return Ok((topology.version, marks));
            }
            let mut pending = Blocked::new();
            for (id, shard) in &mut shards {
                if !self.is_settled(shard) {
                    pending.extend(self.settle_shard(*id, shard).await.err().unwrap_or_default());
                }
            }
            if !pending.is_empty() {
                self.record(pending).await;
                self.cluster.pause().await;
            }
        }
    }

    fn is_settled(&self, shard: &Settling) -> bool {
        shard.index.is_some() && (shard.archived || self.stage != Stage::Shredding)
    }

    async fn settle_shard(&self, id: u32, shard: &mut Settling) -> Result<(), Blocked> {
        *shard = self.ask(id, Message::Settle(shard.clone())).await?;
        if !shard.garbage_gone {
            Err(blocked(format!("shard {id} to delete the records of deleted keys")))
        } else if !shard.replies_gone {
            Err(blocked(format!("shard {id} to drop its stored replies")))
        } else if shard.index.is_some() && !self.is_settled(shard) {
            Err(blocked(format!("backups to archive the log of shard {id}")))
        } else {
            Ok(())
        }
    }

    /// A restore that runs may have read the subjects from a backup.
    fn without_restore(&self) -> Result<Topology, Blocked> {
        let topology = self.cluster.topology();
        if topology.is_restoring { Err(blocked("a restore to end")) } else { Ok(topology) }
    }

    async fn record(&mut self, mut reasons: Blocked) {
        if reasons.len() > REASONS_MAX {
            reasons.truncate(REASONS_MAX);
            reasons.push("more".to_owned());
        }
        if self.recorded.as_ref() != Some(&reasons) {
            let written = self.ledger::<()>(Command::Waiting(self.stage, reasons.clone())).await;
            self.recorded = written.is_ok().then_some(reasons);
        }
    }

    async fn queue(&self) -> Result<Vec<Queued>, Blocked> {
        self.ledger(Command::Queue(self.stage)).await
    }

    async fn ledger<T: DeserializeOwned>(&self, command: Command) -> Result<T, Blocked> {
        self.ask(SYSTEM, Message::Ledger(command)).await
    }

    async fn ask<T: DeserializeOwned>(&self, shard: u32, message: Message) -> Result<T, Blocked> {
        let answer = self.cluster.ask(shard, message.encode()).await;
        let decoded = answer.and_then(|json| serde_json::from_slice(&json).map_err(|_| "a malformed answer".into()));
        decoded.map_err(|why| blocked(format!("the leader of shard {shard}: {why}")))
    }
}
