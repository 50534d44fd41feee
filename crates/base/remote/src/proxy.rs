//! The HTTP proxy through which this process reaches outside services. Every request is tunnelled with `CONNECT`.
//!
//! A node installs its settings. The command line takes the environment variables of the same settings.

use crate::environment::Environment;
use parking_lot::RwLock;
use std::net::IpAddr;
use std::sync::LazyLock;
use stdx::escape;
use ureq::http::Uri;

/// The hosts of the clouds' metadata services that are not link-local. A proxy would get its own machine's credentials from them.
const METADATA_HOSTS: [&str; 3] = ["metadata.google.internal", "fd00:ec2::254", "fd00:ec2::23"];

static INSTALLED: LazyLock<RwLock<Result<Option<Proxy>, String>>> = LazyLock::new(|| {
    let environment = Environment::current();
    let variable = |name| environment.get(name).unwrap_or_default();
    let entries = variable("POLDER_OUTBOUND_NO_PROXY").split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let exceptions = entries.map(|entry| {
        Exception::parse(entry).ok_or_else(|| format!("POLDER_OUTBOUND_NO_PROXY: {} is not a host", escape(entry)))
    });
    RwLock::new(exceptions.collect::<Result<_, _>>().and_then(|exceptions| {
        Proxy::parse(variable("POLDER_OUTBOUND_PROXY"), exceptions)
            .map_err(|why| format!("POLDER_OUTBOUND_PROXY {why}"))
    }))
});

/// Makes all clients that are created afterwards use this proxy, or none.
pub fn install(proxy: Option<Proxy>) {
    *INSTALLED.write() = Ok(proxy);
}

pub(crate) fn installed() -> Result<Option<Proxy>, String> {
    INSTALLED.read().clone()
}

/// A proxy, and the hosts that are reached without it.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    server: ureq::Proxy,
    exceptions: Vec<Exception>,
}

/// The URL may hold a password.
impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Proxy({}:{})", self.server.host(), self.server.port())
    }
}

impl Proxy {
    /// Reads `http://[USER:PASSWORD@]HOST[:PORT]`. An empty URL is no proxy.
    ///
    /// # Errors
    /// What is wrong, as the rest of a sentence. It does not repeat the URL.
    pub fn parse(url: &str, exceptions: Vec<Exception>) -> Result<Option<Proxy>, &'static str> {
        if url.is_empty() {
            return Ok(None);
        }
        crate::webhook::check_url(url)?;
        // The user would be taken for the host.
        let login = url.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        if login.is_some_and(|(login, _)| login.contains(['#', '?', '/'])) {
            return Err("has `#`, `?` or `/` in its user or password");
        }
        let parsed = ureq::Proxy::new(url).map_err(|_| "is not the URL of a proxy")?;
        if parsed.protocol() != ureq::ProxyProtocol::Http {
            return Err("must begin with http://, also for HTTPS services: their TLS runs inside the tunnel");
        }
        let server = tunnelling(&parsed).map_err(|_| "is not the URL of a proxy")?;
        Ok(Some(Proxy { server, exceptions }))
    }

    /// The proxy for a request, unless it is sent directly.
    pub(crate) fn route(&self, target: &Uri) -> Option<&ureq::Proxy> {
        let host = normalize(target.host()?);
        let port = target.port_u16().unwrap_or(if target.scheme_str() == Some("https") { 443 } else { 80 });
        // The loopback interface of a proxy on another machine is not the one that was meant.
        let is_local = is_loopback(&host) && !is_loopback(&normalize(self.server.host()));
        let is_excepted = self.exceptions.iter().any(|exception| exception.matches(&host, port));
        (!is_local && !is_metadata(&host) && !is_excepted).then_some(&self.server)
    }
}

/// The same proxy, with tunnels for plain HTTP too. Only ureq's builder offers that.
fn tunnelling(proxy: &ureq::Proxy) -> Result<ureq::Proxy, ureq::Error> {
    let mut builder = ureq::Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port());
    if let Some(user) = proxy.username() {
        builder = builder.username(user);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.resolve_target(false).force_tunnel(true).build()
}

