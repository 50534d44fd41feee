//! Services outside the cluster: object stores for backups, the holders of master keys, and the receivers of alerts.
//!
//! Every call blocks and has a timeout. Do not call from an async task.

mod aws;
mod environment;
pub mod http;
pub mod master_key;
pub mod proxy;
mod query;
mod store;
pub mod webhook;

pub use store::{Destination, Provider, Retention, Retries, open_archive};
