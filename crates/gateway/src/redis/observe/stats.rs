//! Counters that INFO reports and CONFIG RESETSTAT clears.

use super::call::{Call, TimingBatch};
use command::{COMMAND_COUNT, Reply, Spec, specs};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Mono;
use telemetry::Histogram;

/// The most error codes that are counted separately.
const ERROR_CODES_MAX: usize = 128;
/// An error code must end within this many bytes, as in Redis. Otherwise the error is counted as `NO_CODE`.
const CODE_BYTES_MAX: usize = 31;
const NO_CODE: &str = "ERR";
/// The code under which errors beyond `ERROR_CODES_MAX` are counted.
const OTHER_ERRORS: &str = "OTHER";

/// The counters of one command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Calls {
    /// Calls that ran.
    pub calls: u64,
    /// Calls that were rejected before they ran (arity, routing).
    pub rejected: u64,
    /// Calls that ran and returned an error.
    pub failed: u64,
    /// The total duration of the calls that ran.
    pub nanos: u64,
}

/// Counters of one command, on a cache line of their own: two busy commands must not slow each other.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Row {
    calls: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    nanos: AtomicU64,
    times: OnceLock<Histogram>,
}

/// The latest sample of commands, input bytes and output bytes, and their rates since the sample before.
#[derive(Debug, Default)]
struct Rates {
    at: Mono,
    totals: [u64; 3],
    per_second: [f64; 3],
}

/// Counters of the whole node.
#[derive(Debug)]
pub struct Stats {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused because there were too many.
    pub rejected_connections: AtomicU64,
    /// Bytes read from clients.
    pub bytes_in: AtomicU64,
    /// Bytes written to clients.
    pub bytes_out: AtomicU64,
    /// Commands processed.
    pub commands: AtomicU64,
    /// Reads served from the local replica.
    pub local_reads: AtomicU64,
    /// Error replies sent.
    pub errors: AtomicU64,
    rates: Mutex<Rates>,
    by_command: Box<[Row]>,
    by_error: Mutex<BTreeMap<String, u64>>,
}

impl Default for Stats {
    fn default() -> Stats {
        Stats {
            connections: AtomicU64::default(),
            rejected_connections: AtomicU64::default(),
            bytes_in: AtomicU64::default(),
            bytes_out: AtomicU64::default(),
            commands: AtomicU64::default(),
            local_reads: AtomicU64::default(),
            errors: AtomicU64::default(),
            by_command: (0..COMMAND_COUNT).map(|_| Row::default()).collect(),
            by_error: Mutex::default(),
            rates: Mutex::default(),
        }
    }
}

impl Stats {
    /// Updates the rates. The server calls this once a second.
    pub fn sample(&self, now: Mono) {
        let mut rates = self.rates.lock();
        let totals = [&self.commands, &self.bytes_in, &self.bytes_out].map(|counter| counter.load(Relaxed));
        let seconds = now.since(rates.at).as_secs_f64();
        if seconds > 0.0 {
            let per_second = [0, 1, 2].map(|at: usize| totals[at].saturating_sub(rates.totals[at]) as f64 / seconds);
            *rates = Rates { at: now, totals, per_second };
        }
    }

    /// Commands, input bytes and output bytes per second, between the last two samples.
    pub(crate) fn rates(&self) -> [f64; 3] {
        self.rates.lock().per_second
    }

    /// Counts an error reply under its code.
    pub fn error(&self, line: &str) {
        self.errors.fetch_add(1, Relaxed);
        let end = line.bytes().take(CODE_BYTES_MAX).position(|byte| byte == b' ');
        let code = end.map_or(NO_CODE, |end| &line[..end]);
        let mut codes = self.by_error.lock();
        if let Some(n) = codes.get_mut(code) {
            *n += 1;
        } else {
            let code = if codes.len() < ERROR_CODES_MAX { code } else { OTHER_ERRORS };
            *codes.entry(code.to_owned()).or_default() += 1;
        }
    }

    /// Counts `reply` if it is an error.
    pub fn reply(&self, reply: &Reply) {
        if let Reply::Error(line) = reply {
            self.error(line);
        }
    }

    /// The counters of every command that was called, by name.
    #[must_use]
    pub fn by_command(&self) -> Vec<(&'static str, Calls)> {
        let read = |row: &Row| Calls {
            calls: row.calls.load(Relaxed),
            rejected: row.rejected.load(Relaxed),
            failed: row.failed.load(Relaxed),
            nanos: row.nanos.load(Relaxed),
        };
        let all = specs().iter().map(|spec| (spec.name, read(&self.by_command[spec.id.index()])));
        all.filter(|(_, calls)| *calls != Calls::default()).collect()
    }

    /// The latency histogram of a command; `None` if it is empty.
    pub(crate) fn times(&self, spec: &Spec) -> Option<&Histogram> {
        self.by_command[spec.id.index()].times.get().filter(|times| times.count() > 0)
    }

