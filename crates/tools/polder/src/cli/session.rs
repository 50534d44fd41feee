//! The command line of `polder session`.

use super::ConnectionArgs;
use super::values::duration;
use api::SessionData;
use clap::{ArgGroup, Args, Subcommand};

#[derive(Args, Debug)]
pub struct SessionArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// The etcd namespace of the sessions [default: sessions]
    #[arg(long, value_name = "NAME", global = true)]
    pub namespace: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: SessionCommand,
}

#[derive(Subcommand, Debug)]
pub enum SessionCommand {
    /// List live sessions
    List {
        /// Only the sessions of this user of the application
        #[arg(value_name = "USER")]
        owner: Option<String>,
        /// How many sessions to show at most
        #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Continue a listing after this handle
        #[arg(long, value_name = "HANDLE")]
        after: Option<String>,
    },
    /// Show a session and its data, without extending it
    Show {
        /// Its handle, as `polder session list` shows it
        handle: String,
    },
    /// Create a session, and print its id
    Create(NewSessionArgs),
    /// Revoke one session, or all sessions of a user
    #[command(group = ArgGroup::new("sessions").required(true))]
    Revoke {
        /// The session's handle; exits with 2 if there is no such session
        #[arg(group = "sessions")]
        handle: Option<String>,
        /// Revoke all sessions of this user of the application
        #[arg(long, value_name = "USER", group = "sessions")]
        all: Option<String>,
        /// With --all, keep the session with this handle
        #[arg(long, value_name = "HANDLE", conflicts_with = "handle")]
        except: Option<String>,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
}

#[derive(Args, Debug)]
pub struct NewSessionArgs {
    /// The user of the application; without one, the session is anonymous
    #[arg(value_name = "USER")]
    pub owner: Option<String>,
    /// A description for listings
    #[arg(long, value_name = "TEXT")]
    pub label: Option<String>,
    /// The session's data [default: {}]
    #[arg(long, value_name = "JSON", value_parser = data)]
    pub data: Option<SessionData>,
    /// End it this long after its last use [default: 30m]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub idle_timeout: Option<u64>,
    /// End it this long after its creation [default: 24h, or a longer idle timeout]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub absolute_timeout: Option<u64>,
    /// Revoke the user's oldest sessions beyond this number
    #[arg(long, value_name = "N", requires = "owner")]
    pub max_sessions: Option<u32>,
    /// Fail at --max-sessions instead
    #[arg(long, requires = "max_sessions")]
    pub no_evict: bool,
}

fn data(text: &str) -> Result<SessionData, String> {
    SessionData::parse(text.as_bytes()).map_err(|error| format!("not JSON: {error}"))
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    let timeout = duration(text)?;
    if timeout.subsec_nanos() == 0 { Ok(timeout.as_secs()) } else { Err("give whole seconds".to_owned()) }
}
