//! Turns a copy of a data directory into a separate cluster of one node, while no node runs.
//!
//! ```text
//!   copies ─ open ─▶ the longest log of each shard, and the clone's map ─ run ─▶ new identity ─▶ logs applied ─▶ new map and logs
//! ```
//!
//! Invariants: the data of the directories changes only in `run`, and only that of the first. From its first write to its last, no
//! node starts there, and it can be repeated.

use crate::assembly::secret;
use crate::engine::open_store;
use access::Users;
use cluster::cloning::{self, ClonePlan};
use cluster::{ClusterMap, NodeRecord, Refusal};
use config::Config;
use host::datadir::{CopiedDir, Owner, SharedDisk, Stage, load_users, stored_engine_number};
use host::error::StartError;
use host::keys::Unlocked;
use node::offline::{LoggedReplica, restart_alone};
use node::worker_of;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use stdx::ShardId;
use storage::log::{Log, LogOptions, LogReader, LogWriter, Recovered, SEGMENT_BYTES_MAX, WriteSet};
use storage::{Migration, Store};

/// Why no clone is made.
#[derive(Debug)]
pub enum CloneError {
    /// The directories do not make a clone, and are unchanged. The text has the remedy.
    Unsuitable(String),
    /// A directory cannot be opened or written.
    Directory(StartError),
}

impl<E: Into<StartError>> From<E> for CloneError {
    fn from(error: E) -> CloneError {
        CloneError::Directory(error.into())
    }
}

/// One open directory.
struct Source {
    dir: CopiedDir,
    store: Store,
    /// By worker. Empty if an earlier run has applied them.
    logs: Vec<(LogReader<SharedDisk>, Recovered)>,
}

impl Source {
    fn open(path: &Path, config: &Config) -> Result<Source, CloneError> {
        let dir = CopiedDir::open(path, owner_of_copy(path)?, config, |config, data| {
            Ok(Unlocked::open(config, data)?.activate(data)?)
        })?;
        if dir.data.stage() != Stage::Member || dir.data.marked_engine().is_some() {
            let why = "has no usable data: its node had not joined yet, or was to be rebuilt\n    copy another node";
            return Err(CloneError::Unsuitable(format!("{} {why}", path.display())));
        }
        let identities = if dir.planned_map()?.is_some() { &[] } else { dir.copied_logs() };
        let mut logs = Vec::new();
        for (worker, identity) in identities.iter().enumerate() {
            let (_, reader, recovered) = open_log(&dir, worker, *identity)?;
            logs.push((reader, recovered));
        }
        Migration::new(&dir.data.engine()).recover()?;
        dir.data.engine_format()?.check_exists(&dir.data.engine())?;
        let store = open_store(&dir.config, &dir.data, &dir.keys, crate::assembly::entropy())?;
        Ok(Source { dir, store, logs })
    }

    fn replica(&self, shard: ShardId) -> Option<LoggedReplica<'_, SharedDisk>> {
        let (log, recovered) = self.logs.get(worker_of(shard, self.logs.len()))?;
        LoggedReplica::open(shard, &self.store, log, recovered)
    }
}

/// Whose directory was copied to `path`.
///
/// # Errors
/// It is not a data directory.
pub fn owner_of_copy(path: &Path) -> Result<Owner, CloneError> {
    let remedy = "name the copy of a node's data_dir, which holds identity.json";
    Owner::of(path)?
        .ok_or_else(|| CloneError::Unsuitable(format!("{} is not a data directory\n    {remedy}", path.display())))
}

fn open_log(
    dir: &CopiedDir,
    worker: usize,
    identity: u64,
) -> Result<(LogWriter<SharedDisk>, LogReader<SharedDisk>, Recovered), StartError> {
    let path = dir.data.log(worker);
    let disk = SharedDisk::open(&path).map_err(|error| StartError::Directory { path, error })?;
    let segment_bytes = u32::try_from(dir.config.limits.log.segment_bytes).unwrap_or(SEGMENT_BYTES_MAX);
    let options = LogOptions { identity, segment_bytes, reserve_bytes: 0, ..LogOptions::default() };
    Log::open_with_keys(disk, options, dir.keys.clone()).map_err(|error| StartError::of_log(worker, error))
}

/// A clone that is planned, and of which nothing is written yet. It holds the locks of its directories.
pub struct PlannedClone {
    /// The original's latest map in the copies.
    pub original: ClusterMap,
    /// What the clone gets.
    pub plan: ClonePlan,
    /// The shards of which no majority of replicas was copied. They may lack the latest writes.
    pub without_majority: BTreeSet<u32>,
    cluster: String,
    /// The directory that becomes the clone's, and then the others.
    sources: Vec<Source>,
    /// For each shard, the position in `sources` of its longest log.
    chosen: BTreeMap<u32, usize>,
}

