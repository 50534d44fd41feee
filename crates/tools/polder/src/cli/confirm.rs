//! The flags of a command that cannot be undone.

use clap::Args;

#[derive(Args, Clone, Copy, Debug)]
pub struct ConfirmArgs {
    /// Show which data this would reach, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// On a terminal, do not show that and ask first
    #[arg(long, short)]
    pub yes: bool,
}
