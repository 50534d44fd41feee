//! Services outside the cluster: object stores for backups, and the holders of master keys.
//!
//! Every call blocks and has a timeout. Do not call from an async task.

pub mod aws;
pub mod http;
pub mod master_key;
mod store;

pub use store::{Destination, Patience, open_archive};
