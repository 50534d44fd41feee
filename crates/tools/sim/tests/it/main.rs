//! Simulated histories. They run here, not as unit tests, to use the optimised library.
#![allow(clippy::unwrap_used)]

mod backups;
mod consistency;
mod coordination;
mod costs;
mod failover;
mod layers;
mod repair;
mod runs;
mod tables;
