//! Value parsers of flags. The syntax is that of the configuration (crate `config`); only defaults are added here.

use clap::builder::{PathBufValueParser, TypedValueParser};
use server::config::{self, Address, PEER_PORT, QuantityError};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default ports of `listen.http` and `listen.redis`.
const HTTP_PORT: u16 = 9379;
const REDIS_PORT: u16 = 6379;
/// A limit below this many bytes that has no unit was probably meant to have one.
const PLAUSIBLE_LIMIT_BYTES: u64 = 100_000;

/// A size of at least one byte.
pub fn byte_count(text: &str) -> Result<u64, String> {
    let hint = "write a number of bytes, such as 50MB or 8GiB";
    match config::parse_size(text) {
        Ok(0) => Err(format!("it is zero; {hint}")),
        parsed => parsed.map_err(|why| format!("it {why}; {hint}")),
    }
}

/// A duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    config::parse_duration(text).map_err(|why| match why {
        QuantityError::MinutesOrMonths => format!("it {why}"),
        _ => format!("it {why}; write a duration such as 30m, 12h or 7d"),
    })
}

/// A whole number: `5000`, `5,000`, `5_000`, `5k` or `1M`. A comma must be followed by three digits.
pub fn count(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let scaled = text.strip_suffix(['k', 'K']).zip(Some(1_000)).or(text.strip_suffix('M').zip(Some(1_000_000)));
    let (digits, factor) = scaled.unwrap_or((text, 1));
    let is_grouped = digits.split_once(',').is_none_or(|(first, rest)| {
        factor == 1 && matches!(first.parse::<u16>(), Ok(1..=999)) && rest.split(',').all(|group| group.len() == 3)
    });
    let number = digits.replace(['_', ','], "").parse::<u64>().ok().filter(|_| is_grouped);
    number
        .and_then(|number| number.checked_mul(factor))
        .ok_or_else(|| "write a whole number such as 500, 20k or 1M".to_owned())
}

/// Warns of a small size limit without a unit. It is not refused, because scripts pass numbers of bytes.
pub fn warn_of_missing_unit(text: &str) {
    if let Ok(bytes @ 1..PLAUSIBLE_LIMIT_BYTES) = text.trim().parse::<u64>() {
        eprintln!("polder: warning: {bytes} has no unit, so it means {bytes} bytes; for megabytes, write {bytes}MB");
    }
}

/// The duration of a test run, or of a part of it. A bare number is seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if text.parse::<f64>().is_ok() { duration(&format!("{text}s")) } else { duration(text) }
}

/// Bytes per second, with or without `/s`.
pub fn byte_rate(text: &str) -> Result<u64, String> {
    let size = text.trim().trim_end_matches("/s");
    warn_of_missing_unit(size);
    byte_count(size)
}

/// `n3` as commands print it, or `3`.
pub fn node_id(text: &str) -> Result<u64, &'static str> {
    text.trim().trim_start_matches(['n', 'N']).parse().map_err(|_| "write a node's number, such as 3 or n3")
}

/// `s3` as commands print it, or `3`.
pub fn shard_id(text: &str) -> Result<u32, &'static str> {
    text.trim().trim_start_matches(['s', 'S']).parse().map_err(|_| "write a shard's number, such as 3 or s3")
}

/// A node's HTTP port, as written in a flag or a profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    /// `host:port`.
    pub address: String,
    /// Whether it was written with `https://` or with `http://`; `None` with neither.
    pub tls: Option<bool>,
}

impl HttpAddress {
    /// Reads an address with or without a scheme.
    pub fn parse(text: &str) -> Result<HttpAddress, String> {
        let (tls, rest) = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            _ => (None, text),
        };
        Ok(HttpAddress { address: http_address(rest)?, tls })
    }

    /// Whether the address is on this machine.
    pub fn is_loopback(&self) -> bool {
        Address::parse(&self.address).is_ok_and(|address| address.host.is_some_and(|host| host.is_loopback()))
    }
}

impl std::fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = self.tls.map_or("", |tls| if tls { "https://" } else { "http://" });
        write!(f, "{scheme}{}", self.address)
    }
}

