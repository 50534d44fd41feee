//! Chooses the connections to close. A *laggard* is a client that has read next to nothing of its output for a second.
//!
//! | pressure | laggards may hold | streams and queues beyond their budget |
//! |---|---|---|
//! | `None` | half of the budget | are tolerated, since shared messages count several times |
//! | `Requests` | an eighth | likewise |
//! | `High` | an eighth | lose the clients that have stalled for 100 ms |
//! | `Critical` | nothing | lose any client |
//!
//! Slow readers that queue for memory would each hold it for a second or more. So once a request is overdue, 100 ms count for replies too.
//! Above its budget, a node runs large work one piece at a time, so one unread reply may block all of it.
//!
//! The largest go first. Time is counted in sweeps, so that a pause of the node is not held against its clients.

use node::LARGE_BYTES;
use std::cmp::Reverse;
use std::time::Duration;

/// The time between two sweeps.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// A client is stalled until it has read this much.
const PROGRESS_BYTES: u64 = 256 << 10;
/// The stall that makes a laggard.
const LAGGARD_SWEEPS: u32 = 50;
/// The stall that a single laggard is allowed. One reply or pipeline may be larger than the laggards' share.
const SINGLE_LAGGARD_SWEEPS: u32 = 250;
/// The stall that counts while memory is about to run out.
const BRIEF_SWEEPS: u32 = 5;

/// How short of memory the node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pressure {
    /// Requests get their memory at once.
    None,
    /// Large requests have to wait.
    Requests,
    /// The resident size is near the node's budget, or above it.
    High,
    /// The process may be killed.
    Critical,
}

/// For how long a client has made no progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    sent_before: u64,
    sweeps: u32,
}

impl Stall {
    pub fn new(sent: u64) -> Stall {
        Stall { sent_before: sent, sweeps: 0 }
    }

    /// One sweep later, when `sent` bytes have been sent in all.
    pub fn next(self, sent: u64) -> Stall {
        let has_progressed = sent >= self.sent_before + PROGRESS_BYTES;
        if has_progressed { Stall::new(sent) } else { Stall { sweeps: self.sweeps.saturating_add(1), ..self } }
    }
}

/// One backlog at one sweep.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub reply_bytes: usize,
    /// Of streams and queues.
    pub pushed_bytes: usize,
    pub stall: Stall,
}

impl Sample {
    pub fn bytes(&self) -> usize {
        self.reply_bytes + self.pushed_bytes
    }

    fn is_laggard(&self) -> bool {
        self.stall.sweeps >= LAGGARD_SWEEPS
    }
}

/// Removes the backlogs to evict from `samples`, for a budget of `limit` bytes.
pub(super) fn take_victims<T>(samples: &mut Vec<(Sample, T)>, limit: usize, pressure: Pressure) -> Vec<(Sample, T)> {
    let (lagging_max, backstop_sweeps) = match pressure {
        Pressure::None => (limit / 2, None),
        Pressure::Requests => (limit / 8, None),
        Pressure::High => (limit / 8, Some(BRIEF_SWEEPS)),
        Pressure::Critical => (0, Some(0)),
    };
    samples.sort_by_key(|(sample, _)| Reverse((sample.stall.sweeps >= BRIEF_SWEEPS, sample.bytes())));
    let all = || samples.iter().map(|(sample, _)| *sample);
    let mut lagging: usize = all().filter(Sample::is_laggard).map(|sample| sample.bytes()).sum();
    let mut pushed: usize = all().map(|sample| sample.pushed_bytes).sum();
    let is_single = all().filter(|sample| sample.stall.sweeps >= BRIEF_SWEEPS).count() == 1;
    let grace_sweeps = if is_single { SINGLE_LAGGARD_SWEEPS } else { LAGGARD_SWEEPS };
    let is_victim = |(sample, _): &mut (Sample, T)| {
        let has_stalled = |sweeps| sample.stall.sweeps >= sweeps;
        let overflows =
            pushed > limit && sample.pushed_bytes >= LARGE_BYTES && backstop_sweeps.is_some_and(has_stalled);
        let is_victim = overflows || (lagging > lagging_max && has_stalled(grace_sweeps));
        if is_victim {
            lagging -= if sample.is_laggard() { sample.bytes() } else { 0 };
            pushed -= sample.pushed_bytes;
        }
        is_victim
    };
    samples.extract_if(.., is_victim).collect()
}

