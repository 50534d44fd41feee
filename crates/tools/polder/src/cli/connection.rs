//! The flags of every command that asks a node: its address and the caller's credentials.

use super::values::{HttpAddress, path};
use clap::Args;
use std::path::PathBuf;

/// Flatten this into a command's arguments, and call `client()` on it.
#[derive(Args, Debug, Default)]
pub struct ConnectionArgs {
    /// The name of a stored profile, or the path of a profile's folder or file [env: POLDER_PROFILE]
    #[arg(long, value_name = "PROFILE", global = true, help_heading = HEADING)]
    pub profile: Option<String>,
    #[command(flatten)]
    pub settings: ConnectionSettings,
}

const HEADING: &str = "Connection";

/// What a profile stores. The ids have a prefix, so that subcommands can have fields of the same names.
#[derive(Args, Clone, Debug, Default)]
pub struct ConnectionSettings {
    /// HTTP address of any node, with https:// for TLS; of several, the first that answers [default: 127.0.0.1:9379] [env: POLDER_HTTP]
    #[arg(long, value_name = "ADDR", global = true, help_heading = HEADING, value_delimiter = ',', value_parser = HttpAddress::parse)]
    pub http: Vec<HttpAddress>,
    /// The cluster's CA; implies TLS [default: the system's CAs] [env: POLDER_CACERT]
    #[arg(id = "connection_cacert", long = "cacert", value_name = "FILE", global = true, help_heading = HEADING, value_parser = path())]
    pub cacert: Option<PathBuf>,
    /// Log in with this client certificate [env: POLDER_CERT]
    #[arg(id = "connection_cert", long = "cert", value_name = "FILE", global = true, help_heading = HEADING, value_parser = path())]
    pub cert: Option<PathBuf>,
    /// The key of the client certificate [default: the certificate's path, ending in .key] [env: POLDER_KEY]
    #[arg(id = "connection_key", long = "key", value_name = "FILE", global = true, help_heading = HEADING, value_parser = path())]
    pub key: Option<PathBuf>,
    /// Log in as this user, with the password in POLDER_PASSWORD or in a file [env: POLDER_LOGIN]
    #[arg(id = "connection_login", long = "login", value_name = "USER", global = true, help_heading = HEADING)]
    pub login: Option<String>,
    /// The file with that user's password [env: POLDER_LOGIN_PASSWORD_FILE]
    #[arg(id = "connection_password", long = "login-password-file", value_name = "FILE", global = true, help_heading = HEADING, value_parser = path())]
    pub password_file: Option<PathBuf>,
    /// Log in with the API token or JWT in this file, or put it in POLDER_TOKEN [env: POLDER_TOKEN_FILE]
    #[arg(id = "connection_token", long = "token-file", value_name = "FILE", global = true, help_heading = HEADING, value_parser = path())]
    pub token_file: Option<PathBuf>,
    /// The name or path of the profile that these settings come from.
    #[arg(skip)]
    pub origin: Option<String>,
}
