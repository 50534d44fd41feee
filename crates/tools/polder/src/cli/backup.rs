//! The command line of `polder backup`.

use super::RestoreArgs;
use super::quota::{Limit, size};
use super::values::{byte_count, duration};
use clap::{Args, Subcommand};
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum BackupCommand {
    /// Take one backup; it continues in the cluster if this command is interrupted
    Create {
        /// A folder that all nodes share, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or s3://BUCKET/PREFIX[?endpoint=URL&region=NAME&credentials=FILE]
        #[arg(long, value_name = "URL")]
        to: String,
        #[command(flatten)]
        job: JobArgs,
    },
    /// Start or change continuous backups; omitted options keep their values, and defaults apply only to a new schedule
    Schedule(ScheduleArgs),
    /// Restore a backup into a running cluster, or keep a standby
    #[command(long_about = super::restore::ABOUT)]
    Restore(Box<RestoreArgs>),
    /// Rehearse a restore in scratch namespaces, compare it with the live data, and clean up; exits with 1 if it fails
    Drill(super::DrillArgs),
    /// Show the running and the recent jobs; exits with 1 if a running one has a problem, or the backups have forked
    Status,
    /// Stop the schedule, and keep its options for `resume`
    Pause,
    /// Continue a paused schedule with a full backup; one that came with a restore needs a new --to
    Resume(ScheduleArgs),
    /// Accept that a copy of the cluster, or the cluster before a revert, has written to its destination; ends the alert backup-forked
    DismissFork,
    /// List what must be kept outside the cluster to rebuild it, or gather that in a folder
    Kit(super::KitArgs),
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
    /// Make existing backups readable with a new master key or key version, so that the old one can be retired
    Rewrap {
        /// Where the backups are [default: the destination of the cluster's latest job]
        #[arg(long, alias = "to", value_name = "URL")]
        from: Option<String>,
        /// The new master key: a file, awskms:ID or vault:URL
        #[arg(long, value_name = "URL")]
        master_key: String,
        /// A master key that the backups need so far (may be repeated); older versions of the new key need not be named
        #[arg(long = "previous-key", value_name = "URL")]
        previous_keys: Vec<String>,
    },
    /// Read and check every object; with --from, no cluster is needed
    Verify {
        /// Where the backups are [default: the destination of the cluster's latest job]
        #[arg(long, alias = "to", value_name = "URL")]
        from: Option<String>,
        /// A master key of an encrypted backup: a file, awskms:ID or vault:URL (may be repeated)
        #[arg(long = "master-key", value_name = "URL")]
        master_keys: Vec<String>,
        /// Also check the subject keys at this URL [default: the cluster's, unless --from is given]
        #[arg(long, value_name = "URL")]
        subject_keys: Option<String>,
    },
}

#[derive(Args, Debug)]
pub struct ScheduleArgs {
    /// A folder that all nodes share, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or s3://BUCKET/PREFIX[?endpoint=URL&region=NAME&credentials=FILE]; a new schedule needs it
    #[arg(long, value_name = "URL")]
    pub to: Option<String>,
    /// The time between full backups [default: 1d]
    #[arg(long, alias = "every", value_name = "DURATION", value_parser = duration)]
    pub full_every: Option<Duration>,
    /// How far back every time stays restorable; a shorter span applies after a day [default: 7d]
    #[arg(long, alias = "retention", value_name = "DURATION", value_parser = duration)]
    pub keep: Option<Duration>,
    /// Apply a shorter --keep at once, and delete older backups
    #[arg(long)]
    pub skip_grace: bool,
    /// The time between uploads of the log, from 1s to 5m; a lost cluster loses about that much [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub interval: Option<Duration>,
    /// How often the schedule reads its archive as a restore would [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub prove_every: Option<Duration>,
    /// How much it reads for that each time [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = byte_count)]
    pub proof_budget: Option<u64>,
    #[command(flatten)]
    pub job: JobArgs,
    /// Undo an earlier --namespace
    #[arg(long, conflicts_with = "namespaces")]
    pub all_namespaces: bool,
    /// Encrypt with the nodes' own master keys; undoes --no-encryption and --master-key
    #[arg(long, conflicts_with_all = ["master_key", "no_encryption"])]
    pub encryption: bool,
    /// Undo an earlier --no-compression
    #[arg(long, conflicts_with = "no_compression")]
    pub compression: bool,
    #[command(flatten)]
    pub confirm: super::ConfirmArgs,
}

#[derive(Args, Debug)]
pub struct JobArgs {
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
    /// Read at most this much per second, such as 50MiB, or `none` [default: no limit, but pauses while clients are busy]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub rate: Option<Limit>,
    /// Return once the job has started
    #[arg(long, alias = "detach")]
    pub no_wait: bool,
}
