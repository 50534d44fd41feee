//! The arguments of `polder slow`.

use super::ConnectionArgs;
use clap::Args;

#[derive(Args, Debug)]
pub struct SlowArgs {
    /// How many requests to show
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Show the slowest first, instead of the newest
    #[arg(long)]
    pub slowest: bool,
    /// Only the requests of this namespace
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Only the requests whose trace ID begins with this, such as the ID in a log line
    #[arg(long, value_name = "ID")]
    pub trace: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}
