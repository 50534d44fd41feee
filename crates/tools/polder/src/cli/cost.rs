//! The command line of `polder cost`.

use super::GroupArgs;
use super::calendar::month;
use super::time::lookback;
use super::values::{byte_count, path};
use api::Month;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum CostCommand {
    /// Start recording the usage of each namespace and user
    Enable,
    /// Stop recording; the records stay
    Disable,
    /// Show a month's usage and cost by namespace and user
    Report {
        /// The month in UTC, such as 2026-03 or "Mar 2026" [default: this one]
        #[arg(long, value_parser = month)]
        month: Option<Month>,
        #[command(flatten)]
        listing: CostListingArgs,
    },
    /// List the hourly records
    Usage {
        /// From this time on, such as 7d, yesterday or 2026-03-01
        #[arg(long, alias = "last", value_name = "TIME", default_value = "24h", value_parser = lookback, allow_hyphen_values = true)]
        since: Duration,
        #[command(flatten)]
        listing: CostListingArgs,
    },
    /// Show the price sheets, or set one
    Prices {
        /// A CSV file with the columns `resource` and `price`
        #[arg(value_parser = path(), conflicts_with = "remove")]
        file: Option<PathBuf>,
        /// The first month to which the sheet applies [default: this one]
        #[arg(long, value_parser = month)]
        month: Option<Month>,
        #[command(flatten)]
        edit: CostEditArgs,
    },
    /// Show the real bills, or give one to be divided by usage
    Bill {
        /// What the cluster cost in the month
        #[arg(allow_negative_numbers = true, requires = "month", conflicts_with = "remove")]
        amount: Option<String>,
        /// The month, such as 2026-03 or "Mar 2026"
        #[arg(long, required_if_eq("remove", "true"), value_parser = month)]
        month: Option<Month>,
        #[command(flatten)]
        edit: CostEditArgs,
    },
    /// Show how much of each monthly budget is spent, or set one
    Budget {
        /// The namespace
        #[arg(required_if_eq("remove", "true"))]
        namespace: Option<String>,
        /// Its monthly budget
        #[arg(allow_negative_numbers = true, conflicts_with = "remove")]
        amount: Option<String>,
        #[command(flatten)]
        edit: CostEditArgs,
    },
    /// Suggest savings, each with its evidence
    Advise {
        /// Consider the usage from this time on [default: 7d]
        #[arg(long, alias = "last", value_name = "TIME", value_parser = lookback, allow_hyphen_values = true)]
        since: Option<Duration>,
        /// Ignore smaller prefixes, and less traffic between zones in a month [default: 100MiB]
        #[arg(long, value_name = "SIZE", value_parser = byte_count)]
        min_size: Option<u64>,
    },
}

#[derive(Args, Debug)]
pub struct CostListingArgs {
    /// Only this namespace
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The output format
    #[arg(long, value_enum, default_value_t = CostFormat::Table)]
    pub format: CostFormat,
}

#[derive(Args, Debug)]
pub struct CostEditArgs {
    /// The currency, such as EUR
    #[arg(long, value_name = "CODE")]
    pub currency: Option<String>,
    /// Remove the entry
    #[arg(long)]
    pub remove: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CostFormat {
    Table,
    Csv,
    Json,
}

impl GroupArgs<CostCommand> {
    /// Whether `--json` or `--format json` was given.
    pub fn wants_json(&self) -> bool {
        match &self.command {
            CostCommand::Report { listing, .. } | CostCommand::Usage { listing, .. } => {
                self.json || listing.format == CostFormat::Json
            }
            _ => self.json,
        }
    }
}
