//! Runs the clients of a job, and computes its result.

use crate::{Outcome, Run, Target};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// Reserved in advance, so that the samples are rarely moved during a run. Unused pages take no memory.
const SAMPLES_RESERVED: usize = 1 << 24;

/// The measured time and its latencies, shared by all clients.
pub struct Measured {
    /// Every sample is kept: telemetry's histogram rounds by up to 3 %, which would hide small differences between servers.
    latencies_us: RefCell<Vec<u32>>,
    from: Instant,
    pub until: Instant,
}

impl Measured {
    /// Starts the warm-up. A process measures once, so the result is never freed.
    pub fn start(run: &Run) -> &'static Measured {
        let from = Instant::now() + Duration::from_secs(run.warmup);
        let until = from + Duration::from_secs(run.seconds);
        Box::leak(Box::new(Measured { latencies_us: Vec::with_capacity(SAMPLES_RESERVED).into(), from, until }))
    }

    /// Counts a reply if it came in the measured time. Returns whether the run continues.
    pub fn count(&self, began: Instant) -> bool {
        let now = Instant::now();
        if now >= self.from && now < self.until {
            self.latencies_us.borrow_mut().push((now - began).as_micros().try_into().unwrap_or(u32::MAX));
        }
        now < self.until
    }

    /// The line of a run. Percentiles are zero without samples.
    pub fn result(&self) -> Value {
        let mut latencies = self.latencies_us.borrow_mut();
        latencies.sort_unstable();
        let millis = |percent: usize| {
            let rank = (latencies.len() * percent).div_ceil(100);
            latencies[..rank].last().map_or(0.0, |micros| f64::from(*micros) / 1e3)
        };
        json!({
            "requests": latencies.len(),
            "rate": latencies.len() as f64 / (self.until - self.from).as_secs_f64(),
            "p50_ms": millis(50),
            "p99_ms": millis(99),
            "max_ms": millis(100),
        })
    }
}

/// Runs each client in a task of its own, and waits for all.
pub async fn run_all(clients: impl IntoIterator<Item: Future<Output = Outcome> + 'static>) -> Outcome {
    let tasks: Vec<_> = clients.into_iter().map(tokio::task::spawn_local).collect();
    for task in tasks {
        task.await??;
    }
    Ok(())
}

/// Times clients that together write every key once.
pub async fn fill<F>(target: &Target, clients: usize, client: impl Fn(usize) -> F) -> Outcome<Value>
where
    F: Future<Output = Outcome> + 'static,
{
    let began = Instant::now();
    run_all((0..clients).map(client)).await?;
    Ok(json!({ "requests": target.keys, "rate": target.keys as f64 / began.elapsed().as_secs_f64() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exact() {
        let check = |latencies_us: Vec<u32>, expected: [f64; 3]| {
            let (from, latencies_us) = (Instant::now(), latencies_us.into());
            let result = Measured { latencies_us, from, until: from + Duration::from_secs(1) }.result();
            assert_eq!(["p50_ms", "p99_ms", "max_ms"].map(|name| result[name].as_f64().unwrap()), expected);
        };
        check((1..=100).rev().collect(), [0.05, 0.099, 0.1]);
        check(vec![2_000_001], [2_000.001; 3]);
        check(Vec::new(), [0.0; 3]);
    }
}
