//! The `polder` binary, run as a user runs it.
#![allow(clippy::unwrap_used)]

mod clients;
mod config;
mod dev;
mod first_start;
mod fsync;
mod lost_files;
mod main_job;
mod namespaces;
mod nodes;
mod packaging;
mod simulator;
mod status;
