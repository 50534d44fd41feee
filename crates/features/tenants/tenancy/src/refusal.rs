//! Why a request or a connection is refused.

use crate::probation::PROBATION_SCRIPT_TIME;
use cluster::{QuotaHolder, Resource};
use std::fmt;
use std::time::Duration;

/// A request or connection was refused, and had no effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// Why.
    pub cause: Cause,
    /// When another attempt may succeed.
    pub retry_after: Duration,
}

/// The reason for a refusal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A quota with this limit.
    Quota(QuotaHolder, Resource, u64),
    /// The request has waited too long for its fair share.
    Overload,
    /// A script has exceeded `PROBATION_SCRIPT_TIME`, and was undone.
    Probation,
}

impl Refusal {
    /// `retry_after` in milliseconds, rounded up.
    #[must_use]
    pub fn retry_after_ms(&self) -> u64 {
        u64::try_from(self.retry_after.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
    }

    /// The error reply on the Redis ports.
    #[must_use]
    pub fn line(&self) -> String {
        format!("THROTTLED {self}")
    }

    /// Whether an error reply has the form of `line`.
    #[must_use]
    pub fn is_line(line: &str) -> bool {
        let wait = line.strip_prefix("THROTTLED retry in ").and_then(|rest| rest.split_once(" ms: "));
        wait.is_some_and(|(ms, _)| ms.parse::<u64>().is_ok())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "retry in {} ms: ", self.retry_after_ms())?;
        match &self.cause {
            Cause::Quota(holder, resource, limit) => {
                let unit = match (resource, limit) {
                    (Resource::Rate, 1) => "request per second",
                    (Resource::Connections, 1) => "connection",
                    _ => resource.unit(),
                };
                write!(f, "{holder} has reached its quota of {limit} {unit}")
            }
            Cause::Probation => write!(
                f,
                "a script of this user reached the time limit while other users waited, so its scripts may run for only {} ms; \
                 nothing was written",
                PROBATION_SCRIPT_TIME.as_millis()
            ),
            Cause::Overload => f.write_str("the cluster is overloaded, and this user is above its fair share"),
        }
    }
}

impl std::error::Error for Refusal {}
