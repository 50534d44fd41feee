//! A node's part in the purge of an erasure, and what the job reads from the node that runs it.
//!
//! The job repeats its request until the node reports the step as done. Each answer is computed from the node's present state, so a
//! node that restarts just begins again.

use cluster::ClusterMap;
use erasure::{Pass, PurgeReport, PurgeRequest, Stage, Step, ledger};
use state::records::Kind;
use std::ops::ControlFlow;
use stdx::ShardId;
use storage::{EngineError, Store, View};

/// What a purge needs from the shell. No call waits for the work that it asks for.
pub trait Shell {
    /// The shards that have entries in a log, each with the index that its log begins after.
    fn log_starts(&self) -> Vec<(ShardId, u64)>;
    /// Asks for a flush.
    fn flush(&mut self);
    /// Sends `ConsensusInput::Truncate`.
    fn truncate(&mut self, shard: ShardId, mark: u64);
    /// Calls `LogWriter::purge` on all logs. Returns whether all are done.
    fn purge_logs(&mut self, pass: u64) -> bool;
    /// Removes whatever else may hold erased data.
    ///
    /// # Errors
    /// The remaining work, as text.
    fn purge_rest(&mut self) -> Result<(), String>;
}

/// A node's progress in the latest pass.
#[derive(Debug, Default)]
pub struct Purger {
    /// The pass whose rewriting has begun.
    rewriting: Option<u64>,
    /// The pass that is complete.
    completed: Option<u64>,
}

impl Purger {
    /// Works towards the requested step, and reports whether it is done.
    pub fn advance(
        &mut self,
        request: &PurgeRequest,
        map: &ClusterMap,
        store: &Store,
        shell: &mut impl Shell,
    ) -> PurgeReport {
        self.work(request, map, store, shell).map_or_else(PurgeReport::Pending, |()| PurgeReport::Done)
    }

    fn work(
        &mut self,
        PurgeRequest { pass, step }: &PurgeRequest,
        map: &ClusterMap,
        store: &Store,
        shell: &mut impl Shell,
    ) -> Result<(), String> {
        if self.completed == Some(pass.number) {
            return Ok(());
        }
        if self.rewriting != Some(pass.number) {
            catch_up(pass, map, store)?;
            if *step >= Step::Truncate {
                truncate(pass, map, store, shell)?;
            }
        }
        if *step == Step::Rewrite {
            self.rewriting = Some(pass.number);
            rewrite(pass.number, store, shell)?;
            self.completed = Some(pass.number);
        }
        Ok(())
    }
}

/// The index that a shard must have passed. One that was created later began with settled data.
fn mark(pass: &Pass, map: &ClusterMap, shard: ShardId) -> Result<u64, String> {
    let created_later = || map.shards.contains_key(&shard.0).then_some(0);
    let mark = pass.marks.get(&shard.0).copied().or_else(created_later);
    mark.ok_or_else(|| format!("remove its replica of shard {}", shard.0))
}

fn catch_up(pass: &Pass, map: &ClusterMap, store: &Store) -> Result<(), String> {
    if map.version < pass.map_version {
        return Err("learn the cluster map".to_owned());
    }
    for replica in store.replicas() {
        if replica.applied().index < mark(pass, map, replica.shard())? {
            return Err(format!("catch up on shard {}", replica.shard().0));
        }
    }
    Ok(())
}

fn truncate(pass: &Pass, map: &ClusterMap, store: &Store, shell: &mut impl Shell) -> Result<(), String> {
    for replica in store.replicas() {
        if replica.flushed().index < mark(pass, map, replica.shard())? {
            shell.flush();
            return Err("flush its tables".to_owned());
        }
    }
    let mut untruncated = None;
    for (shard, start) in shell.log_starts() {
        // A log without a replica is kept only for replication streams, and goes as a whole.
        if map.is_gone(shard) && store.replica(shard).is_none() && !pass.marks.contains_key(&shard.0) {
            shell.truncate(shard, 0);
        }
        let mark = mark(pass, map, shard)?;
        if start < mark {
            shell.truncate(shard, mark);
            untruncated.get_or_insert(shard);
        }
    }
    if let Some(shard) = untruncated {
        return Err(format!("truncate the log of shard {}, once its followers and backups have it", shard.0));
    }
    match store.has_only_live_data() {
        Ok(true) => Ok(()),
        Ok(false) => Err("install snapshots, and delete the replicas that were replaced or removed".to_owned()),
        Err(error) => Err(failed(&error)),
    }
}

fn rewrite(pass: u64, store: &Store, shell: &mut impl Shell) -> Result<(), String> {
    let (logs, tables) = (shell.purge_logs(pass), store.engine().purge(pass));
    if !tables.map_err(|error| failed(&error))? {
        return Err("rewrite its tables".to_owned());
    }
    if !logs {
        return Err("rewrite its logs".to_owned());
    }
    shell.purge_rest()
}

/// The text of `Full` is left out, because its figures change with every attempt.
fn failed(error: &EngineError) -> String {
    match error {
        EngineError::Full(_) => "find disk space for rewriting its tables".to_owned(),
        _ => format!("rewrite its tables: {error}"),
    }
}

/// Whether the local replica of the system shard has an erasure in this stage. Asking it wakes no Raft group.
#[must_use]
pub fn has_erasures(store: &Store, stage: Stage) -> bool {
    let Some(replica) = store.replica(ShardId::SYSTEM) else { return false };
    let (start, end) = ledger::queue_range(stage);
    let [start, end] = [start, end].map(|[kind, stage]| [Kind::Audit as u8, kind, stage]);
    let mut is_found = false;
    // A replica that cannot be read is quarantined by its worker, and another node leads.
    let _ = replica.read().scan(&start, &end, &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    });
    is_found
}
