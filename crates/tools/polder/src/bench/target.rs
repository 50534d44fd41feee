//! The ports to measure, with TLS and the login: from `--to`, or from the status of the node at `--http`.

use crate::admin::Failure;
use crate::cli::{BenchArgs, BenchProtocol, ConnectionSettings};
use crate::namespace::check_namespace_flag;
use api::http::Credentials;
use bench::{Endpoint, Login, Protocol, Target};
use server::config::Address;

/// The target that the flags, the environment and the profile describe.
pub fn resolve(args: &BenchArgs) -> Result<Target, Failure> {
    check_namespace_flag(args.namespace.as_deref())?;
    if args.to.is_empty() { discovered(args) } else { given(args) }
}

/// The live nodes that hold data or are gateways. A node has one TLS mode for all its ports.
fn discovered(args: &BenchArgs) -> Result<Target, Failure> {
    let settings = args.connection.resolve()?;
    let client = settings.client()?;
    let status = client.status().map_err(|error| {
        let failure = Failure::of_call(&client, error);
        Failure::failed(format!("{}\n    or name the ports to measure with --to", failure.message))
    })?;
    let live = status.nodes.iter().filter(|node| node.id == status.node || node.alive == Some(true));
    let ports = live.filter(|node| node.role != "control").map(|node| match args.protocol {
        BenchProtocol::Redis => &node.redis,
        BenchProtocol::RedisCluster => &node.redis_cluster,
        BenchProtocol::Etcd => &node.etcd,
    });
    let endpoints: Vec<_> =
        ports.filter_map(|port| Some(Destination::parse(port, args.protocol).ok()?.endpoint)).collect();
    if endpoints.is_empty() {
        return Err(Failure::failed(format!("{} lists no such port; name one with --to", client.address())));
    }
    Ok(Target {
        protocol: protocol(args),
        endpoints,
        tls: client.transport().tls.as_ref().map(|_| settings.tls_options()),
        login: login(&settings)?,
        allow_cleartext_login: settings.http.iter().any(|http| http.tls == Some(false)),
        namespace: args.namespace.clone(),
    })
}

/// The addresses of `--to`. A scheme or a login in them overrides the settings.
fn given(args: &BenchArgs) -> Result<Target, Failure> {
    let usage = |why: &str| Failure::usage(format!("--to: {why}"));
    // Not parsed by clap, whose message would repeat a password.
    let all = args.to.iter().map(|text| Destination::parse(text, args.protocol)).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|why| usage(&why))?;
    let (tls, own_login) = (all.iter().find_map(|to| to.tls), all.iter().find_map(|to| to.login.clone()));
    if all.iter().any(|to| (to.tls.is_some() && to.tls != tls) || (to.login.is_some() && to.login != own_login)) {
        return Err(usage("all addresses need the same scheme and the same login"));
    }
    let hosts: Vec<&str> = all.iter().map(|to| to.endpoint.host.as_str()).collect();
    let settings = args.connection.resolve_for_hosts(&hosts)?;
    let has_https = settings.http.iter().any(|http| http.tls == Some(true));
    let implies_tls = has_https || settings.cacert.is_some() || settings.cert.is_some();
    Ok(Target {
        protocol: protocol(args),
        tls: tls.unwrap_or(implies_tls).then(|| settings.tls_options()),
        login: if own_login.is_some() { own_login } else { login(&settings)? },
        allow_cleartext_login: tls == Some(false),
        namespace: args.namespace.clone(),
        endpoints: all.into_iter().map(|to| to.endpoint).collect(),
    })
}

fn protocol(args: &BenchArgs) -> Protocol {
    if args.protocol == BenchProtocol::Etcd { Protocol::Etcd } else { Protocol::Redis }
}

fn login(settings: &ConnectionSettings) -> Result<Option<Login>, Failure> {
    Ok(settings.credentials()?.map(|credentials| match credentials {
        Credentials::Password { user, password } => Login::Password { user, password },
        Credentials::Token(token) => Login::Token(token),
    }))
}

/// One address: `[scheme://][user:password@]host[:port]`.
struct Destination {
    endpoint: Endpoint,
    /// What the scheme asks for.
    tls: Option<bool>,
    login: Option<Login>,
}

impl Destination {
    /// An error never quotes the login.
    fn parse(text: &str, protocol: BenchProtocol) -> Result<Destination, String> {
        let (front, server) = text.trim().rsplit_once('@').unwrap_or(("", text.trim()));
        let (scheme, login, server) = match (front.split_once("://"), server.split_once("://")) {
            (Some((scheme, login)), _) => (scheme, login, server),
            (None, Some((scheme, server))) => (scheme, front, server),
            (None, None) => ("", front, server),
        };
        let tls = match scheme.to_ascii_lowercase().as_str() {
            "" => None,
            "redis" | "valkey" | "http" => Some(false),
            "rediss" | "valkeys" | "https" => Some(true),
            _ => return Err("the scheme must be redis://, rediss://, http:// or https://".to_owned()),
        };
        let default_port = match protocol {
            BenchProtocol::Redis => 6379,
            BenchProtocol::RedisCluster => 7379,
            BenchProtocol::Etcd => 2379,
        };
        let server = Address::parse(server)
            .map_err(|why| format!("an address {why}; write host:port, such as 127.0.0.1:{default_port}"))?;
        let url = format!("redis://{login}@{}", server.with_default_port(default_port));
        let address = import::Address::parse(&url).map_err(|error| error.to_string())?;
        let login = match (address.user, address.password) {
            (None, None) => None,
            (Some(_), None) => return Err("a login is written user:password@host, or :password@host".to_owned()),
            (user, Some(password)) => Some(Login::Password { user: user.unwrap_or("default".to_owned()), password }),
        };
        Ok(Destination { endpoint: Endpoint { host: address.host, port: address.port }, tls, login })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_protocol_gives_the_default_port_and_the_scheme_decides_on_tls() {
        for (text, protocol, endpoint, tls) in [
            ("n1", BenchProtocol::RedisCluster, "n1:7379", None),
            (":6380", BenchProtocol::Redis, "127.0.0.1:6380", None),
            ("https://n1/", BenchProtocol::Etcd, "n1:2379", Some(true)),
            ("redis://ann:p@ss@[::1]:1", BenchProtocol::Redis, "[::1]:1", Some(false)),
        ] {
            let to = Destination::parse(text, protocol).unwrap();
            assert_eq!((to.endpoint.to_string().as_str(), to.tls), (endpoint, tls));
        }
    }

    #[test]
    fn no_error_repeats_a_password() {
        for text in ["ftp://ann:secret@n1", "redis://ann:secret@n1:port", "secret@n1", "redis://ann:secret"] {
            let why = Destination::parse(text, BenchProtocol::Redis).err().unwrap();
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