impl PlannedClone {
    /// Plans the clone that `config` describes, from the copy in its `data_dir` and these copies of other nodes.
    ///
    /// # Errors
    /// A directory is in use, cannot be read, or is of another cluster; or a shard that cannot begin empty is missing.
    pub fn open(config: &Config, others: &[PathBuf]) -> Result<PlannedClone, CloneError> {
        config.install_proxy();
        let mut sources = vec![Source::open(&config.data_dir, config)?];
        for path in if sources[0].dir.is_merged() { &[] } else { others } {
            let other = Source::open(path, config)?;
            if !sources[0].dir.has_original_of(&other.dir) {
                let (path, first) = (path.display(), config.data_dir.display());
                return Err(CloneError::Unsuitable(format!("{path} and {first} are copies of different clusters")));
            }
            sources.push(other);
        }
        let (cluster, mut chosen, mut without_majority) = (config.cluster.clone(), BTreeMap::new(), BTreeSet::new());
        if let Some(map) = sources[0].dir.planned_map()? {
            let plan = ClonePlan { map: map.clone(), emptied: BTreeSet::new(), dropped_sites: Vec::new() };
            return Ok(PlannedClone { original: map, plan, without_majority, cluster, sources, chosen });
        }
        let original = latest_map(&sources)?;
        for (shard, record) in &original.shards {
            let is_member = |node: &u64| record.replicas.contains(node) || record.from.contains(node);
            let members = sources.iter().enumerate().filter(|(_, source)| is_member(&source.dir.owner.node));
            let ends = members.filter_map(|(at, source)| Some((at, source.replica(ShardId(*shard))?.end)));
            let ends = Vec::from_iter(ends.filter(|(_, end)| end.index >= record.restored_index));
            // Of equal logs the first, which need not be copied.
            chosen.extend(ends.iter().rev().max_by_key(|(_, end)| *end).map(|(at, _)| (*shard, *at)));
            let nodes = BTreeSet::from_iter(ends.iter().map(|(at, _)| sources[*at].dir.owner.node));
            without_majority.extend((nodes.len() <= record.replicas.len() / 2).then_some(*shard));
        }
        let known = original.nodes.get(&config.node.0).unwrap_or(&config.advertise);
        let (zone, region) = (known.zone.clone(), known.region.clone());
        let engine = stored_engine_number(&sources[0].store)?.unwrap_or(1);
        let record = NodeRecord { zone, region, engine, ..config.advertise.clone() };
        let plan =
            cloning::plan(&original, config.node.0, record, &chosen.keys().copied().collect()).map_err(explain)?;
        chosen.retain(|shard, _| plan.map.shards.contains_key(shard));
        without_majority.retain(|shard| chosen.contains_key(shard));
        Ok(PlannedClone { original, plan, without_majority, cluster, sources, chosen })
    }

    /// Makes the clone. `files` are written into its directory, by name.
    ///
    /// # Errors
    /// Of a file system, a log or an engine.
    pub fn run(mut self, files: &[(&str, String)]) -> Result<(), StartError> {
        let users: Vec<_> = self.sources.iter().map(|source| load_users(&source.store)).collect::<Result<_, _>>()?;
        let users = users.into_iter().flatten().max_by_key(Users::version);
        self.sources[0].dir.begin(&self.cluster, secret()? >> 1 | 1, secret()?)?;
        for (shard, at) in &self.chosen {
            let replica = self.sources[*at].replica(ShardId(*shard));
            let damaged = || StartError::Failed(format!("the replica of shard {shard} has turned out to be damaged"));
            replica.ok_or_else(damaged)?.copy_to(&self.sources[0].store)?;
        }
        let (Source { mut dir, store, logs }, map) = (self.sources.swap_remove(0), &self.plan.map);
        store.flush()?;
        dir.save_plan(map)?;
        drop(logs);
        dir.replace_files(&store, map, files)?;
        let records = restart_alone(dir.config.node, &store, map, users.as_ref())?;
        for worker in 0..dir.data.workers {
            let own = records.iter().filter(|record| worker_of(record.shard(), dir.data.workers) == worker);
            let (mut log, ..) = open_log(&dir, worker, dir.data.log_identity(worker))?;
            let written = log.append(&WriteSet { records: own.cloned().collect() }).and_then(|()| log.sync());
            written.map_err(|error| StartError::Log { worker, error })?;
        }
        drop(store);
        dir.finish()
    }
}

/// The newest of the map in the system shard's longest log, and those that the nodes had adopted.
fn latest_map(sources: &[Source]) -> Result<ClusterMap, CloneError> {
    let system = sources.iter().rev().filter_map(|source| source.replica(ShardId::SYSTEM)).max_by_key(|own| own.end);
    let missing = || explain(Refusal::NothingLeft(ShardId::SYSTEM.0));
    let mut maps = vec![system.ok_or_else(missing)?.cluster_map()?];
    for source in sources {
        maps.push(CopiedDir::adopted_map(&source.store)?);
    }
    maps.into_iter().flatten().max_by_key(|map| map.version).ok_or_else(missing)
}

fn explain(refusal: Refusal) -> CloneError {
    let remedy = "add the copy of a node that has one with --with; `polder status` on the original lists the replicas";
    CloneError::Unsuitable(match refusal {
        Refusal::NothingLeft(0) => format!("no copy has an intact replica of the system shard\n    {remedy}"),
        Refusal::NothingLeft(shard) => {
            format!("no copy has an intact replica of s{shard}, which was being split or merged\n    {remedy}")
        }
        other => other.to_string(),
    })
}
