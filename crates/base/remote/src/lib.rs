//! Services outside the cluster: object stores for backups, the holders of master keys, and the receivers of alerts.
//!
//! Every call blocks and has a timeout. Do not call from an async task.

pub mod aws;
pub mod http;
pub mod master_key;
mod store;
pub mod webhook;

pub use store::{Destination, Retries, open_archive};
