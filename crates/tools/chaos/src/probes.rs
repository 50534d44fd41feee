//! Measures availability. The workloads' clients cannot: they wait for seconds at one shard while others serve. So each shard gets
//! clients of its own, which write through different nodes and give up quickly.

use crate::client::{Client, Endpoints, lock};
use crate::load::{Clock, Threads};
use crate::targets::Shard;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use stdx::Mono;

/// Nodes through which each shard is probed. A fault hits one node or all.
const NODES_MAX: usize = 3;
/// The pause of a probe between two writes.
const INTERVAL: Duration = Duration::from_millis(100);
/// A probe that waits at a lost leader sees the end of a pause at most this late.
const TIMEOUT: Duration = Duration::from_millis(300);
/// After this many timeouts in a row a probe waits longer, in case the cluster is slow rather than down.
const PATIENT_AFTER: u32 = 9;
const PATIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// A probe's first writes use a new connection each, to measure what reconnecting costs.
const CALIBRATION_WRITES: usize = 3;

/// Probes that run.
pub(crate) struct Probes {
    /// For each shard, when its writes were acknowledged, in order.
    acknowledged: Vec<Arc<Mutex<Vec<Mono>>>>,
    threads: Threads,
}

impl Probes {
    pub(crate) fn start(endpoints: &Arc<Endpoints>, shards: &[Shard], clock: Clock) -> Result<Probes, String> {
        let mut probes = Probes { acknowledged: Vec::new(), threads: Threads::default() };
        for (index, shard) in shards.iter().enumerate() {
            let (times, patient) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(())));
            for node in 0..endpoints.nodes.len().min(NODES_MAX) {
                let (mut client, request) = (Client::pinned(endpoints, index + node), shard.probe());
                let (times, patient, mut timeouts) = (Arc::clone(&times), Arc::clone(&patient), 0);
                let mut calibration = Vec::new();
                probes.threads.repeat(format!("probe-{index}"), move || {
                    let (began, (timeout, _turn)) = (Instant::now(), next_timeout(&mut timeouts, &patient));
                    let timeout = timeout.max(least_timeout(&calibration));
                    if client.send(&request, began + timeout).success().is_ok() {
                        let mut times = lock(&times);
                        times.push(clock.now());
                        timeouts = 0;
                        if calibration.len() < CALIBRATION_WRITES {
                            calibration.push(began.elapsed());
                            client.reconnect();
                        }
                    } else if began.elapsed() >= timeout {
                        timeouts += 1;
                    }
                    std::thread::sleep(INTERVAL.saturating_sub(began.elapsed()));
                })?;
            }
            probes.acknowledged.push(times);
        }
        Ok(probes)
    }

    /// The index of a shard that has acknowledged no write since then.
    pub(crate) fn silent_since(&self, since: Mono) -> Option<usize> {
        self.acknowledged.iter().position(|times| lock(times).last().is_none_or(|last| *last < since))
    }

    /// Stops them, and returns each shard's times.
    pub(crate) fn finish(self) -> Vec<Vec<Mono>> {
        drop(self.threads);
        self.acknowledged.iter().map(|times| std::mem::take(&mut *lock(times))).collect()
    }
}

/// A timeout closes the connection, so on a slow route the next one must also cover connecting, TLS and the login.
fn least_timeout(calibration: &[Duration]) -> Duration {
    calibration.iter().min().map_or(PATIENT_TIMEOUT, |fastest| (*fastest * 2).clamp(TIMEOUT, PATIENT_TIMEOUT))
}

/// The timeout of a probe's next write. Only the probe that holds its shard's `patient` lock waits longer, so that the others still
/// see the end of a pause in time.
fn next_timeout<'a>(timeouts: &mut u32, patient: &'a Mutex<()>) -> (Duration, Option<MutexGuard<'a, ()>>) {
    if *timeouts >= PATIENT_AFTER
        && let Ok(turn) = patient.try_lock()
    {
        *timeouts = 0;
        return (PATIENT_TIMEOUT, Some(turn));
    }
    (TIMEOUT, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_covers_a_new_connection() {
        let least = |ms: [u64; 2]| least_timeout(&ms.map(Duration::from_millis)).as_millis();
        assert_eq!([[900, 5], [400, 500], [1500, 1800]].map(least), [300, 800, 2000]);
    }

    #[test]
    fn the_probes_of_a_shard_take_turns_at_waiting_longer() {
        let (patient, mut first, mut second) = (Mutex::new(()), PATIENT_AFTER, PATIENT_AFTER);
        let (timeout, turn) = next_timeout(&mut first, &patient);
        assert_eq!((timeout, next_timeout(&mut second, &patient).0), (PATIENT_TIMEOUT, TIMEOUT));
        drop(turn);
        assert_eq!(next_timeout(&mut first, &patient).0, TIMEOUT);
        assert_eq!(next_timeout(&mut second, &patient).0, PATIENT_TIMEOUT);
    }
}
