//! The command line of `polder backup kit`.

use super::values::path;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct KitArgs {
    /// Write the kit to this folder, which must be new or empty [default: only list what to keep]
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub out: Option<PathBuf>,
    /// Add the CA in this folder, such as the folder `ca` of `polder init`; it must be one that the cluster trusts
    #[arg(long, value_name = "DIR", requires = "out", value_parser = path())]
    pub ca_dir: Option<PathBuf>,
    /// Add this key file; it must be one that a node or a backup uses (may be repeated)
    #[arg(long = "master-key", value_name = "FILE", requires = "out")]
    pub master_keys: Vec<String>,
}
