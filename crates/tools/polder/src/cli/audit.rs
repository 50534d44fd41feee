//! The command line of `polder audit`.

use super::ConnectionArgs;
use super::time::time;
use super::values::{byte_count, duration, path};
use audit::{Category, Outcome};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Debug)]
pub struct AuditArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON; records as JSON Lines
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: AuditCommand,
}

#[derive(Subcommand, Debug)]
pub enum AuditCommand {
    /// Show whether the log is on, its size, its retention and its rules
    Status,
    /// Turn the log on for all nodes
    Enable,
    /// Turn the log off; its records stay until retention removes them
    Disable,
    /// Print the records that match, oldest first
    Query {
        #[command(flatten)]
        filter: FilterArgs,
        /// Stop after this many records
        #[arg(short = 'n', long, value_name = "N")]
        limit: Option<u64>,
        /// The output format [default: text]
        #[arg(long, ignore_case = true, conflicts_with = "json")]
        format: Option<RecordFormat>,
    },
    /// Print the latest records that match
    Tail {
        #[command(flatten)]
        filter: FilterArgs,
        /// The number of records
        #[arg(short = 'n', long = "limit", alias = "lines", value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=i64::from(api::AUDIT_PAGE_MAX)))]
        lines: u32,
        /// Keep printing new records
        #[arg(short, long)]
        follow: bool,
    },
    /// Write all records; as JSON Lines they come with a signed checkpoint, and can be verified
    Export {
        /// The file to write [default: standard output]
        #[arg(short, long, value_name = "FILE", value_parser = path())]
        out: Option<PathBuf>,
        /// The output format [default: csv for a file that ends in .csv, otherwise jsonl]
        #[arg(long, ignore_case = true, conflicts_with = "json")]
        format: Option<RecordFormat>,
        /// Only the records after this sequence number, to continue an earlier export
        #[arg(long, value_name = "SEQ")]
        after: Option<u64>,
    },
    /// Check that no record was changed, removed, added or reordered; with files, no cluster is needed
    Verify {
        /// Exports in JSON Lines, oldest first, or - for standard input [default: the log of the running cluster]
        #[arg(value_name = "FILE", value_parser = path())]
        files: Vec<PathBuf>,
        /// The key from `polder audit key`, or a file that holds it
        #[arg(long, value_name = "KEY")]
        public_key: String,
        /// A file of checkpoints that were kept elsewhere (may be repeated)
        #[arg(long = "checkpoints", alias = "checkpoint", value_name = "FILE", value_parser = path())]
        checkpoints: Vec<PathBuf>,
    },
    /// Print a signed checkpoint as one line of JSON, to keep outside the cluster
    Checkpoint,
    /// Print the public key that verifies checkpoints
    Key,
    /// Choose which reads and writes are recorded
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Change how much the log keeps
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Retention {
        /// Remove older records, such as 90d; m means minutes
        #[arg(long, value_name = "DURATION", value_parser = duration, group = "change")]
        max_age: Option<Duration>,
        /// Remove the oldest records while the log is larger, such as 4GiB
        #[arg(long, value_name = "SIZE", value_parser = byte_count, group = "change")]
        max_size: Option<u64>,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
}

#[derive(Subcommand, Debug)]
pub enum RuleCommand {
    /// Add a rule, and turn the log on
    #[command(group = ArgGroup::new("access").required(true).multiple(true))]
    Add {
        /// Only in this namespace [default: all]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
        /// Only keys that match this glob pattern, such as 'payment:*' [default: all]
        #[arg(long, value_name = "PATTERN")]
        keys: Option<String>,
        /// Record reads
        #[arg(long, group = "access")]
        reads: bool,
        /// Record writes
        #[arg(long, group = "access")]
        writes: bool,
    },
    /// List the rules
    List,
    /// Remove a rule
    Remove {
        /// Its ID, from `polder audit rule list`
        id: u64,
    },
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordFormat {
    /// One line for each record, for people
    Text,
    /// JSON Lines
    #[value(alias = "json", alias = "ndjson")]
    Jsonl,
    /// CSV with a header
    Csv,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Filters")]
pub struct FilterArgs {
    /// From this time on: 2h, "3 days ago", yesterday, 14:30, 2026-01-31, "2026-01-31 14:30" (local time), or RFC 3339
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    pub since: Option<u64>,
    /// Before this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    pub until: Option<u64>,
    /// Of this user (may be repeated)
    #[arg(long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// With this action, such as login, set, acl or create-namespace (may be repeated)
    #[arg(long = "action", value_name = "ACTION", value_delimiter = ',')]
    pub actions: Vec<String>,
    /// In this namespace (may be repeated)
    #[arg(long = "namespace", value_name = "NAME", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Of this category (may be repeated)
    #[arg(long = "category", value_name = "CATEGORY", value_delimiter = ',', ignore_case = true, value_parser = one_of(Category::NAMES, Category::named))]
    pub categories: Vec<Category>,
    /// With this outcome (may be repeated)
    #[arg(long = "outcome", value_name = "OUTCOME", value_delimiter = ',', ignore_case = true, value_parser = one_of(Outcome::NAMES, Outcome::named))]
    pub outcomes: Vec<Outcome>,
    /// With a key that matches this glob pattern
    #[arg(long, value_name = "PATTERN")]
    pub keys: Option<String>,
}

fn one_of<T: Clone + Send + Sync + 'static>(
    names: &'static [&'static str],
    named: fn(&str) -> Option<T>,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(names).try_map(move |name| named(&name.to_lowercase()).ok_or("no such value"))
}
