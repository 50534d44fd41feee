//! The command lines of `polder user` and `polder role`.

use super::values::{duration, path};
use api::Right;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum UserCommand {
    /// Create a user; on a terminal, its password is asked for
    Create {
        /// No spaces, : or /
        name: String,
        /// Give it this role (may be repeated)
        #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
        roles: Vec<String>,
        /// The namespace of its logins on the Redis ports that name none
        #[arg(long, value_name = "NAMESPACE")]
        home: Option<String>,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// List all users, also those of etcd's auth API (the default)
    List,
    /// Show a user's roles, credentials and own rules
    Show {
        /// The user
        name: String,
    },
    /// Give roles to a user
    Grant {
        /// The user
        name: String,
        /// The roles
        #[arg(value_name = "ROLE", required = true, value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Take roles from a user; its open connections lose them too
    Revoke {
        /// The user
        name: String,
        /// The roles
        #[arg(value_name = "ROLE", required = true, value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Choose the namespace of a user's logins on the Redis ports that name none
    Home {
        /// The user
        name: String,
        /// The namespace
        #[arg(required_unless_present = "remove")]
        namespace: Option<String>,
        /// Remove the home, so that the user's roles decide
        #[arg(long, conflicts_with = "namespace")]
        remove: bool,
    },
    /// Replace a user's password, or your own; on a terminal, it is asked for
    Password {
        /// The user [default: the one given with --login]
        name: Option<String>,
        #[command(flatten)]
        password: PasswordArgs,
        /// Keep the current passwords valid as well, for a rotation
        #[arg(long, requires = "name", conflicts_with = "no_password")]
        add: bool,
    },
    /// Forbid a user to log in, and end its connections
    Disable {
        /// The user
        name: String,
    },
    /// Let a disabled user log in again
    Enable {
        /// The user
        name: String,
    },
    /// Delete a user with its API tokens, and end its connections
    Delete {
        /// The user
        name: String,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
    /// Create, list and revoke API tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Revoke client certificates in the whole cluster
    #[command(subcommand)]
    Cert(UserCertCommand),
    /// Show who your credentials belong to, and your roles and rights
    Whoami,
}

#[derive(Args, Debug)]
#[group(multiple = false)]
pub struct PasswordArgs {
    /// Read the new password from this file
    #[arg(id = "new_password_file", long = "password-file", value_name = "FILE", value_parser = path())]
    pub file: Option<PathBuf>,
    /// Read the new password from standard input
    #[arg(long = "password-stdin")]
    pub stdin: bool,
    /// No password: the user logs in by certificate or API token only
    #[arg(long)]
    pub no_password: bool,
}

#[derive(Subcommand, Debug)]
pub enum TokenCommand {
    /// Create a token that logs in as a user; it is printed once
    Create {
        /// The user
        user: String,
        /// What it is for, without spaces
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        label: String,
        /// How long it is valid, such as 12h or 90d [default: it does not expire]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// List the tokens of all users, or of one
    List {
        /// The user
        user: Option<String>,
    },
    /// Revoke a token, and end its connections
    Revoke {
        /// Its identifier, or the token itself
        id: String,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
}

#[derive(Subcommand, Debug)]
pub enum UserCertCommand {
    /// Refuse a client certificate on every node, and end its connections
    Revoke {
        /// The certificate's file, or its serial number in hexadecimal
        #[arg(value_name = "FILE|SERIAL")]
        certificate: String,
    },
    /// Accept a revoked certificate again
    Restore {
        /// The certificate's file, or its serial number in hexadecimal
        #[arg(value_name = "FILE|SERIAL")]
        certificate: String,
    },
    /// List the serial numbers of the revoked certificates
    List,
}

#[derive(Subcommand, Debug)]
pub enum RoleCommand {
    /// Create a role that gives access to data, admin rights, or both
    #[command(group = ArgGroup::new("grants").required(true).multiple(true).args(["access", "rules", "rights"]))]
    Create {
        /// Letters, digits, dots, - and _
        name: String,
        #[command(flatten)]
        grants: GrantArgs,
    },
    /// List all roles (the default)
    List,
    /// Show what a role gives, and who holds it
    Show {
        /// The role
        name: String,
    },
    /// Change a role, also for open connections; omitted options keep their values, but --rules without --access replaces all rules
    #[command(group = ArgGroup::new("change").required(true).multiple(true).args(["namespaces", "access", "rules", "rights", "no_rights"]))]
    Set {
        /// The role
        name: String,
        #[command(flatten)]
        grants: GrantArgs,
        /// Remove its admin rights
        #[arg(long, conflicts_with = "rights")]
        no_rights: bool,
    },
    /// Delete a role, and take it from its holders
    Delete {
        /// The role
        name: String,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
}

#[derive(Args, Debug)]
pub struct GrantArgs {
    /// A namespace to which the role's rules apply, or * for all (may be repeated)
    #[arg(long = "namespace", value_name = "NAME", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Allow the commands of the built-in role reader or writer
    #[arg(long, value_name = "KIND")]
    pub access: Option<DataAccess>,
    /// With --access, only keys that match this glob pattern (may be repeated) [default: *]
    #[arg(long = "keys", value_name = "PATTERN", requires = "access")]
    pub keys: Vec<String>,
    /// With --access, only channels that match this glob pattern (may be repeated) [default: *, but none with --keys]
    #[arg(long = "channels", value_name = "PATTERN", requires = "access")]
    pub channels: Vec<String>,
    /// Rules about keys, channels and commands as in ACL SETUSER, applied after --access: '~app:* +@read -keys'
    #[arg(long, value_name = "RULES", allow_hyphen_values = true)]
    pub rules: Vec<String>,
    /// An admin right: view, operate, audit or admin for the cluster, or manage for the role's namespaces (may be repeated)
    #[arg(long = "right", value_name = "RIGHT", value_delimiter = ',', value_parser = right)]
    pub rights: Vec<Right>,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataAccess {
    /// Read keys and subscribe
    Read,
    /// Also write keys, publish and run scripts
    Write,
}

fn right(text: &str) -> Result<Right, &'static str> {
    serde_json::from_value(text.trim().to_lowercase().into()).map_err(|_| "write view, operate, audit, admin or manage")
}
