//! The thread that writes a worker's log: everything queued becomes one round, one write and one fsync.

use crate::inbox::{Hurry, Outlet, Round};
use crate::trace::Recorder;
use crate::{HEADROOM_MIN_BYTES, Node, clock};
use node::{ConsensusInput, Space};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, ShardId, drain_all};
use storage::Disk;
use storage::log::{Damage, LogError, LogWriter, Record, WriteSet};

/// Payload after which a round takes no further write set, in bytes: bounds its memory and how long its first one waits.
const ROUND_BYTES_TARGET: usize = 64 * 1024 * 1024;
/// How long the thread waits for work before it looks for segments to free.
const IDLE: Duration = Duration::from_millis(200);
/// How long after its last record the log writes a proof. That fills up a block, which a trickle of writes should not do each time.
const PROOF_DELAY: Duration = Duration::from_secs(3);
/// How often segments are reclaimed under load: after so many rounds or bytes, and sooner on a full disk.
const RECLAIM_ROUNDS: u64 = 512;
const RECLAIM_BYTES: usize = 64 * 1024 * 1024;
const RECLAIM_BYTES_FULL: usize = 8 * 1024 * 1024;
/// And at least so often, or a trickle of writes would hold up the retirement of a key.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// The throughput that a healthy disk has at least. The time that a round takes at this rate does not count as a stall.
const HEALTHY_BYTES_PER_SECOND: u64 = 20 * 1024 * 1024;
/// The sync of a larger round measures throughput, and is no sample of the disk's latency.
const LATENCY_SAMPLE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Pause before a write that failed on a full disk is retried.
const FULL_PAUSE: Duration = Duration::from_millis(100);
/// With this much headroom any proposal fits, and the consensus side needs no measurements.
const AMPLE_BYTES: u64 = 2 << 30;
/// While the headroom is ample, free space is measured this often. No disk fills `AMPLE_BYTES` in that time.
const MEASURE_INTERVAL: Duration = Duration::from_millis(50);
/// A log that can take less than this has exhausted the reserve.
const EXHAUSTED_BYTES: u64 = 64 << 10;

/// What the thread owns.
pub struct LogThread<D: Disk> {
    /// The shared node state.
    pub node: Arc<Node>,
    /// Its worker's number.
    pub worker: usize,
    /// The log.
    pub writer: LogWriter<D>,
    /// Its queue: tickets and what to make durable under them, in order.
    pub queue: Outlet<(u64, WriteSet)>,
}

impl<D: Disk> LogThread<D> {
    /// Runs until it is stopped, or until the log cannot be written any more.
    pub fn run(mut self) {
        if let Err(error) = self.write_all() {
            self.node.lifecycle.fail(format!("the log of worker {} failed: {error}", self.worker));
        }
    }

    fn write_all(&mut self) -> Result<(), LogError> {
        let mut full = false;
        // Since segments were last reclaimed.
        let (mut rounds, mut written, mut reclaim_at) = (0, 0, clock::now() + RECLAIM_INTERVAL);
        // Since free space was last measured.
        let (mut unmeasured_bytes, mut measure_at) = (0, Mono(0));
        let mut marked = true;
        // The records that recovery has found may lack their proof too.
        let mut proof_at = Some(clock::now() + PROOF_DELAY);
        self.report_keys();
        let (mut queued, mut done, mut recorder) = (Vec::new(), Vec::new(), Recorder::default());
        let mut waiting: VecDeque<Batch> = VecDeque::new();
        loop {
            // Batches may have been dequeued while a marker waited for free space.
            let timeout = if waiting.is_empty() { IDLE } else { Duration::ZERO };
            let stop = self.queue.receive(timeout, &mut queued) == Round::Stop;
            add_batches(&mut queued, &mut waiting);
            let idle = waiting.is_empty();
            let mut now = clock::now();
            while let Some(Batch { mut set, ticket, bytes }) = waiting.pop_front() {
                let start = now;
                now = self.persist(&mut set, bytes, start, &mut waiting, &mut full)?;
                recorder.synced(&set, start, now);
                recorder.flush(&self.node.tracer.journal, self.worker, now);
                done.push(ConsensusInput::Persisted(ticket));
                if !self.inbox().consensus.send_if_patient(&mut done) {
                    self.inbox().send_and_step(&mut done, Hurry::Now);
                }
                (rounds, written, unmeasured_bytes) = (rounds + 1, written + bytes, unmeasured_bytes + bytes as u64);
                (marked, proof_at) = (false, Some(now + PROOF_DELAY));
                if !waiting.is_empty() {
                    now = clock::now();
                }
            }
            let probes = !full && self.inbox().probe.load(Relaxed);
            let proves = idle && proof_at.take_if(|at| now >= *at).is_some();
            if idle && (!marked || probes || proves) {
                // The sync also shows how long the disk takes.
                marked = true;
                now = self.mark(proves, &mut waiting, &mut full)?;
            }
            let bytes_max = if full { RECLAIM_BYTES_FULL } else { RECLAIM_BYTES };
            if idle || rounds >= RECLAIM_ROUNDS || written >= bytes_max || now > reclaim_at {
                (rounds, written, reclaim_at) = (0, 0, now + RECLAIM_INTERVAL);
                self.reclaim()?;
                self.purge()?;
                self.report_keys();
            }
            let headroom_bytes = self.inbox().log_free_bytes.load(Relaxed);
            if full || now >= measure_at || !is_ample(headroom_bytes, unmeasured_bytes) {
                (unmeasured_bytes, measure_at) = (0, now + MEASURE_INTERVAL);
                self.watch_space(&mut full);
            }
            if stop {
                return self.mark(proof_at.is_some(), &mut waiting, &mut full).map(drop);
            }
        }
    }

