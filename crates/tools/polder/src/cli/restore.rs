//! The command line of `polder backup restore` and `drill`.

use super::ConnectionArgs;
use super::time::exact_time;
use super::values::duration;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use restore::Selection;
use std::time::Duration;

/// The flags that only a restore takes, and not `--list` or `--cancel`.
const RESTORING: [&str; 11] = [
    "at",
    "history",
    "namespace",
    "as",
    "replace",
    "users",
    "no_users",
    "replace_users",
    "master_keys",
    "subject_keys",
    "timeout",
];

/// The flags that a standby does not take: it follows all of a schedule, into an empty cluster.
const NOT_FOR_STANDBY: [&str; 7] = ["at", "namespace", "as", "replace", "dry_run", "list", "cancel"];

const WHAT: &str = "What to restore";
const USERS: &str = "Users and roles";
const STANDBY: &str = "Standby";
const RUNNING: &str = "Running restores";

/// The introduction of `--help`.
pub const ABOUT: &str = "\
Restore a backup into a running cluster, or keep a standby

This command reads the backup and sends it to the cluster, so start an empty cluster first if yours is lost.
With only --from, it restores all namespaces, users and policies at the newest time.

No data is overwritten without --replace, and clients see nothing until the restore is complete.
`polder backup list --from URL` shows the times that can be restored.";

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct RestoreArgs {
    /// Where the backups are: the folder or URL that was their --to. This machine must be able to read it
    #[arg(long, value_name = "URL", group = "action")]
    pub from: Option<String>,
    /// In place of --from: a node restores the --namespace from the destination of this job, as `polder backup status` lists it.
    /// A tenant's admin restores this way
    #[arg(long, value_name = "JOB", group = "action", requires = "namespace")]
    #[arg(conflicts_with_all = ["users", "replace_users", "master_keys", "subject_keys", "follow", "promote"])]
    pub backup: Option<u32>,
    #[command(flatten)]
    pub keys: BackupKeyArgs,
    /// Restore the data as it was at this time: "10m ago", "2026-03-01 14:05" (local time, or add a zone), RFC 3339, or Unix seconds
    /// [default: latest]
    #[arg(long, value_name = "TIME", value_parser = restore_time, allow_hyphen_values = true, help_heading = WHAT)]
    pub at: Option<RestoreTime>,
    /// If a cluster was copied or reverted, which of the histories that `polder backup list` names [default: this cluster's own]
    #[arg(long, value_name = "ID", conflicts_with_all = ["backup", "without_archive"], help_heading = WHAT)]
    pub history: Option<backup::HistoryId>,
    #[command(flatten)]
    pub namespaces: Selections,
    /// Delete what the restored namespaces hold now. Without this, a namespace that holds data is refused
    #[arg(long, help_heading = WHAT)]
    pub replace: bool,
    /// Add the backup's users and roles that the cluster lacks. This is the default unless you pass --namespace
    #[arg(long, help_heading = USERS)]
    pub users: bool,
    /// Restore no users or roles
    #[arg(long, conflicts_with_all = ["users", "replace_users"], help_heading = USERS)]
    pub no_users: bool,
    /// Like --users, and also overwrite users and roles of the same name, except your own
    #[arg(long, help_heading = USERS)]
    pub replace_users: bool,
    #[command(flatten)]
    pub confirm: super::ConfirmArgs,
    /// Give up if the cluster is unreachable for this long. It does not limit how long a restore takes
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = timeout)]
    pub timeout: Duration,
    /// Keep an empty cluster up to date with another cluster's backup schedule. Runs until stopped, and resumes where it was
    #[arg(long, conflicts_with_all = NOT_FOR_STANDBY, help_heading = STANDBY)]
    #[arg(conflicts_with_all = ["promote", "without_archive", "users", "no_users", "replace_users"])]
    pub follow: bool,
    /// Apply the rest of the backups at --from to the standby, and let it serve clients
    #[arg(long, conflicts_with_all = NOT_FOR_STANDBY, help_heading = STANDBY)]
    pub promote: bool,
    /// With --promote, in place of --from: use only the data that the standby has
    #[arg(long, group = "action", requires = "promote", conflicts_with_all = NOT_FOR_STANDBY, help_heading = STANDBY)]
    pub without_archive: bool,
    /// List the running restores, and show a standby's lag
    #[arg(long, group = "action", conflicts_with_all = RESTORING, conflicts_with = "dry_run", help_heading = RUNNING)]
    pub list: bool,
    /// Cancel the restore or standby with this ID from --list, and delete what it has loaded
    #[arg(long, value_name = "ID", group = "action", conflicts_with_all = RESTORING, help_heading = RUNNING)]
    pub cancel: Option<u32>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Args, Debug)]
