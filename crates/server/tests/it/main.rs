//! Real nodes in one process, with sockets and disks.
//!
//! One test binary for all modules: each further binary would instantiate and link the crate's generic code again.
#![allow(clippy::unwrap_used)]

mod harness;

mod admin_api;
mod admission;
mod browsers;
mod calls;
mod escaping;
mod etcd_cluster;
mod joining;
mod levels;
mod links;
mod memory_waits;
mod metrics;
mod one_node;
mod peers;
mod pipelining;
mod streams;
mod suspicion;
mod three_nodes;
mod users;
