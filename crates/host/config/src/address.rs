//! Network addresses as text. The file, the environment, `--set` and every flag use this parser. It resolves no names.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

/// Schemes that may precede an address, because addresses are often copied from a client's URL.
const SCHEMES: [&str; 3] = ["http", "redis", "tcp"];
/// Names that always mean this machine, besides those below `.localhost` (RFC 6761).
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "localhost.localdomain", "ip6-localhost"];

/// Why text is not an address. Displayed as the end of a sentence that begins with the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// There is neither a host nor a port.
    #[error("is empty")]
    Empty,
    /// `https://` or `rediss://`.
    #[error("asks for TLS, which Polder does not support")]
    Tls,
    /// Any other scheme that is not known.
    #[error("has an unknown scheme")]
    Scheme,
    /// `user:password@`.
    #[error("includes a user or a password")]
    Credentials,
    /// A path, a query or a network prefix.
    #[error("includes a path or a prefix length")]
    Path,
    /// The port is not a number in range.
    #[error("has a port that is not a number from 1 to 65535")]
    Port,
    /// A port is needed and there is none.
    #[error("has no port")]
    NoPort,
    /// A host is needed and there is none.
    #[error("has no host")]
    NoHost,
    /// The last group of a bare IPv6 address cannot be told from a port.
    #[error("needs brackets around the IPv6 address, as in \"[::1]:6379\"")]
    Brackets,
    /// The host has characters that no host name has, or is a malformed IP address.
    #[error("has neither a valid host name nor a valid IP address")]
    Host,
    /// A listener is given a name.
    #[error("has a host name, but a listener needs an IP address or localhost")]
    Name,
    /// `0.0.0.0` or `::` is given as a destination.
    #[error("is the wildcard for listening on every interface, not an address that others can connect to")]
    Unspecified,
}

/// An IP address or a host name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// An IP address.
    Ip(IpAddr),
    /// An IPv6 address with the number of its interface: `fe80::1%2`.
    Scoped(Ipv6Addr, u32),
    /// A name, as it was written.
    Name(String),
}

impl Host {
    /// The host of an address that names none.
    pub const LOOPBACK: Host = Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST));

    /// Reads a host without a port. Brackets around an IPv6 address are optional.
    pub fn parse(text: &str) -> Result<Host, AddressError> {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        if let Ok(v6) = format!("[{bare}]:0").parse::<SocketAddrV6>() {
            let (ip, scope) = (*v6.ip(), v6.scope_id());
            return Ok(if scope == 0 { Host::Ip(ip.into()) } else { Host::Scoped(ip, scope) });
        }
        match text {
            "" => Err(AddressError::Empty),
            "*" => Ok(Host::Ip(Ipv4Addr::UNSPECIFIED.into())),
            _ => match text.parse() {
                Ok(ip) => Ok(Host::Ip(ip)),
                Err(_) if is_host_name(text) => Ok(Host::Name(text.to_owned())),
                Err(_) => Err(AddressError::Host),
            },
        }
    }

    /// The IP address, if this is one.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Host::Ip(ip) => Some(ip.to_canonical()),
            Host::Scoped(ip, _) => Some((*ip).into()),
            Host::Name(_) => None,
        }
    }

    /// As a certificate holds it: a name in lower case, or an IP address without brackets. `None` for the wildcard address.
    #[must_use]
    pub fn certificate_name(&self) -> Option<String> {
        (!self.is_unspecified()).then(|| self.ip().map_or_else(|| self.normalized(), |ip| ip.to_string()))
    }

    /// Whether it means this machine wherever it is used.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let name = self.normalized();
        self.ip().is_some_and(|ip| ip.is_loopback())
            || LOOPBACK_NAMES.contains(&name.as_str())
            || name.ends_with(".localhost")
    }

    pub(super) fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether resolvers read this name as a shortened or octal IPv4 address: `10.0.1` is 10.0.0.1.
    pub(super) fn is_irregular_ipv4(&self) -> bool {
        matches!(self, Host::Name(name) if is_numeric(name))
    }

    /// The form in which two spellings of one host are equal: lower case, without the dot of the DNS root.
    pub fn normalized(&self) -> String {
        self.to_string().trim_end_matches('.').to_ascii_lowercase()
    }
}

