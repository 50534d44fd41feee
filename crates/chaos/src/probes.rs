//! Measures availability. The workloads' clients cannot: they wait for seconds at one shard while others serve. So each shard gets
//! clients of its own, which write through different nodes and give up quickly.

use crate::client::{Client, Endpoints, lock};
use crate::load::{Clock, Threads};
use crate::targets::Shard;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use stdx::Mono;

/// Nodes through which each shard is probed. A fault hits one node or all.
const NODES_MAX: usize = 3;
/// The pause of a probe between two writes.
const INTERVAL: Duration = Duration::from_millis(100);
/// A probe that waits at a lost leader sees the end of a pause at most this late.
const TIMEOUT: Duration = Duration::from_millis(300);
/// After this many timeouts in a row a probe waits longer, in case the cluster is slow rather than down.
const PATIENT_EVERY: u32 = 10;
const PATIENT_TIMEOUT: Duration = Duration::from_secs(2);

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
            let times = Arc::new(Mutex::new(Vec::new()));
            for node in 0..endpoints.nodes.len().min(NODES_MAX) {
                let (mut client, request) = (Client::pinned(endpoints, index + node), shard.probe());
                let (times, mut timeouts, mut timeout) = (Arc::clone(&times), 0, TIMEOUT);
                probes.threads.repeat(format!("probe-{index}"), move || {
                    let began = Instant::now();
                    if client.send(&request, began + timeout).success().is_ok() {
                        let mut times = lock(&times);
                        times.push(clock.now());
                        timeouts = 0;
                    } else if began.elapsed() >= timeout {
                        timeouts += 1;
                    }
                    let is_patient = timeouts % PATIENT_EVERY == PATIENT_EVERY - 1;
                    timeout = if is_patient { PATIENT_TIMEOUT } else { TIMEOUT };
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
