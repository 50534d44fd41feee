//! The `polder` binary, run as a user runs it.
#![allow(clippy::unwrap_used)]

mod config;
mod dev;
mod first_start;
mod lost_files;
mod namespaces;
mod nodes;
mod packaging;
mod status;