/// As it stands before `:port`: an IPv6 address has brackets.
impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Ip(IpAddr::V4(ip)) => write!(f, "{ip}"),
            Host::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            Host::Scoped(ip, scope) => write!(f, "[{ip}%{scope}]"),
            Host::Name(name) => f.write_str(name),
        }
    }
}

fn is_numeric(name: &str) -> bool {
    name.bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

/// Whether a resolver could find an address for `name`.
fn is_host_name(name: &str) -> bool {
    let labels: Vec<&str> = name.strip_suffix('.').unwrap_or(name).split('.').collect();
    if is_numeric(name) {
        return labels.len() <= 4 && labels.iter().all(|part| part.parse::<u8>().is_ok());
    }
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    labels.iter().all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

/// A host, a port or both. The caller supplies what is missing, or refuses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Absent in `6379` and `:6379`.
    pub host: Option<Host>,
    /// Never 0.
    pub port: Option<u16>,
}

impl Address {
    /// Reads `host:port`, `[IPv6]:port`, `host`, `:port` or `port`, optionally after `http://`, `redis://` or `tcp://`.
    /// An IPv6 address without brackets has no port.
    ///
    /// # Errors
    /// When the text has none of these forms.
    pub fn parse(text: &str) -> Result<Address, AddressError> {
        let text = without_scheme(text.trim())?;
        let text = text.strip_suffix('/').unwrap_or(text);
        if text.contains('@') {
            return Err(AddressError::Credentials);
        }
        if text.contains(['/', '?', '#']) {
            return Err(AddressError::Path);
        }
        if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
            return Ok(Address { host: None, port: Some(parse_port(text)?) });
        }
        match (Host::parse(text), text.rsplit_once(':')) {
            (Ok(host), _) => Ok(Address { host: Some(host), port: None }),
            (Err(error), None) => Err(error),
            (Err(_), Some(("", port))) => Ok(Address { host: None, port: Some(parse_port(port)?) }),
            (Err(_), Some((host, port))) => {
                Ok(Address { host: Some(Host::parse(host)?), port: Some(parse_port(port)?) })
            }
        }
    }

    /// As [`Address::parse`], but refuses an IPv6 address without brackets, whose last group may have been meant as a port.
    pub(super) fn parse_unambiguous(text: &str) -> Result<Address, AddressError> {
        let address = Address::parse(text)?;
        let is_ipv6 = matches!(address.host, Some(Host::Ip(IpAddr::V6(_)) | Host::Scoped(..)));
        if is_ipv6 && address.port.is_none() && !text.contains('[') { Err(AddressError::Brackets) } else { Ok(address) }
    }

    /// `host:port` to connect to. The host is 127.0.0.1 where none was written.
    #[must_use]
    pub fn with_default_port(&self, port: u16) -> String {
        format!("{}:{}", self.host.as_ref().unwrap_or(&Host::LOOPBACK), self.port.unwrap_or(port))
    }
}

fn without_scheme(text: &str) -> Result<&str, AddressError> {
    let Some((scheme, rest)) = text.split_once("://") else { return Ok(text) };
    match scheme.to_ascii_lowercase().as_str() {
        known if SCHEMES.contains(&known) => Ok(rest),
        "https" | "rediss" => Err(AddressError::Tls),
        _ => Err(AddressError::Scheme),
    }
}

fn parse_port(text: &str) -> Result<u16, AddressError> {
    text.parse().ok().filter(|port| *port != 0).ok_or(AddressError::Port)
}

/// Reads the address of a listener. Without a host it is on loopback: a port is opened to the network only by saying so.
pub(super) fn parse_listener(text: &str) -> Result<SocketAddr, AddressError> {
    let Address { host, port } = Address::parse_unambiguous(text)?;
    let port = port.ok_or(AddressError::NoPort)?;
    match host.unwrap_or(Host::LOOPBACK) {
        Host::Ip(ip) => Ok((ip, port).into()),
        Host::Scoped(ip, scope) => Ok(SocketAddrV6::new(ip, port, 0, scope).into()),
        name if name.normalized() == "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        Host::Name(_) => Err(AddressError::Name),
    }
}

