//! The deterministic simulator: a cluster in one thread, with virtual time and a network, disks and clocks that fail.
//! It drives the same state machines as the server. One seed is one history.
//!
//! ```text
//!   seed ─▶ Plan: shape, rates, faults, workloads ─▶ World ── events by virtual time ──▶ SimNode: gateway, Dispatcher,
//!             ▲                                       │                                   Liveness, workers (ConsensusSide,
//!             └ shrink: leave out what does           ├── Network, disks, clocks          StateSide, log), Store
//!               not matter to the failure             ├── atlas: which faults may happen now
//!                                                     ├── invariants: checked while it runs
//!                                                     └── clients ─▶ workload::Workload ─▶ check ─▶ Failure ─▶ Story
//! ```
//!
//! The plans of a [`Layer`] run its own code on every node, in place of the workloads. A [`Scenario`] has neither faults nor
//! workloads, and counts what each operation costs.
//!
//! Invariants: no clock, no thread, no randomness but the seed's; the same plan gives the same trace hash. Faults are done by the
//! simulated environment; the machines have no hook for them.
//!
//! Not here: decisions about data, and the clients' operations and their checkers (`workload`). A bug found here is in
//! the core or in this shell, and a seed reproduces it.

pub mod alerting;
mod atlas;
mod batch;
mod copies;
mod costs;
mod directories;
mod engine;
mod fault;
mod invariants;
mod layers;
mod network;
mod node;
mod plan;
pub mod pubsub;
mod random;
mod regressions;
mod run;
mod shrink;
mod sites;
mod story;
mod upkeep;
mod world;

pub use batch::{SEEDS_FOR_ALL_KINDS, Summary};
pub use costs::{Cost, Costs, CpuClock, MapSpread, Scenario, VALUE_BYTES};
pub use engine::{FIRST_TABLE_SEED, TableShape};
pub use fault::{Counts, Fault, Kind};
pub use layers::{Cases, Layer};
pub use plan::{Focus, Load, LoadKind, Plan, Rates, Shape};
pub use regressions::{Regression, parse_seed, regressions};
pub use run::{Failure, Outcome, run, run_seed};
pub use shrink::{RUNS_MAX, Shrunk, shrink};
pub use story::Story;
pub use upkeep::{Chore, Upkeep, Work};
pub use world::Note;
