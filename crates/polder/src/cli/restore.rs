//! The command line of `polder backup restore`.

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
    "namespace",
    "as",
    "replace",
    "users",
    "no_users",
    "replace_users",
    "master_keys",
    "subject_keys",
    "dry_run",
    "timeout",
];

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct RestoreArgs {
    /// The backup: a folder, or a URL such as s3://bucket/prefix. This command reads it, not the cluster
    #[arg(long, value_name = "URL", group = "action")]
    pub from: Option<String>,
    /// The time to restore: "10m ago", "2026-03-01 14:05" (local time), the same with a zone or an offset, RFC 3339, or Unix seconds
    /// [default: latest]
    #[arg(long, value_name = "TIME", value_parser = restore_time, allow_hyphen_values = true)]
    pub at: Option<RestoreTime>,
    #[command(flatten)]
    pub namespaces: Selections,
    /// Discard the data that the namespaces hold now
    #[arg(long)]
    pub replace: bool,
    /// Add the backup's users and roles that the cluster lacks [default: only without --namespace]
    #[arg(long)]
    pub users: bool,
    /// Leave users and roles alone
    #[arg(long, conflicts_with_all = ["users", "replace_users"])]
    pub no_users: bool,
    /// As --users, and also replace users and roles of the same name, except your own
    #[arg(long)]
    pub replace_users: bool,
    /// The master key of an encrypted backup: a file, awskms:KEY or vault:URL (may be repeated)
    #[arg(long = "master-key", value_name = "URL")]
    pub master_keys: Vec<String>,
    /// The subject keys of a backup that has them: a folder, or an S3 URL. Erased subjects are left out
    #[arg(long, value_name = "URL")]
    pub subject_keys: Option<String>,
    /// Show what would be restored, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Abort the restore if this command and the cluster lose contact for this long
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = timeout)]
    pub timeout: Duration,
    /// List the running restores
    #[arg(long, group = "action", conflicts_with_all = RESTORING)]
    pub list: bool,
    /// Cancel a running restore, and delete what it has loaded
    #[arg(long, value_name = "ID", group = "action", conflicts_with_all = RESTORING)]
    pub cancel: Option<u32>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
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
        let flag = |name: &'static str| Arg::new(name).long(name).value_name("NAME").action(ArgAction::Append);
        let namespace = flag("namespace").value_delimiter(',');
        command
            .arg(
                namespace.help("Restore only this namespace (may be repeated) [default: all, with users and policies]"),
            )
            .arg(flag("as").help("Give the preceding --namespace this name"))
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