    fn inbox(&self) -> &crate::WorkerInbox {
        &self.node.workers[self.worker]
    }

    /// Writes and syncs one round with so many payload `bytes`, before those in `waiting`. On a full disk it waits, because accepted write sets must
    /// be persisted in order; new proposals are refused meanwhile. Only records that free space go ahead. Returns when the sync ended.
    fn persist(
        &mut self,
        set: &mut WriteSet,
        bytes: usize,
        mut now: Mono,
        waiting: &mut VecDeque<Batch>,
        full: &mut bool,
    ) -> Result<Mono, LogError> {
        loop {
            match self.timed_from(now, bytes, |writer| writer.append(set)) {
                Ok(()) => return self.sync(bytes),
                Err(LogError::Full) => {
                    if self.node.lifecycle.is_stopping() {
                        return Err(LogError::Full);
                    }
                    self.set_full(full, true);
                    self.report_space(Space::EXHAUSTED);
                    let mut queued = Vec::new();
                    self.queue.take(&mut queued);
                    add_batches(&mut queued, waiting);
                    let sets = std::iter::once(&mut *set).chain(waiting.iter_mut().map(|batch| &mut batch.set));
                    self.timed(|writer| writer.free_ahead(sets))?;
                    self.reclaim()?;
                    std::thread::sleep(FULL_PAUSE);
                }
                Err(LogError::Damaged(damage @ Damage { shard: Some(shard), .. })) => {
                    // The shard's log is quarantined: its records are left out, and the other groups continue.
                    let (rest, lifted) = without_refused(set, shard);
                    if !lifted {
                        self.rebuild(shard, damage.to_string());
                    }
                    *set = rest;
                }
                Err(error) => return Err(error),
            }
            now = clock::now();
        }
    }

    /// Syncs an empty round, which shows the next start that all records were synced. If it `proves` that, it lies in a block of its own.
    /// Returns when the sync ended.
    fn mark(&mut self, proves: bool, waiting: &mut VecDeque<Batch>, full: &mut bool) -> Result<Mono, LogError> {
        if proves {
            match self.timed(LogWriter::append_proof) {
                Ok(()) => return self.sync(0),
                Err(LogError::Full) => {}
                Err(error) => return Err(error),
            }
        }
        self.persist(&mut WriteSet::default(), 0, clock::now(), waiting, full)
    }

