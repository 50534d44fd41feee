//! The load to generate, and its limits.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A node's default limit of connections.
const CLIENTS_MAX: u64 = 10_000;
/// Deeper pipelines only measure their own queue.
const PIPELINE_MAX: u64 = 10_000;
const THREADS_MAX: u64 = 256;
/// One bit is kept for each key.
const KEYS_MAX: u64 = 100_000_000;
/// Requests per second; more than one machine can send.
const RATE_MAX: u64 = 10_000_000;
/// Leaves the keys short enough for every protocol.
const PREFIX_BYTES_MAX: u64 = 256;
/// Bounds the generator's buffers.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 30;
/// What a request in flight takes even with a tiny value: its key and its bookkeeping.
const REQUEST_BYTES_MIN: u64 = 128;
/// A larger data set is a typing mistake.
const DATA_BYTES_MAX: u64 = 1 << 40;
const DURATION_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
const TIME_MAX: Duration = Duration::from_hours(24);
/// Connecting, loading and deleting are not measured, so a tight request timeout does not apply to them.
const SETUP_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The load to generate.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The share of reads, from 0 to 100. With any reads, all keys are loaded first.
    pub read_percent: u64,
    /// Concurrent clients. Each has a connection to every node that it uses.
    pub clients: u64,
    /// Requests that one client may have in flight.
    pub pipeline: u64,
    /// Requests per second of all clients together, for an open loop. `None` is a closed loop.
    pub rate: Option<u64>,
    /// Distinct keys, chosen uniformly.
    pub keys: u64,
    /// The size of each value.
    pub value_bytes: u64,
    /// The start of every key. A random run ID follows it.
    pub prefix: String,
    /// How long the load runs before it is measured.
    pub warmup: Duration,
    /// How long it is measured.
    pub duration: Duration,
    /// How long a request may wait for its reply.
    pub timeout: Duration,
    /// Threads that run the clients.
    pub threads: u64,
    /// Run even where the benchmark's keys may evict others.
    pub allow_eviction: bool,
}

/// Why a [`Plan`] cannot run. The messages name the flags of `polder bench`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// One setting is too small or too large.
    #[error("{flag} must be {range}")]
    OutOfRange {
        /// The setting.
        flag: &'static str,
        /// What it may be.
        range: String,
    },
    /// The generator would need too much memory.
    #[error("--clients × --pipeline × --value-size is more than 1 GiB in flight; lower one of them")]
    TooMuchInFlight,
    /// The data set is absurdly large.
    #[error("--keys × --value-size is more than 1 TiB of data; lower one of them")]
    TooMuchData,
}

impl Plan {
    /// Checks every limit.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self) -> Result<(), PlanError> {
        let number = |flag, value: u64, range: RangeInclusive<u64>| {
            require(range.contains(&value), flag, &format!("from {} to {}", range.start(), range.end()))
        };
        number("--reads", self.read_percent, 0..=100)?;
        number("--clients", self.clients, 1..=CLIENTS_MAX)?;
        number("--pipeline", self.pipeline, 1..=PIPELINE_MAX)?;
        number("--rate", self.rate.unwrap_or(1), 1..=RATE_MAX)?;
        number("--keys", self.keys, 1..=KEYS_MAX)?;
        number("--threads", self.threads, 1..=THREADS_MAX)?;
        number("the length of --prefix", self.prefix.len() as u64, 1..=PREFIX_BYTES_MAX)?;
        let value_bytes = 1..=command::MAX_VALUE_BYTES as u64;
        require(value_bytes.contains(&self.value_bytes), "--value-size", "from 1 byte to 64MiB")?;
        require((DURATION_MIN..=TIME_MAX).contains(&self.duration), "--duration", "from 100ms to 24h")?;
        require((TIMEOUT_MIN..=TIME_MAX).contains(&self.timeout), "--timeout", "from 1ms to 24h")?;
        require(self.warmup <= TIME_MAX, "--warmup", "at most 24h")?;
        if self.clients * self.pipeline * self.value_bytes.max(REQUEST_BYTES_MIN) > IN_FLIGHT_BYTES_MAX {
            return Err(PlanError::TooMuchInFlight);
        }
        if self.keys * self.value_bytes > DATA_BYTES_MAX {
            return Err(PlanError::TooMuchData);
        }
        Ok(())
    }

    /// The timeout of everything that is not measured.
    pub(crate) fn setup_timeout(&self) -> Duration {
        self.timeout.max(SETUP_TIMEOUT_MIN)
    }
}

fn require(holds: bool, flag: &'static str, range: &str) -> Result<(), PlanError> {
    if holds { Ok(()) } else { Err(PlanError::OutOfRange { flag, range: range.to_owned() }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::plan;

    #[test]
    fn zero_and_absurd_values_name_their_flag() {
        for (wrong, flag) in [
            (Plan { read_percent: 101, ..plan() }, "--reads"),
            (Plan { clients: 0, ..plan() }, "--clients"),
            (Plan { pipeline: u64::MAX, ..plan() }, "--pipeline"),
            (Plan { rate: Some(0), ..plan() }, "--rate"),
            (Plan { keys: u64::MAX, ..plan() }, "--keys"),
            (Plan { threads: 0, ..plan() }, "--threads"),
            (Plan { prefix: String::new(), ..plan() }, "--prefix"),
            (Plan { value_bytes: u64::MAX, ..plan() }, "--value-size"),
            (Plan { duration: Duration::ZERO, ..plan() }, "--duration"),
            (Plan { timeout: Duration::ZERO, ..plan() }, "--timeout"),
            (Plan { warmup: Duration::MAX, ..plan() }, "--warmup"),
        ] {
            let message = wrong.check().unwrap_err().to_string();
            assert!(message.contains(flag), "{flag}: {message}");
        }
        assert_eq!(plan().check(), Ok(()));
    }

    #[test]
    fn products_are_limited_too() {
        let large = Plan { value_bytes: 64 << 20, clients: 1, pipeline: 1, ..plan() };
        assert_eq!(large.check(), Ok(()));
        assert_eq!(Plan { clients: 50, ..large.clone() }.check(), Err(PlanError::TooMuchInFlight));
        assert_eq!(Plan { keys: KEYS_MAX, ..large }.check(), Err(PlanError::TooMuchData));
    }
}