    /// Errors by code.
    #[must_use]
    pub fn by_error(&self) -> Vec<(String, u64)> {
        self.by_error.lock().iter().map(|(code, n)| (code.clone(), *n)).collect()
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        for counter in [
            &self.connections,
            &self.rejected_connections,
            &self.bytes_in,
            &self.bytes_out,
            &self.commands,
            &self.local_reads,
            &self.errors,
        ] {
            counter.store(0, Relaxed);
        }
        for row in &self.by_command {
            for counter in [&row.calls, &row.rejected, &row.failed, &row.nanos] {
                counter.store(0, Relaxed);
            }
            if let Some(times) = row.times.get() {
                times.reset();
            }
        }
        self.by_error.lock().clear();
    }
}

/// One connection's current call, and its counters since the last flush to [`Stats`].
/// Most batches contain one or two distinct commands.
#[derive(Debug, Default)]
pub struct LocalStats {
    seen: smallvec::SmallVec<[(&'static Spec, Calls); 4]>,
    /// (command, nanoseconds per call, calls). Calls of one batch share a duration.
    times: smallvec::SmallVec<[(&'static Spec, u64, u64); 4]>,
    local_reads: u64,
    pub(super) last: Option<&'static str>,
    /// The current command, until it is counted or handed out in an `Outcome`.
    pub(crate) call: Option<Call>,
    /// The current command was rejected before it ran.
    pub(crate) refused: bool,
    pub(super) batch: TimingBatch,
    /// The random state that chooses the samples for hot spots.
    pub(super) hot_random: u64,
}

impl LocalStats {
    /// The statistics of a connection that has sent nothing.
    pub(crate) fn new(client: u64) -> LocalStats {
        LocalStats { hot_random: client, ..LocalStats::default() }
    }

    /// Counts a call, and whether it returned an error.
    #[inline(always)]
    pub(super) fn called(&mut self, spec: &'static Spec, failed: bool) {
        let calls = self.entry(spec);
        calls.calls += 1;
        calls.failed += u64::from(failed);
    }

    /// Marks an already counted call as failed.
    pub(crate) fn failed(&mut self, spec: &'static Spec) {
        self.entry(spec).failed += 1;
    }

    /// Counts a command that was refused before it ran.
    pub(super) fn rejected(&mut self, spec: &'static Spec) {
        self.entry(spec).rejected += 1;
    }

    /// Records `n` calls that took `nanos` each.
    #[inline(always)]
    pub(super) fn record_duration(&mut self, spec: &'static Spec, nanos: u64, n: u64) {
        self.entry(spec).nanos += nanos * n;
        match self.times.last_mut() {
            Some((last, same, count)) if *last == spec && *same == nanos => *count += n,
            _ => self.times.push((spec, nanos, n)),
        }
    }

    /// The durations that the next flush moves: command, nanoseconds per call, and calls.
    pub(super) fn durations(&self) -> &[(&'static Spec, u64, u64)] {
        &self.times
    }

    /// Counts a read served without visiting a worker.
    pub fn local_read(&mut self) {
        self.local_reads += 1;
    }

    /// The name of the latest command.
    #[must_use]
    pub fn last(&self) -> Option<&'static str> {
        self.last
    }

    #[inline(always)]
    fn entry(&mut self, spec: &'static Spec) -> &mut Calls {
        let is_first = self.seen.first().is_some_and(|(seen, _)| std::ptr::eq(*seen, spec));
        let at = if is_first { 0 } else { self.find_entry(spec) };
        &mut self.seen[at].1
    }

    #[inline(never)]
    fn find_entry(&mut self, spec: &'static Spec) -> usize {
        self.seen.iter().position(|(seen, _)| std::ptr::eq(*seen, spec)).unwrap_or_else(|| {
            self.seen.push((spec, Calls::default()));
            self.seen.len() - 1
        })
    }

    /// Moves the counts into the node's counters. Durations go into the per-command histograms only if `tracks` is set.
    pub fn flush(&mut self, stats: &Stats, tracks: bool) {
        if self.seen.is_empty() {
            return;
        }
        let mut commands = 0;
        for (spec, calls) in self.seen.drain(..) {
            let row = &stats.by_command[spec.id.index()];
            commands += calls.calls;
            for (counter, n) in [
                (&row.calls, calls.calls),
                (&row.rejected, calls.rejected),
                (&row.failed, calls.failed),
                (&row.nanos, calls.nanos),
            ] {
                if n > 0 {
                    counter.fetch_add(n, Relaxed);
                }
            }
        }
        for (spec, nanos, n) in self.times.drain(..) {
            if tracks {
                stats.by_command[spec.id.index()].times.get_or_init(Histogram::default).record(nanos, n);
            }
        }
        stats.commands.fetch_add(commands, Relaxed);
        if self.local_reads > 0 {
            stats.local_reads.fetch_add(std::mem::take(&mut self.local_reads), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Stats;

    /// Scripts can return errors with any text.
    #[test]
    fn an_error_without_a_code_is_counted_as_err() {
        let stats = Stats::default();
        let long = "x".repeat(1 << 20);
        let longer = format!("{long} y");
        for line in ["MOVED 1 here:1", "ERR no", "alone", &long, &longer] {
            stats.error(line);
        }
        assert_eq!(stats.by_error(), [("ERR".to_owned(), 4), ("MOVED".to_owned(), 1)]);
    }
}
