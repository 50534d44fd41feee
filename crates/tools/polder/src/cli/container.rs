//! The command lines of `polder container` and `polder health`.

use super::values::{duration, path};
use super::{ConfigArgs, ConnectionArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

const PASSWORD_HELP: &str = "The password is generated at the first start, unless POLDER_PASSWORD holds one or \
                             POLDER_PASSWORD_FILE names a file with one.";

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, after_help = PASSWORD_HELP)]
pub struct ContainerArgs {
    #[command(subcommand)]
    pub command: Option<ContainerCommand>,
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// More names and addresses for the node's certificate, such as the container's name or its host's
    #[arg(long, value_name = "HOSTS", env = "POLDER_EXTRA_HOSTS")]
    pub extra_hosts: Vec<String>,
    /// How long the node's certificate is valid; it is renewed after two thirds of that [default: 730d]
    #[arg(long, value_name = "DURATION", env = "POLDER_CERTIFICATE_LIFETIME", value_parser = duration)]
    pub certificate_lifetime: Option<Duration>,
    #[command(flatten)]
    pub config: ConfigArgs,
}

#[derive(Args, Debug)]
pub struct VolumeArgs {
    /// The folder for the node's data, certificates and password
    #[arg(long, value_name = "DIR", env = "POLDER_VOLUME", default_value = "/var/lib/polder", value_parser = path())]
    pub volume: PathBuf,
    /// The folder with the CA and the password that the nodes of a cluster share, from `polder container prepare` [default: the volume]
    #[arg(long, value_name = "DIR", env = "POLDER_SECRETS", value_parser = path())]
    pub secrets: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
pub enum ContainerCommand {
    /// Print the CA's certificate, which TLS clients have to trust
    Ca(VolumeArgs),
    /// Print root's password
    Password(VolumeArgs),
    /// Create the CA and the password of a cluster unless they exist, and start no node
    #[command(after_help = PASSWORD_HELP)]
    Prepare {
        #[command(flatten)]
        volume: VolumeArgs,
        /// Also write the CA's certificate to this file, for clients that must not see the secrets
        #[arg(long, value_name = "FILE", value_parser = path())]
        export_ca: Option<PathBuf>,
    },
    /// Create the viewer `prometheus` and write an API token for it, unless the file has one that works
    MetricsToken {
        /// The file; it is readable by all users, so give it a volume of its own
        #[arg(value_name = "FILE", value_parser = path())]
        file: PathBuf,
        #[command(flatten)]
        connection: Box<ConnectionArgs>,
    },
}

#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Ask only whether the node answers, not whether it is ready to serve
    #[arg(long)]
    pub live: bool,
    /// Ask only whether the node can serve clients, even if some shards have no leader
    #[arg(long, conflicts_with = "live")]
    pub serving: bool,
    /// How long to wait for the answer
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = duration)]
    pub timeout: Duration,
    /// The volume of `polder container`, whose node is not ready while it sets the default user's password
    #[arg(long, value_name = "DIR", env = "POLDER_VOLUME", default_value = "/var/lib/polder", value_parser = path())]
    pub volume: PathBuf,
    #[command(flatten)]
    pub config: ConfigArgs,
}
