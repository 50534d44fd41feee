//! The command line of `polder encryption`.

use super::values::{node_id, path};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum EncryptionCommand {
    /// Write a random master key to a new file, for the setting encryption.key
    NewKey {
        /// The file; it must not exist
        #[arg(value_name = "FILE", value_parser = path())]
        file: PathBuf,
    },
    /// Show each node's master key and data keys, and the share of its bytes under each
    Status(EncryptionScope),
    /// Rotate the master key, the data keys, or both (the default)
    Rotate {
        /// Have each node read its configuration again, and rewrap its data keys with encryption.key; no data is rewritten
        #[arg(long)]
        master: bool,
        /// Give each node a new data key; it rewrites its files in the background, and then drops the old keys
        #[arg(long)]
        data: bool,
        #[command(flatten)]
        scope: EncryptionScope,
    },
}

#[derive(Args, Debug)]
pub struct EncryptionScope {
    /// Only these nodes, such as 2 or n1,n3 [default: all nodes with data]
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',', value_parser = node_id)]
    pub nodes: Vec<u64>,
    /// Wait until all files are rewritten, and show the progress
    #[arg(long)]
    pub wait: bool,
}
