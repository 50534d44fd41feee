//! The command line of `polder backup`.

use super::ConnectionArgs;
use super::values::{byte_count, duration};
use clap::{Args, Subcommand};
use std::time::Duration;

#[derive(Args, Debug)]
pub struct BackupArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: BackupCommand,
}

#[derive(Subcommand, Debug)]
pub enum BackupCommand {
    /// Take one backup; it goes on in the cluster if this command is interrupted
    Create(JobArgs),
    /// Take full backups regularly and archive the log, so that any time can be restored; replaces the running schedule
    Schedule {
        #[command(flatten)]
        job: JobArgs,
        /// The time between full backups
        #[arg(long, alias = "every", value_name = "DURATION", value_parser = duration, default_value = "1d")]
        full_every: Duration,
        /// How far back every time stays restorable
        #[arg(long, alias = "retention", value_name = "DURATION", value_parser = duration, default_value = "7d")]
        keep: Duration,
    },
    /// Show the running and the recent jobs; exits with 1 if a running one has a problem
    Status,
    /// Stop a backup or the schedule; what it has written stays
    Stop {
        /// The job's ID [default: the only running job]
        id: Option<u32>,
    },
    /// Show the times that can be restored; with --from, no cluster is needed
    List {
        /// Where the backups are [default: the destination of the cluster's latest job]
        #[arg(long, alias = "to", value_name = "URL")]
        from: Option<String>,
    },
    /// Read and check every object; with --from, no cluster is needed
    Verify {
        /// Where the backups are [default: the destination of the cluster's latest job]
        #[arg(long, alias = "to", value_name = "URL")]
        from: Option<String>,
        /// A master key of an encrypted backup: a file, awskms:ID or vault:URL (may be repeated)
        #[arg(long = "master-key", value_name = "URL")]
        master_keys: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub struct JobArgs {
    /// A folder that all nodes share, or s3://BUCKET/PREFIX[?endpoint=URL&region=NAME&credentials=FILE]
    #[arg(long, value_name = "URL")]
    pub to: String,
    /// Only this namespace (may be repeated) [default: all]
    #[arg(long = "namespace", value_name = "NAME", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Encrypt with this master key, which all nodes can open: a file, awskms:ID or vault:URL [default: the nodes' own, if they have one]
    #[arg(long, value_name = "URL")]
    pub master_key: Option<String>,
    /// Do not encrypt, although the nodes are encrypted
    #[arg(long, conflicts_with = "master_key")]
    pub no_encryption: bool,
    /// Seal each data subject's records with a key of its own, which an erasure destroys. The keys are kept in this folder or S3 prefix,
    /// apart from the backups [default: the place that was named last]
    #[arg(long, value_name = "URL")]
    pub subject_keys: Option<String>,
    /// The region that the destination is in; namespaces with a region constraint need it
    #[arg(long, value_name = "REGION")]
    pub region: Option<String>,
    /// Do not compress
    #[arg(long)]
    pub no_compression: bool,
    /// Read at most this much per second, such as 50MiB [default: no limit, but pauses while clients are busy]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub rate: Option<u64>,
    /// Return once the job has started
    #[arg(long, alias = "no-wait")]
    pub detach: bool,
}

fn rate(text: &str) -> Result<u64, String> {
    byte_count(text.trim().trim_end_matches("/s"))
}
