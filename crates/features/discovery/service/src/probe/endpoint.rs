//! The host and port of a target.

use super::error::Error;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use url::{Host, Url};

/// The longest DNS name, in bytes (RFC 1035).
const NAME_BYTES_MAX: usize = 254;

/// Hosts are read as in URLs, so `0x7f.1` and `2130706433` are the address 127.0.0.1 and not names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub host: Host,
    pub port: u16,
}

impl Endpoint {
    /// Reads `host:port` or `[IPv6]:port`.
    pub fn parse(text: &str) -> Result<Endpoint, Error> {
        let invalid = || Error::Invalid(format!("{:?} is not host:port", super::clip(text)));
        let (host, port) = text.trim().rsplit_once(':').ok_or_else(invalid)?;
        Endpoint::new(Host::parse(host).map_err(|_| invalid())?, port.parse().map_err(|_| invalid())?)
    }

    /// The server of an HTTP or HTTPS URL.
    pub fn of_url(url: &Url) -> Result<Endpoint, Error> {
        match (url.scheme(), url.host(), url.port_or_known_default()) {
            ("http" | "https", Some(host), Some(port)) => Endpoint::new(host.to_owned(), port),
            _ => Err(Error::Invalid("the URL does not begin with http:// or https://".to_owned())),
        }
    }

    fn new(host: Host, port: u16) -> Result<Endpoint, Error> {
        match &host {
            _ if port == 0 => Err(Error::Invalid("the port is 0".to_owned())),
            Host::Domain(name) if name.len() > NAME_BYTES_MAX => {
                Err(Error::Invalid("the host name is too long".to_owned()))
            }
            _ => Ok(Endpoint { host, port }),
        }
    }

    /// The address, if the host is not a name.
    pub fn literal(&self) -> Option<SocketAddr> {
        let ip = match self.host {
            Host::Domain(_) => return None,
            Host::Ipv4(ip) => IpAddr::V4(ip),
            Host::Ipv6(ip) => ip.to_canonical(),
        };
        Some(SocketAddr::new(ip, self.port))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_is_a_literal() {
        for text in ["127.0.9.1:80", "127.0.2305:80", "0x7f.0.011.1:80", "2130708737:80", "[::ffff:7f00:901]:80"] {
            assert_eq!(Endpoint::parse(text).unwrap().literal(), Some(([127, 0, 9, 1], 80).into()), "{text}");
        }
    }

    #[test]
    fn text_without_a_host_and_a_port_is_refused() {
        for text in ["", "web", ":80", "web:0", "web:65536", "::1:80", "tcp://web:80", "a b:80", "web:80/x"] {
            assert!(Endpoint::parse(text).is_err(), "{text}");
        }
    }
}
