//! The flags of `polder export`.

use super::ConnectionArgs;
use super::values::path;
use clap::Args;
use import::export::RdbTarget;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct ExportArgs {
    /// The RDB file to write, or - for standard output
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub rdb: PathBuf,
    /// The namespace to export; without it, the one that the port and the login select
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The server that will load the file: any, any-7.2, redis, valkey, or a release such as valkey-9.1. Hash fields that expire need redis (7.4 or later) or
    /// valkey (9 or later)
    #[arg(long, value_name = "SERVER", default_value_t = RdbTarget::default())]
    pub target: RdbTarget,
    /// Write hash fields without their expiry times, so that every target can load them
    #[arg(long)]
    pub drop_field_expiry: bool,
    /// Write only the function libraries
    #[arg(long)]
    pub functions_only: bool,
    /// Replace the file if it exists
    #[arg(long)]
    pub force: bool,
    /// The Redis port of any node, as host:port or URL [default: that of the node at --http]
    #[arg(long, value_name = "ADDR")]
    pub from: Option<String>,
    /// Print the summary as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}
