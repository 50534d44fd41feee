//! Helpers that know nothing of Polder's domain, and the few identifiers and clocks that every layer names.
//!
//! Invariants: no I/O, no threads, no clocks, no global state; everything here is deterministic.
//!
//! Not here: anything a single crate could own. A noun lives with its owner.

mod backoff;
pub mod codec;
pub mod crc;
mod drain;
pub mod escape;
pub mod id;
pub mod leading;
pub mod lineage;
pub mod rng;
mod shard_map;
mod show;
pub mod time;

pub use backoff::Backoff;
pub use drain::drain_all;
pub use escape::{escape, escape_json, escape_lines};
pub use id::{NodeId, ShardId};
pub use leading::LeadingBytes;
pub use rng::Rng;
pub use shard_map::ShardMap;
pub use show::{Size, show_skew, show_span, show_step, show_time, show_time_ms};
pub use time::{Mono, WallMs, WallOffset};
