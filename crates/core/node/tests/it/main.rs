//! The node's state machines, driven through their inputs and outputs.
//!
//! One test binary for all modules: each further binary would instantiate and link the crate's generic code again.
#![allow(clippy::unwrap_used)]

mod support;

mod alone;
mod behind;
mod check;
mod coordination;
mod copies;
mod engine;
mod installed;
mod later_version;
mod leaders;
mod misses;
mod order;
mod polling;
mod proof;
mod run_reads;
mod scripts;
mod split;
mod time;
mod wait_queue;

mod unreadable;
mod waits;
