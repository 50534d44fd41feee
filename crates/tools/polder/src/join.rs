//! `polder join`: runs a node that joins a cluster with a member's address and a join token. Its other settings have defaults or
//! come from the cluster.

use crate::cli::{EXIT_FAILED, EXIT_USAGE, JoinArgs};
use crate::discovery_ports;
use crate::ports::Ports;
use crate::start::{load, serve, with_environment};
use crate::written::Written;
use server::Owner;
use server::config::Sources;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::process::ExitCode;
use std::time::Duration;

/// How long each address of a member may take to accept a connection.
const PROBE_LIMIT: Duration = Duration::from_secs(2);

/// Runs the node until a signal stops it.
pub fn run(args: &JoinArgs) -> ExitCode {
    let member = args.address.clone();
    let mut overrides = args.config.overrides.clone();
    overrides.push(("join.address".to_owned(), member.clone()));
    overrides.extend(args.token.iter().map(|token| ("join.token".to_owned(), token.clone())));
    overrides.extend(args.data_dir.iter().map(|dir| ("data_dir".to_owned(), dir.display().to_string())));
    overrides.extend(args.http.iter().map(|http| ("join.http".to_owned(), http.address.clone())));
    // Without it, the node would advertise an address at which its peers cannot reach it.
    let assumed = match own_address(&member) {
        Ok(own) => assumed(own),
        Err(error) => {
            eprintln!("polder: there is no route to {member}: {error}");
            return EXIT_FAILED.into();
        }
    };
    let mut sources = Sources { file: args.config.config.clone(), overrides, assumed, ..Sources::default() };
    // Without TLS and logins, protected mode would keep the node from its cluster, whose network was trusted when it was set up.
    if !sources.assumed.is_empty() && !is_secure(&sources) {
        sources.assumed.push(("protected_mode", "false".to_owned()));
    }
    let is_member = assume_identity(args, &mut sources);
    let warnings = assume_discovery(args, &mut sources);
    let Some(mut config) = load(sources) else { return EXIT_USAGE.into() };
    config.warnings.extend(warnings);
    if config.join.token.is_none() && !config.is_gateway() && !is_member {
        eprintln!(
            "polder: a node joins with a token\n    `polder cluster token` makes one for a new node, and \
             `polder cluster token --node N` one to replace node N or its disk"
        );
        return EXIT_USAGE.into();
    }
    serve(config)
}

/// Without a token, takes the node's ID and cluster from its data directory. Returns whether they are known without a token.
fn assume_identity(args: &JoinArgs, sources: &mut Sources) -> bool {
    // The caller reports a configuration that cannot be read.
    let Ok(written) = Written::read(&args.config) else { return false };
    if args.token.is_some() || written.get("join.token").is_some() || written.get("role") == Some("gateway") {
        return false;
    }
    let data_dir = server::config::data_dir_of(&with_environment(sources.clone())).ok();
    let Some(owner) = data_dir.and_then(|dir| Owner::latest(&dir)) else {
        return written.has("node") && written.has("cluster");
    };
    sources.assumed.extend([("node", owner.node.to_string()), ("cluster", owner.cluster)]);
    true
}

/// Turns the Consul and DNS ports on, unless a file configures the node. Returns warnings about those that stay off.
fn assume_discovery(args: &JoinArgs, sources: &mut Sources) -> Vec<String> {
    let draft = server::config::load(&with_environment(sources.clone()));
    // The caller reports a configuration that is not valid.
    let (None, Ok(draft), Ok(written)) = (&sources.file, draft, Written::read(&args.config)) else { return Vec::new() };
    let assumed = discovery_ports::assume(&draft.listen, &written);
    sources.assumed.extend(assumed.settings);
    assumed.warnings
}

/// Whether the configuration has TLS and is valid in protected mode.
fn is_secure(sources: &Sources) -> bool {
    server::config::load(&with_environment(sources.clone())).is_ok_and(|config| config.tls.files.is_some())
}

/// This machine's address on the way to a member.
fn own_address(member: &str) -> io::Result<IpAddr> {
    let addresses: Vec<_> = member.to_socket_addrs()?.collect();
    // Addresses may differ in their family or network, so prefer one that answers.
    let answering = (addresses.len() > 1).then(|| server::connect_blocking(member, PROBE_LIMIT).ok()?.peer_addr().ok());
    let mut routes = answering.flatten().into_iter().chain(addresses).map(source_address);
    let first = routes.next().ok_or(io::ErrorKind::NotFound)?;
    first.or_else(|error| routes.find(Result::is_ok).unwrap_or(Err(error)))
}

/// The source address of the route to `member`. Nothing is sent for it.
fn source_address(member: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if member.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(member)?;
    Ok(socket.local_addr()?.ip())
}

/// The default listeners if the cluster is on other machines: on the address at which they reach this one.
fn assumed(own: IpAddr) -> Vec<(&'static str, String)> {
    let listeners = Ports::DEFAULT.listeners().filter(|_| !own.is_loopback());
    listeners.map(|(key, port)| (key, SocketAddr::new(own, port).to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_where_its_cluster_reaches_it() {
        assert_eq!(own_address("127.0.0.1:8379").unwrap(), IpAddr::from([127, 0, 0, 1]));
        assert!(assumed(IpAddr::from([127, 0, 0, 1])).is_empty(), "what is on this machine alone stays so");
        let token = format!("4.orders.{}", "0a".repeat(20));
        let (assumed, overrides) = (
            assumed(IpAddr::from([10, 0, 0, 4])),
            vec![("join.token".to_owned(), token), ("protected_mode".to_owned(), "false".to_owned())],
        );
        let config = server::config::load(&Sources { assumed, overrides, ..Sources::default() }).unwrap();
        assert_eq!((config.node.0, config.advertise.peer.as_str()), (4, "10.0.0.4:8379"));
        assert_eq!(config.advertise.etcd, "10.0.0.4:2379");
    }
}