/// Reads an address that others connect to, as `host:port`. The defaults fill in what the text leaves out.
pub(super) fn parse_endpoint(text: &str, host: Option<&Host>, port: u16) -> Result<String, AddressError> {
    let address = Address::parse_unambiguous(text)?;
    if address.host.as_ref().is_some_and(Host::is_unspecified) {
        return Err(AddressError::Unspecified);
    }
    let host = address.host.as_ref().or(host).ok_or(AddressError::NoHost)?;
    Ok(format!("{host}:{}", address.port.unwrap_or(port)))
}

/// Whether `text` is exactly `host:port`, with a host that others can connect to.
pub(super) fn is_endpoint(text: &str) -> bool {
    let is_complete = |Address { host, port }| port.is_some() && host.is_some_and(|host| !host.is_unspecified());
    !text.contains('/') && text.trim() == text && Address::parse(text).is_ok_and(is_complete)
}

/// The text in quotes for a message, without the password that a URL may hold.
pub(super) fn quoted(text: &str) -> String {
    match text.rsplit_once('@') {
        Some((_, rest)) => format!("{:?}", format!("…@{rest}")),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (text, meant) in [
            ("10.0.0.1:9", "10.0.0.1:9"),
            ("10.0.0.1", "10.0.0.1:80"),
            (" Node_1.example.:9 ", "Node_1.example.:9"),
            ("9", "127.0.0.1:9"),
            (":9", "127.0.0.1:9"),
            ("*:9", "0.0.0.0:9"),
            ("127.1:9", "127.1:9"),
            ("::1", "[::1]:80"),
            ("[::1]", "[::1]:80"),
            ("[0::1]:9", "[::1]:9"),
            ("[fe80::1%2]:9", "[fe80::1%2]:9"),
            ("HTTP://n1:9/", "n1:9"),
        ] {
            assert_eq!(Address::parse(text).unwrap().with_default_port(80), meant);
        }
        for (text, error) in [
            ("", AddressError::Empty),
            ("https://n1", AddressError::Tls),
            ("unix:///run/polder", AddressError::Scheme),
            ("redis://:secret@n1", AddressError::Credentials),
            ("n1:9/status", AddressError::Path),
            ("10.0.0.1/24", AddressError::Path),
            ("n1:", AddressError::Port),
            ("n1:0", AddressError::Port),
            ("65536", AddressError::Port),
            ("n1:8379:7379", AddressError::Host),
            ("10.0.0.256", AddressError::Host),
            ("10.0.0.1.8379", AddressError::Host),
            ("n1..example", AddressError::Host),
            ("n1, n2", AddressError::Host),
            ("n1\r\nX-Header:9", AddressError::Host),
        ] {
            assert_eq!(Address::parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn stored_endpoints_are_complete() {
        assert!(["n1:9", "10.0.0.1:9", "[0::1]:9"].into_iter().all(is_endpoint));
        assert!(!["n1", ":9", "::1", "0.0.0.0:9", "http://n1:9", "n1:9\n"].into_iter().any(is_endpoint));
    }

    #[test]
    fn listeners() {
        let listener = |text| parse_listener(text).map(|address| address.to_string());
        for text in ["127.0.0.1:9", "LocalHost:9", ":9", "9", "http://localhost:9"] {
            assert_eq!(listener(text).unwrap(), "127.0.0.1:9");
        }
        assert_eq!(listener("[::]:9").unwrap(), "[::]:9");
        assert_eq!(listener("[fe80::1%2]:9").unwrap(), "[fe80::1%2]:9");
        assert_eq!(listener("127.0.0.1"), Err(AddressError::NoPort));
        assert_eq!(listener("::1:6379"), Err(AddressError::Brackets));
        assert_eq!(listener("n1:9"), Err(AddressError::Name));
    }
}