    /// Returns when the sync ended.
    fn sync(&mut self, bytes: usize) -> Result<Mono, LogError> {
        let began = clock::now();
        let done = self.timed_from(began, bytes, LogWriter::sync);
        let ended = clock::now();
        let took = ended.since(began);
        self.node.meters.sync_times.add(took);
        self.node.meters.fsyncs.add(took);
        if bytes <= LATENCY_SAMPLE_BYTES_MAX {
            self.inbox().syncs_us.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Relaxed);
            self.inbox().syncs.fetch_add(1, Relaxed);
        }
        done.map(|()| ended)
    }

    /// Runs a disk operation, and publishes from when on it is overdue.
    fn timed<T>(&mut self, f: impl FnOnce(&mut LogWriter<D>) -> T) -> T {
        self.timed_from(clock::now(), 0, f)
    }

    /// The same for an operation on `bytes` that begins `now`.
    fn timed_from<T>(&mut self, now: Mono, bytes: usize, f: impl FnOnce(&mut LogWriter<D>) -> T) -> T {
        let since = &self.node.workers[self.worker].writing_since;
        let allowance_ns = (bytes as u64).saturating_mul(1_000_000_000) / HEALTHY_BYTES_PER_SECOND;
        since.store(now.0.saturating_add(allowance_ns), Relaxed);
        let done = f(&mut self.writer);
        since.store(0, Relaxed);
        done
    }

    /// A shard's log is damaged: the shard is rebuilt from its peers, the others go on.
    fn rebuild(&self, shard: ShardId, why: String) {
        self.inbox().consensus.send(ConsensusInput::Rebuild(shard, why));
    }

    fn reclaim(&mut self) -> Result<(), LogError> {
        match self.timed(LogWriter::reclaim) {
            Ok(done) => {
                for damage in done.damaged {
                    if let Some(shard) = damage.shard {
                        self.rebuild(shard, damage.to_string());
                    }
                }
                Ok(())
            }
            // The log is unchanged, and a later attempt may find free space.
            Err(LogError::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Starts the purge that is wanted, or reports its end. `reclaim` does the work.
    fn purge(&mut self) -> Result<(), LogError> {
        let wanted = self.inbox().purge_wanted.load(Relaxed);
        if wanted == self.inbox().purged.load(Relaxed) {
            return Ok(());
        }
        match self.timed(|writer| writer.purge(wanted)) {
            Ok(true) => self.inbox().purged.store(wanted, Relaxed),
            Ok(false) | Err(LogError::Full) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn report_keys(&self) {
        *self.inbox().log_bytes_by_key.lock() = self.writer.bytes_by_key();
    }

    fn watch_space(&mut self, full: &mut bool) {
        let (reserve, disk_free) = (self.node.config.limits.log.reserve_bytes, self.writer.disk_free_bytes());
        // What waits for a flush is as good as written.
        let store = &self.node.store;
        let free = disk_free.saturating_sub(store.memory_bytes() + store.engine().compaction_reserve_bytes());
        let above_reserve = free.saturating_add(self.writer.preallocated_bytes()).saturating_sub(reserve);
        let mut space = Space { headroom_bytes: above_reserve, free_bytes: Some(free), reserve_bytes: reserve };
        if free < reserve.saturating_add(2 * HEADROOM_MIN_BYTES) {
            // Flushes and compactions cannot use spare segments. The last one goes when removals could not be flushed.
            if let Err(error) = self.writer.trim_spares(usize::from(disk_free >= reserve / 8)) {
                tracing::warn!(%error, "a spare log segment could not be removed");
            }
            let log_headroom = self.writer.headroom();
            space.headroom_bytes = above_reserve.min(log_headroom);
            space.free_bytes = (log_headroom >= EXHAUSTED_BYTES).then_some(free);
        }
        self.report_space(space);
        // With several workers or large segments, the logs may have space that the engine lacks.
        let headroom = space.headroom_bytes.min(free.saturating_add(HEADROOM_MIN_BYTES).saturating_sub(reserve));
        if headroom < HEADROOM_MIN_BYTES {
            self.set_full(full, true);
        } else if headroom >= 2 * HEADROOM_MIN_BYTES {
            self.set_full(full, false);
        }
    }

    fn report_space(&self, space: Space) {
        let before = self.inbox().log_free_bytes.swap(space.headroom_bytes, Relaxed);
        if space.headroom_bytes < AMPLE_BYTES {
            self.inbox().consensus.send(ConsensusInput::Space(space));
        } else if before < AMPLE_BYTES {
            self.inbox().consensus.send(ConsensusInput::Space(Space::AMPLE));
        }
    }

    fn set_full(&self, full: &mut bool, now: bool) {
        if *full != now {
            *full = now;
            if now {
                tracing::error!(
                    event = "disk-full",
                    worker = self.worker,
                    "the disk is full: other nodes take over as leaders; if a majority is full, writes that add data are refused"
                );
            } else {
                tracing::info!(event = "disk-freed", worker = self.worker, "the disk has free space again");
            }
            self.inbox().full.store(now, Relaxed);
            self.inbox().consensus.send(ConsensusInput::DiskFull(now));
        }
    }
}

/// Write sets that one round makes durable.
struct Batch {
    set: WriteSet,
    /// The ticket of the last one.
    ticket: u64,
    bytes: usize,
}

/// Whether the headroom of the last measurement is still ample after these entries, each of which is in the log and in a table.
fn is_ample(headroom_bytes: u64, written_bytes: u64) -> bool {
    headroom_bytes.saturating_sub(2 * written_bytes) >= AMPLE_BYTES
}

/// Adds what is queued as further rounds; nearly always one.
fn add_batches(queued: &mut Vec<(u64, WriteSet)>, waiting: &mut VecDeque<Batch>) {
    let earlier = waiting.len();
    for (ticket, set) in drain_all(queued) {
        let bytes: usize = set.records.iter().map(payload).sum();
        let is_open = waiting.len() > earlier;
        match waiting.back_mut() {
            Some(batch) if is_open && batch.bytes < ROUND_BYTES_TARGET => {
                assert_eq!(ticket, batch.ticket + 1, "tickets rise by one");
                batch.ticket = ticket;
                batch.bytes += bytes;
                batch.set.records.extend(set.records);
            }
            _ => waiting.push_back(Batch { set, ticket, bytes }),
        }
    }
}

/// A set without the records that the quarantined log of `shard` refuses, and whether the set lifts the quarantine, in
/// which case the shard is already being rebuilt. A removal lifts it for all later records.
fn without_refused(set: &WriteSet, shard: ShardId) -> (WriteSet, bool) {
    let removal = set.records.iter().rposition(|record| *record == Record::Remove { shard });
    let kept = set.records.iter().enumerate().filter(|(at, record)| {
        let refused = removal.is_none_or(|removal| *at < removal);
        record.shard() != shard || !refused
    });
    (WriteSet { records: kept.map(|(_, record)| record.clone()).collect() }, removal.is_some())
}

fn payload(record: &Record) -> usize {
    match record {
        Record::Entries { entries, .. } => entries.iter().map(|e| e.data.len()).sum(),
        Record::HardState { .. } | Record::Start { .. } | Record::Remove { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::MemDisk;
    use storage::log::{HardState, Log, LogEntry, LogOptions};

    fn hard_state(shard: u32, term: u64) -> Record {
        Record::HardState { shard: ShardId(shard), state: HardState { term, ..HardState::default() } }
    }

    #[test]
    fn queued_write_sets_share_a_round_but_join_no_earlier_one() {
        let set = |ticket| (ticket, WriteSet { records: vec![hard_state(1, ticket)] });
        let mut waiting = VecDeque::new();
        add_batches(&mut vec![set(1), set(2)], &mut waiting);
        add_batches(&mut vec![set(3)], &mut waiting);
        let rounds: Vec<_> = waiting.into_iter().map(|batch| (batch.ticket, batch.set.records.len())).collect();
        assert_eq!(rounds, [(2, 2), (3, 1)]);
    }

    #[test]
    fn written_bytes_count_twice_against_the_last_measurement() {
        assert!(is_ample(AMPLE_BYTES + 200, 100));
        assert!(!is_ample(AMPLE_BYTES + 200, 101));
        assert!(!is_ample(AMPLE_BYTES - 1, 0));
    }

    /// The last records of a damaged replica and the first ones of its successor may come in one round.
    #[test]
    fn a_round_keeps_what_lifts_a_fence() {
        let disk = MemDisk::new();
        let open = || Log::open(disk.clone(), LogOptions { segment_bytes: 64 << 10, ..LogOptions::default() }).unwrap();
        let (mut writer, _, _) = open();
        let shard = ShardId(1);
        let entry = LogEntry { term: 1, index: 1, kind: 0, data: vec![7; 500].into() };
        for set in [WriteSet { records: vec![Record::Entries { shard, entries: vec![entry] }] }, WriteSet::default()] {
            writer.append(&set).and_then(|()| writer.sync()).unwrap();
        }
        drop(writer);
        assert!(disk.rot("00000001.log", 4096 + 300, 1));
        let (mut writer, _, found) = open();
        assert_eq!(found.damaged.len(), 1);

        let refused = WriteSet { records: vec![hard_state(1, 1), hard_state(2, 1)] };
        let rest = WriteSet { records: vec![hard_state(2, 1)] };
        assert!(matches!(writer.append(&refused), Err(LogError::Damaged(_))));
        assert_eq!(without_refused(&refused, shard), (rest, false));

        let successor = [Record::Remove { shard }, hard_state(1, 0)];
        let round = WriteSet { records: refused.records.into_iter().chain(successor.clone()).collect() };
        assert!(matches!(writer.append(&round), Err(LogError::Damaged(_))));
        let (rest, lifted) = without_refused(&round, shard);
        assert!(lifted);
        assert_eq!(rest.records[1..], successor);
        writer.append(&rest).and_then(|()| writer.sync()).unwrap();
        writer.append(&WriteSet { records: vec![hard_state(1, 2)] }).unwrap();
    }
}
