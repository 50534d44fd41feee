//! The load generator of `polder bench`: it measures the throughput and latency of a running cluster.
//!
//! ```text
//!   run:  preflight ─▶ bulk::load ─▶ measure (warm-up, then the measured window) ─▶ bulk::delete
//!
//!   Schedule ─▶ measure ─▶ Client ─▶ Link (RESP or gRPC), one for each node that the client uses
//!   (open loop)    │         └─ Routes: the leader of each slot
//!                  └─▶ Recorder ─▶ Report
//! ```
//!
//! Invariants: every key that is sent has the run's own random prefix; a key is noted before its first write is sent, and is
//! either deleted at the end or counted in [`Cleanup`]; a failed request is never throughput; in an open loop, latency starts
//! at the scheduled send time.
//!
//! The package's binary `load` is the generator of the project's own benchmarks. It shares the connections ([`Dialer`]).
//!
//! Not here: flags, profiles, signals and output (crate `polder`).

mod bulk;
mod client;
mod control;
mod error;
mod keys;
mod link;
mod measure;
mod plan;
mod preflight;
mod recorder;
mod report;
mod request;
mod routes;
mod run;
mod schedule;
mod target;
#[cfg(test)]
mod tests;

pub use control::{Control, Phase, Progress};
pub use error::{ConnectError, Error};
pub use link::{Dialer, GrpcChannel, RespLink, frame, take_message};
pub use plan::{Plan, PlanError};
pub use report::{Cleanup, ErrorCount, Latency, RateReport, Report, Series};
pub use request::{Operation, RequestError};
pub use run::{Outcome, run};
pub use target::{Endpoint, Login, Protocol, Target};