/// A host for a certificate: a name, or an IP address without brackets.
pub fn certificate_host(text: &str) -> Result<String, String> {
    if text.trim().starts_with("*.") {
        return Ok(text.trim().to_owned());
    }
    let hint = "write a host name or an IP address, such as db1.example or 10.0.0.1";
    let address = Address::parse(text).map_err(|why| format!("it {why}; {hint}"))?;
    let host = address.host.ok_or_else(|| format!("it has no host; {hint}"))?;
    host.certificate_name().ok_or_else(|| format!("it is the wildcard for listening, not an address; {hint}"))
}

/// `host:port` of a node's HTTP port.
fn http_address(text: &str) -> Result<String, String> {
    // The system's resolver takes the last group of `::1:9379` for the port, and so does this flag.
    let unbracketed = text.rsplit_once(':').and_then(|(ip, port)| ip.parse::<Ipv6Addr>().ok().zip(port.parse().ok()));
    unbracketed.map_or_else(|| endpoint(text, HTTP_PORT), |address| Ok(SocketAddr::from(address).to_string()))
}

/// `host:port` of a node's peer port.
pub fn peer_address(text: &str) -> Result<String, String> {
    endpoint(text, PEER_PORT)
}

/// The address of a Redis port, or a Redis URL with a user, a password or a database.
pub fn redis_address(text: &str) -> Result<import::Address, String> {
    server_address(text, REDIS_PORT)
}

/// The same for a server whose usual port is another.
pub fn server_address(text: &str, default_port: u16) -> Result<import::Address, String> {
    let plain = endpoint(text, default_port);
    import::Address::parse(plain.as_deref().unwrap_or(text)).map_err(|error| error.to_string())
}

fn endpoint(text: &str, default_port: u16) -> Result<String, String> {
    let address = Address::parse(text);
    let address = address.map_err(|why| format!("it {why}; write host:port, such as 127.0.0.1:{default_port}"))?;
    Ok(address.with_default_port(default_port))
}

/// A path with a leading `~` expanded: shells leave it alone in `--flag=~/path`.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        let home = std::env::var_os("HOME");
        config::expand_home(&path, home.as_deref().map(Path::new))
            .map_err(|why| format!("it {why}; write the full path"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ports_are_those_of_the_listeners() {
        let listen = config::load(&config::Sources::default()).unwrap().listen;
        assert_eq!([listen.http, listen.redis, listen.peer].map(|a| a.port()), [HTTP_PORT, REDIS_PORT, PEER_PORT]);
    }

    #[test]
    fn addresses_need_only_a_host_or_a_port() {
        for (text, meant) in [
            ("localhost", "localhost:9379"),
            (":9380", "127.0.0.1:9380"),
            ("http://n1:9/", "n1:9"),
            ("::1", "[::1]:9379"),
            ("::1:9380", "[::1]:9380"),
        ] {
            assert_eq!(http_address(text).unwrap(), meant);
        }
        for (text, meant) in [("10.0.0.1", "10.0.0.1:8379"), ("n1:9", "n1:9"), ("fd00::1:2", "[fd00::1:2]:8379")] {
            assert_eq!(peer_address(text).unwrap(), meant);
        }
        assert_eq!(redis_address(":6380").unwrap().to_string(), "127.0.0.1:6380");
        assert_eq!(redis_address("redis://:secret@n1/2").unwrap().password.as_deref(), Some("secret"));
        assert_eq!(HttpAddress::parse("HTTPS://n1/").unwrap().to_string(), "https://n1:9379");
    }

    #[test]
    fn commas_only_group_thousands() {
        assert_eq!(["5,000", "1,234,567"].map(count), [Ok(5_000), Ok(1_234_567)]);
        for text in ["1,5", "0,500", ",500", "5,", "1,500k", "1234,567", "1,00,000"] {
            assert!(count(text).is_err(), "{text}");
        }
    }

    #[test]
    fn quantities_are_those_of_the_configuration() {
        assert_eq!(["1000", "50mb", "1.5Ki"].map(|text| byte_count(text).unwrap()), [1000, 50_000_000, 1536]);
        assert!(byte_count("0").is_err());
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(seconds("90"), seconds("1.5m"));
    }
}