fn normalize(host: &str) -> String {
    host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn is_metadata(host: &str) -> bool {
    METADATA_HOSTS.contains(&host) || host.parse().is_ok_and(|ip: std::net::Ipv4Addr| ip.is_link_local())
}

/// Hosts that are reached without the proxy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exception {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Hosts {
    All,
    /// With its subdomains.
    Domain(String),
    /// An address and the length of its prefix.
    Network(IpAddr, u32),
}

impl Exception {
    /// Reads an entry as in `NO_PROXY`: `*`, a domain, an IP address or a CIDR, optionally with `:PORT`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Exception> {
        Hosts::parse(text).map(|hosts| Exception { hosts, port: None }).or_else(|| {
            let (hosts, port) = text.rsplit_once(':')?;
            Some(Exception { hosts: Hosts::parse(hosts)?, port: Some(port.parse().ok()?) })
        })
    }

    fn matches(&self, host: &str, port: u16) -> bool {
        self.port.is_none_or(|only| only == port)
            && match &self.hosts {
                Hosts::All => true,
                Hosts::Domain(domain) => {
                    host.strip_suffix(domain).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'))
                }
                Hosts::Network(network, bits) => host.parse().is_ok_and(|ip| common_bits(*network, ip) >= Some(*bits)),
            }
    }
}

impl Hosts {
    fn parse(text: &str) -> Option<Hosts> {
        if text == "*" {
            return Some(Hosts::All);
        }
        let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        if let Ok(ip) = normalize(address).parse::<IpAddr>() {
            let width = common_bits(ip, ip)?;
            let bits = bits.map_or(Some(width), |bits| bits.parse().ok()).filter(|bits| *bits <= width)?;
            return Some(Hosts::Network(ip, bits));
        }
        let domain = normalize(text.strip_prefix("*.").or(text.strip_prefix('.')).unwrap_or(text));
        domain.split('.').all(|label| crate::query::is_label(&label.replace('_', "-"))).then_some(Hosts::Domain(domain))
    }
}

/// The length of the common prefix of two addresses of one family.
fn common_bits(a: IpAddr, b: IpAddr) -> Option<u32> {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        (IpAddr::V6(a), IpAddr::V6(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only decides the route: nothing is sent.
    fn is_proxied(proxy: &str, exceptions: &[&str], target: &str) -> bool {
        let exceptions = exceptions.iter().map(|entry| Exception::parse(entry).unwrap()).collect();
        Proxy::parse(proxy, exceptions).unwrap().unwrap().route(&target.parse().unwrap()).is_some()
    }

    #[test]
    fn a_proxy_tunnels_with_the_address_and_the_login_of_its_url() {
        let server = |url| Proxy::parse(url, Vec::new()).unwrap().unwrap().server;
        let (plain, full) = (server("http://proxy.example"), server("http://o%2Fps:p%40ss%25@[2001:db8::1]:3128"));
        assert!(plain.force_tunnel() && full.force_tunnel());
        assert_eq!((plain.host(), plain.port(), plain.username()), ("proxy.example", 80, None));
        assert_eq!((full.host(), full.port()), ("[2001:db8::1]", 3128));
        assert_eq!((full.username(), full.password()), (Some("o/ps"), Some("p@ss%")));
    }

    #[test]
    fn exceptions_match_domains_networks_and_ports() {
        let exceptions = [".corp.example", "Vault.example:8200", "10.0.0.0/8", "[2001:db8::1]:443", "fd12::/16"];
        for (target, expected) in [
            ("https://corp.example", false),
            ("https://s3.CORP.example./a", false),
            ("https://notcorp.example", true),
            ("https://vault.example:8200", false),
            ("https://vault.example", true),
            ("http://10.200.0.1:9000", false),
            ("http://11.0.0.1", true),
            ("https://[2001:db8::1]", false),
            ("http://[2001:db8::1]", true),
            ("http://[fd12::7]", false),
            ("http://localhost:4318", false),
            ("http://169.254.0.1", false),
        ] {
            assert_eq!(is_proxied("http://proxy.example:3128", &exceptions, target), expected, "{target}");
        }
        assert!(is_proxied("http://127.0.0.1:3128", &[], "http://localhost"));
        assert!(!is_proxied("http://127.0.0.1:3128", &["*"], "https://a.example"));
        for wrong in ["", "http://a.example", "10.0.0.0/33", "a b", "a.example:port"] {
            assert_eq!(Exception::parse(wrong), None, "{wrong}");
        }
    }
}
