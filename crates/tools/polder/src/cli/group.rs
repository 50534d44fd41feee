//! The arguments that groups of admin commands share.

use super::ConnectionArgs;
use clap::{Args, Subcommand};

/// A group that needs a subcommand.
#[derive(Args, Debug)]
pub struct GroupArgs<C: Subcommand> {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: C,
}

/// A group that prints a listing when it has no subcommand.
#[derive(Args, Debug)]
pub struct ListingArgs<C: Subcommand> {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: Option<C>,
}
