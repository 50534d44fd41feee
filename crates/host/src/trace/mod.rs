//! Traces and slow requests.
//!
//! ```text
//!   workers ─ once a round ─▶ Journal ◀── queries ──┐
//!                                                   │            ┌─▶ SlowList, log line
//!   request ends: sampled or slow? ─▶ Tracer ─▶ lookups ─▶ Trace ┤
//!                                                                └─▶ Exporter ─▶ OTLP collector
//! ```
//!
//! No trace context travels with a request. Every node keeps a short `Journal` of its work. When a request turns out to be sampled or
//! slow, the node of its client looks up the stages in the journals of the shard's replicas, and exports all spans itself.
//!
//! Invariants: a request that is neither sampled nor slow takes no lock and allocates nothing here. Every queue is bounded, and drops
//! and counts when it is full. No value is ever recorded, and keys only with `telemetry.record_keys`.
//!
//! Not here: asking other nodes (`process::traces`).

mod context;
mod exporter;
mod hop;
mod journal;
mod otlp;
mod recorder;
mod request;
mod scope;
mod slow;
mod stages;
mod timeline;
mod tracer;

pub use context::TraceContext;
pub use exporter::Exporter;
pub use hop::{Hop, Milestones};
pub use recorder::Recorder;
pub use request::{CANCELLED, Details, Leg, Operation, Request, Sampling, redis_error_code, shown_key};
pub use scope::{Scope, note_key, note_leg};
pub use stages::{Draft, Part, Trace};
pub use timeline::{ClockReading, Query, Report, Timeline};
pub use tracer::{Sampler, Tracer};
