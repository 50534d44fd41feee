//! The command line of `polder data`.

use super::values::path;
use super::{BASE_PORT_MAX, ConfigArgs, ConfirmArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DataArgs {
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: DataCommand,
}

#[derive(Subcommand, Debug)]
pub enum DataCommand {
    /// Turn a copy of a data directory into a separate cluster of one node, without the original's backups and alert receivers
    Clone(CloneArgs),
    /// Move a node's data into a folder of its data directory, so that the node is rebuilt from its peers
    SetAside(DirectoryArgs),
}

#[derive(Args, Debug)]
pub struct DirectoryArgs {
    /// The data directory [default: that of the configuration]
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub config: ConfigArgs,
}

#[derive(Args, Debug)]
pub struct CloneArgs {
    #[command(flatten)]
    pub directory: DirectoryArgs,
    /// The copy of another node's data directory, from which shards are taken if it has more of them (may be repeated)
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub with: Vec<PathBuf>,
    /// The clone's name [default: the original's, followed by -clone]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The clone's Redis port on 127.0.0.1; its other ports follow from it, as with `polder init`
    #[arg(long, value_name = "PORT", default_value_t = 6379, value_parser = clap::value_parser!(u16).range(1..=BASE_PORT_MAX))]
    pub base_port: u16,
    /// Let the shards that no copy has begin empty
    #[arg(long)]
    pub allow_missing: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
}
