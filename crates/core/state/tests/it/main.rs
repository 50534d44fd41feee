//! The evaluator, tested through its public interface.
//!
//! One test binary for all modules: each further binary would instantiate and link the crate's generic code again.
#![allow(clippy::unwrap_used)]

mod support;

mod auth;
mod costs;
mod databases;
mod detached;
mod etcd;
mod eviction;
mod hashes;
mod inline;
mod large;
mod limits;
mod lists;
mod model;
mod rations;
mod redis;
mod reference;
mod replication;
mod replies;
mod restore;
mod sampling;
mod scripts;
mod site_clocks;
mod site_digests;
mod site_merges;
mod site_partitions;
mod sites;
mod split;
mod subjects;
mod tree;
