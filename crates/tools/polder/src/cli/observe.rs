//! The command lines of `polder alerts`, `events`, `log-level` and `debug`.

use super::ConnectionArgs;
use super::time::time;
use super::values::{duration, node_id, path};
use api::{EVENTS_MAX, EventSeverity, LogLevel};
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum AlertsCommand {
    /// Show the pending and firing alerts, the silences and the receivers (the default)
    List,
    /// Show the rules with their thresholds
    Rules,
    /// Change a rule for the whole cluster
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Set {
        /// The rule, such as disk-filling
        rule: String,
        /// A number in the rule's unit; 90%, 250ms and 30d work where they fit it
        #[arg(long, value_name = "VALUE", group = "change", allow_hyphen_values = true)]
        threshold: Option<String>,
        /// How long the condition must hold before the alert fires, such as 5m
        #[arg(long = "for", value_name = "DURATION", value_parser = whole_seconds, group = "change")]
        duration: Option<Duration>,
        /// Turn the rule on
        #[arg(long, group = "change", conflicts_with = "disable")]
        enable: bool,
        /// Turn the rule off
        #[arg(long, group = "change")]
        disable: bool,
        /// Return to the defaults
        #[arg(long, group = "change")]
        reset: bool,
    },
    /// Send no new notifications about matching alerts for a while
    Silence {
        /// The rule, or `all`
        rule: String,
        /// Only the alerts about this node
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: Option<u64>,
        /// How long the silence lasts
        #[arg(long = "for", value_name = "DURATION", value_parser = whole_seconds, default_value = "1h")]
        duration: Duration,
        /// The reason
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
    /// End a silence
    Unsilence {
        /// Its ID, as `polder alerts` shows it
        id: u64,
    },
    /// Send a test notification to the receivers of the node that is asked; exits with 1 if one fails
    Test,
}

#[derive(Args, Debug)]
pub struct EventsArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// From this time on, such as 12h, 22:00 or 2026-03-01T22:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    pub since: Option<u64>,
    /// Before this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true, conflicts_with = "follow")]
    pub until: Option<u64>,
    /// Show at most this many events, the newest ones [default: 100, or 2000 with --since]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=i64::from(EVENTS_MAX)))]
    pub limit: Option<u32>,
    /// At least this severity: info, warning or error
    #[arg(long, value_name = "SEVERITY", value_parser = severity)]
    pub severity: Option<EventSeverity>,
    /// Only these events, such as leader-elected (may be repeated)
    #[arg(long = "kind", value_name = "NAME", value_delimiter = ',')]
    pub kinds: Vec<String>,
    /// Only the events of this node
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    pub node: Option<u64>,
    /// Keep printing new events
    #[arg(short, long)]
    pub follow: bool,
    /// Print JSON; with --follow, one event per line
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
pub struct LogLevelArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// off, error, warn, info, debug or trace; without it, the current levels are shown
    #[arg(value_name = "LEVEL", value_parser = log_level)]
    pub level: Option<LogLevel>,
    /// Only on this node [default: all]
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    pub node: Option<u64>,
    /// Return to the previous level after this time, such as 10m [default: when the node restarts]
    #[arg(long = "for", value_name = "DURATION", value_parser = whole_seconds, requires = "level")]
    pub duration: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Subcommand, Debug)]
pub enum DebugCommand {
    /// Write one archive with what a bug report needs from all reachable nodes, without data or secrets
    Bundle {
        /// The file to write [default: polder-debug-TIME.tar.gz]
        #[arg(short, long, value_name = "FILE", value_parser = path())]
        out: Option<PathBuf>,
    },
}

fn whole_seconds(text: &str) -> Result<Duration, String> {
    Some(duration(text)?).filter(|time| time.subsec_nanos() == 0).ok_or_else(|| "write whole seconds".to_owned())
}

fn severity(text: &str) -> Result<EventSeverity, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "info" => Ok(EventSeverity::Info),
        "warn" | "warning" => Ok(EventSeverity::Warning),
        "error" => Ok(EventSeverity::Error),
        _ => Err("write info, warning or error".to_owned()),
    }
}

fn log_level(text: &str) -> Result<LogLevel, String> {
    let name = text.trim().to_ascii_lowercase().replace("warning", "warn");
    serde_json::from_value(name.into()).map_err(|_| "write off, error, warn, info, debug or trace".to_owned())
}
