//! The command line of `polder service`.

use super::ConnectionArgs;
use super::values::duration;
use api::ServiceHealth;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use std::time::Duration;

#[derive(Args, Debug)]
pub struct ServiceArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// One of registry.namespaces [default: the first]
    #[arg(long, value_name = "NAME", global = true)]
    pub namespace: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: Option<ServiceCommand>,
}

#[derive(Subcommand, Debug)]
pub enum ServiceCommand {
    /// List the services, and count their instances by health (the default)
    List {
        /// Read the node's own copy, which needs no majority
        #[arg(long)]
        stale: bool,
    },
    /// Show the instances of a service, and their checks
    Show {
        /// The service
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Only the instances in this state: passing, warning, critical or maintenance
        #[arg(long, value_name = "STATE", value_parser = health)]
        health: Option<ServiceHealth>,
        /// Read the node's own copy, which needs no majority
        #[arg(long)]
        stale: bool,
    },
    /// Register an instance, or replace the one with the same node and ID
    Register(Box<RegisterArgs>),
    /// Remove an instance with its checks
    Deregister {
        /// The instance's ID, as `polder service show` prints it
        id: String,
        /// Its node; needed if several nodes have the ID
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Take an instance or a whole node out of rotation, or put it back
    #[command(group = ArgGroup::new("subject").required(true).multiple(true))]
    Maintenance {
        /// The instance's ID; without it, every instance of --node
        #[arg(group = "subject")]
        id: Option<String>,
        /// The node; needed if several nodes have the ID
        #[arg(long, value_name = "NODE", group = "subject")]
        node: Option<String>,
        /// The reason
        #[arg(long, value_name = "TEXT", conflicts_with = "end")]
        reason: Option<String>,
        /// End the maintenance
        #[arg(long)]
        end: bool,
    },
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("probe").multiple(true).args(["check_http", "check_tcp", "check_grpc"]))]
#[command(group = ArgGroup::new("check").multiple(true).args(["check_http", "check_tcp", "check_grpc", "check_ttl"]))]
pub struct RegisterArgs {
    /// The service
    pub name: String,
    /// Where the instance listens [default: this machine's address, as the node sees it]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = host_and_port)]
    pub address: Option<(String, Option<u16>)>,
    /// Its port, unless --address has one
    #[arg(long)]
    pub port: Option<u16>,
    /// Unique on its node [default: the service's name]
    #[arg(long)]
    pub id: Option<String>,
    /// The registry's name for its host [default: named after the address]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// A tag (may be repeated)
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
    /// Metadata (may be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub meta: Vec<(String, String)>,
    /// Its share of DNS answers [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub weight: Option<u16>,
    /// Check it with a GET of this URL
    #[arg(long, value_name = "URL", help_heading = CHECKS)]
    pub check_http: Option<String>,
    /// Check it by connecting to this address
    #[arg(long, value_name = "HOST:PORT", help_heading = CHECKS)]
    pub check_tcp: Option<String>,
    /// Check it through gRPC's health service
    #[arg(long, value_name = "HOST:PORT[/SERVICE]", help_heading = CHECKS)]
    pub check_grpc: Option<String>,
    /// Expect a heartbeat on the Consul port this often
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = CHECKS)]
    pub check_ttl: Option<Duration>,
    /// The time between two probes [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "probe", help_heading = CHECKS)]
    pub interval: Option<Duration>,
    /// How long a probe may take [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "probe", help_heading = CHECKS)]
    pub timeout: Option<Duration>,
    /// Remove the instance once a check has been critical for this long, at least 1m [default: never]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "check", help_heading = CHECKS)]
    pub deregister_after: Option<Duration>,
}

const CHECKS: &str = "Health checks";

fn health(text: &str) -> Result<ServiceHealth, String> {
    let name = text.trim().to_ascii_lowercase();
    serde_json::from_value(name.into()).map_err(|_| "write passing, warning, critical or maintenance".to_owned())
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, such as version=1.4")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// An IPv6 address with a port needs brackets.
fn host_and_port(text: &str) -> Result<(String, Option<u16>), String> {
    let (text, hint) = (text.trim(), "write a host and optionally a port, such as 192.0.2.7:8080");
    let split = text.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let (host, port) = split.map_or((text, None), |(host, port)| (host, Some(port)));
    if host.contains('/') {
        return Err(hint.to_owned());
    }
    Ok((host.trim_matches(['[', ']']).to_owned(), port.map(str::parse).transpose().map_err(|_| hint)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_carry_its_port() {
        for (text, host, port) in [
            ("web.example", "web.example", None),
            ("192.0.2.7:80", "192.0.2.7", Some(80)),
            (":80", "", Some(80)),
            ("2001:db8::1", "2001:db8::1", None),
            ("[2001:db8::1]", "2001:db8::1", None),
            ("[2001:db8::1]:80", "2001:db8::1", Some(80)),
        ] {
            assert_eq!(host_and_port(text), Ok((host.to_owned(), port)));
        }
        for text in ["http://web.example", "http://web.example:80", "web.example:65536"] {
            assert!(host_and_port(text).is_err(), "{text}");
        }
    }
}