pub struct BackupKeyArgs {
    /// For encrypted backups, the master key that they were written with: a file, awskms:KEY or vault:URL (may be repeated)
    #[arg(long = "master-key", value_name = "URL")]
    pub master_keys: Vec<String>,
    /// For backups that were taken with --subject-keys, the same folder or S3 URL. Erased subjects are left out
    #[arg(long, value_name = "URL")]
    pub subject_keys: Option<String>,
}

#[derive(Args, Debug)]
pub struct DrillArgs {
    /// Where the backups are [default: the destination of the cluster's latest job]
    #[arg(long, value_name = "URL")]
    pub from: Option<String>,
    /// Restore only this namespace (may be repeated) [default: all]
    #[arg(long = "namespace", value_name = "NAME", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// If a cluster was copied or reverted, which of the histories that `polder backup list` names [default: this cluster's own]
    #[arg(long, value_name = "ID")]
    pub history: Option<backup::HistoryId>,
    #[command(flatten)]
    pub keys: BackupKeyArgs,
    /// Give up if the cluster is unreachable for this long. If this command is killed, the cluster cleans up after this time
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = timeout)]
    pub timeout: Duration,
}

/// Milliseconds since 1970, or `None` for the latest time that the backup has.
#[derive(Clone, Copy, Debug)]
pub struct RestoreTime(pub Option<u64>);

fn restore_time(text: &str) -> Result<RestoreTime, String> {
    if ["latest", "now"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        return Ok(RestoreTime(None));
    }
    exact_time(text).map(Some).map(RestoreTime)
}

fn timeout(text: &str) -> Result<Duration, String> {
    let is_allowed =
        |timeout: &Duration| api::RESTORE_TIMEOUT_MS.contains(&timeout.as_millis().try_into().unwrap_or(0));
    Some(duration(text)?).filter(is_allowed).ok_or_else(|| "it must be between 1s and 1h".to_owned())
}

/// Each `--namespace` with the `--as` that follows it. The derived parser does not see the order of flags.
#[derive(Debug)]
pub struct Selections(pub Vec<Selection>);

impl Args for Selections {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str| {
            Arg::new(name).long(name).value_name("NAME").action(ArgAction::Append).help_heading(WHAT)
        };
        let namespace = flag("namespace").value_delimiter(',');
        command
            .arg(namespace.help("Restore only this namespace (may be repeated) [default: all]"))
            .arg(flag("as").help("Restore the --namespace before it as a copy with this name, and keep the original"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Selections::augment_args(command)
    }
}

impl FromArgMatches for Selections {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Selections, clap::Error> {
        let values = |flag| {
            let names = matches.get_many::<String>(flag).into_iter().flatten().map(|name| name.trim().to_owned());
            matches.indices_of(flag).into_iter().flatten().zip(names).collect::<Vec<_>>()
        };
        let invalid = |why: &str| clap::Error::raw(ErrorKind::ValueValidation, why);
        let sources = values("namespace");
        let mut targets = vec![None; sources.len()];
        for (position, name) in values("as") {
            // A single namespace leaves no doubt, wherever its new name stands.
            let preceding = sources.iter().rposition(|(at, _)| *at < position || sources.len() == 1);
            if preceding.is_none_or(|at| targets[at].replace(name).is_some()) {
                return Err(invalid("each --as needs a --namespace before it, as in --namespace default --as rescued"));
            }
        }
        let mut selections: Vec<Selection> = Vec::new();
        for ((_, source), target) in sources.into_iter().zip(targets) {
            let target = target.unwrap_or_else(|| source.clone());
            if selections.iter().any(|other| other.source == source || other.target == target) {
                return Err(invalid(
                    "a namespace is named twice; each can be restored once, and needs a name of its own",
                ));
            }
            selections.push(Selection { source, target });
        }
        Ok(Selections(selections))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Selections::from_arg_matches(matches).map(|selections| *self = selections)
    }
}