/// Removes the clients with large replies that have stalled briefly, if several of them hold over half of the `limit` for requests.
/// While the resident size is high, a single one is removed too, once its time to recover is over.
pub(super) fn take_slow_readers<T>(
    samples: &mut Vec<(Sample, T)>,
    limit: usize,
    pressure: Pressure,
) -> Vec<(Sample, T)> {
    let is_slow = |sample: &Sample| sample.reply_bytes >= LARGE_BYTES && sample.stall.sweeps >= BRIEF_SWEEPS;
    let held = || samples.iter().filter(|(sample, _)| is_slow(sample)).map(|(sample, _)| sample.reply_bytes);
    let are_in_the_way = held().count() > 1 && held().sum::<usize>() > limit / 2;
    let is_resident_high = matches!(pressure, Pressure::High | Pressure::Critical);
    let blocks_alone = |sample: &Sample| is_resident_high && sample.stall.sweeps >= SINGLE_LAGGARD_SWEEPS;
    samples.extract_if(.., |(sample, _)| is_slow(sample) && (are_in_the_way || blocks_alone(sample))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbered clients with (MiB of replies, MiB pushed, sweeps stalled).
    fn samples(clients: &[(usize, usize, u32)]) -> Vec<(Sample, usize)> {
        let sample = |&(replies, pushed, sweeps): &(usize, usize, u32)| Sample {
            reply_bytes: replies << 20,
            pushed_bytes: pushed << 20,
            stall: Stall { sent_before: 0, sweeps },
        };
        clients.iter().map(sample).zip(0..).collect()
    }

    /// The evicted among them, for a budget of 80 MiB.
    fn victims(pressure: Pressure, clients: &[(usize, usize, u32)]) -> Vec<usize> {
        take_victims(&mut samples(clients), 80 << 20, pressure).into_iter().map(|(_, client)| client).collect()
    }

    #[test]
    fn the_largest_laggards_go_until_the_rest_fits() {
        let clients = [(0, 5, 900), (30, 0, 50), (0, 20, 50), (500, 0, 49)];
        assert_eq!(victims(Pressure::None, &clients), [1]);
        assert_eq!(victims(Pressure::Requests, &clients), [1, 2]);
        assert_eq!(victims(Pressure::Critical, &clients), [1, 2, 0]);
    }

    #[test]
    fn a_single_laggard_has_more_time() {
        assert!(victims(Pressure::Requests, &[(500, 0, 249), (1, 0, 0)]).is_empty());
        assert_eq!(victims(Pressure::None, &[(500, 0, 250), (1, 0, 0)]), [0]);
    }

    #[test]
    fn a_burst_costs_clients_only_when_memory_really_runs_out() {
        let clients = [(0, 60, 0), (0, 50, 0), (0, 10, 5)];
        assert!(victims(Pressure::Requests, &clients).is_empty());
        assert_eq!(victims(Pressure::High, &clients), [2]);
        assert_eq!(victims(Pressure::Critical, &clients), [2, 0]);
    }

    /// The evicted when a request is overdue.
    fn slow_readers(pressure: Pressure, clients: &[(usize, usize, u32)]) -> Vec<usize> {
        take_slow_readers(&mut samples(clients), 80 << 20, pressure).into_iter().map(|(_, client)| client).collect()
    }

    #[test]
    fn one_unread_reply_cannot_block_a_node_that_is_above_its_budget() {
        let clients = [(9, 0, 250), (9, 0, 249), (0, 1, 900)];
        assert!(victims(Pressure::High, &clients[..1]).is_empty());
        assert_eq!(slow_readers(Pressure::High, &clients), [0]);
        assert!(slow_readers(Pressure::Requests, &clients).is_empty());
    }

    #[test]
    fn an_overdue_request_costs_only_the_readers_in_its_way() {
        let victims = |clients: &[_]| slow_readers(Pressure::Requests, clients);
        assert_eq!(victims(&[(30, 0, 5), (30, 0, 4), (0, 30, 9), (11, 0, 5)]), [0, 3]);
        assert!(victims(&[(30, 0, 5), (10, 0, 5), (60, 0, 0)]).is_empty());
        assert!(victims(&[(500, 0, 9)]).is_empty());
    }

    #[test]
    fn a_trickle_is_no_progress() {
        let after =
            |bytes_per_sweep: u64| (1..=60).fold(Stall::new(0), |stall, n| stall.next(n * bytes_per_sweep)).sweeps;
        assert_eq!([after(1_000), after(PROGRESS_BYTES / 2)], [60, 0]);
    }
}
