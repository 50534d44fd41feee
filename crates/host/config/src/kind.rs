//! The kinds of values that settings have: how each is read, and how it is described.

use super::address::{self, AddressError, Host, quoted};
use super::check_targets::AddressRange;
use super::quantity::{parse_duration, parse_size, show_duration, show_size};
use super::registry::{DOMAIN_BYTES_MAX, LABEL_BYTES_MAX, parse_domain, parse_label, parse_name_server};
use super::telemetry::{RATIO_PARTS, parse_endpoint, parse_ratio};
use super::{allowed, oidc, parse_token};
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

/// Longest name of a cluster or zone, in bytes: it is in every handshake between nodes.
const NAME_LEN_MAX: usize = 64;
/// A smaller size needs a unit: `cache = 512` is far more likely to mean megabytes than bytes.
const BARE_SIZE_MIN: u64 = 1 << 20;

/// Other programs' words for a choice, and Polder's. Each applies to the settings that have that choice.
pub(super) const SYNONYMS: &[(&str, &str)] = &[
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
    ("verbose", "debug"),
    ("text", "human"),
    ("console", "human"),
];

/// The shape of a value, with its inclusive range.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// `true` or `false`.
    Bool,
    /// A whole number.
    Count { min: u64, max: u64 },
    /// A whole number, or `auto`.
    CountOrAuto { min: u64, max: u64 },
    /// A fraction from 0 to 1, held in `RATIO_PARTS`.
    Ratio,
    /// The URL of an OTLP collector, or empty.
    CollectorOrEmpty,
    /// A duration.
    Duration { min: Duration, max: Duration },
    /// A size in bytes.
    Size { min: u64, max: u64 },
    /// A size in bytes, or `auto`.
    SizeOrAuto { min: u64, max: u64 },
    /// The address of a listener.
    Address,
    /// The address of a listener with this usual port, or empty for one that is off.
    AddressOrEmpty(u16),
    /// A release, such as 1.2.3.
    Version,
    /// One DNS label.
    Label,
    /// A list of DNS labels.
    Labels,
    /// A list of networks with optional ports.
    AddressRanges,
    /// A list of IP addresses with optional ports.
    NameServers,
    /// A DNS domain.
    Domain,
    /// A path that is not empty.
    Path,
    /// The path of a file, or empty.
    FileOrEmpty,
    /// Lower-case letters, digits, `-`, `_` and `.`; at most 64.
    Name,
    /// As `Name`, or empty.
    NameOrEmpty,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// The address of another node's peer port, or empty.
    EndpointOrEmpty(u16),
    /// What `polder cluster token` printed, or empty.
    TokenOrEmpty,
    /// A host name or IP address that others can connect to, or empty.
    HostOrEmpty,
    /// A list of host names.
    Hosts,
    /// A list of web origins.
    Origins,
    /// A list of names in certificates.
    CertificateNames,
    /// Any text on one line, or empty.
    Text,
    /// An HTTP or HTTPS URL that is never shown, or empty.
    SecretUrlOrEmpty,
    /// A list of `GROUP=ROLE`.
    RoleMappings,
    /// A list of `CLAIM=VALUE`.
    ClaimValues,
    /// A list of domains and networks with optional ports.
    ProxyExceptions,
    /// The URL of a master key, or empty.
    MasterKeyOrEmpty,
    /// A list of such URLs.
    MasterKeys,
}

/// A value of the right shape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Bool(bool),
    /// A count, or a size in bytes.
    Number(u64),
    /// `auto`.
    Auto,
    Duration(Duration),
    Address(SocketAddr),
    Text(String),
    List(Vec<String>),
}

impl Kind {
    /// Reads a value; the error says what is wrong with it.
    pub fn parse(self, written: &str) -> Result<Value, String> {
        let text = if matches!(self, Kind::Path) { written } else { unwrapped(written) };
        let wrong = |why: &dyn Display| format!("{} {why}", quoted(text));
        let word = text.to_ascii_lowercase();
        match self {
            Kind::Bool => match word.as_str() {
                "true" | "yes" | "on" | "1" => Ok(Value::Bool(true)),
                "false" | "no" | "off" | "0" => Ok(Value::Bool(false)),
                _ => Err(wrong(&"is neither true nor false")),
            },
            Kind::CountOrAuto { .. } | Kind::SizeOrAuto { .. } if word == "auto" => Ok(Value::Auto),
            Kind::Count { min, max } | Kind::CountOrAuto { min, max } => {
                let count = text.replace('_', "").parse().map_err(|_| wrong(&"is not understood"))?;
                within(count, min, max).map(Value::Number).map_err(|why| wrong(&why))
            }
            Kind::Size { min, max } | Kind::SizeOrAuto { min, max } => {
                match parse_size(text).map_err(|why| wrong(&why))? {
                    1..BARE_SIZE_MIN if !text.ends_with(char::is_alphabetic) => Err(wrong(&"has no unit")),
                    bytes => within(bytes, min, max)
                        .map(Value::Number)
                        .map_err(|why| wrong(&format_args!("({bytes} bytes) {why}"))),
                }
            }
            Kind::Ratio => parse_ratio(text).map(Value::Number).map_err(|why| wrong(&why)),
            Kind::CollectorOrEmpty if !text.is_empty() => {
                parse_endpoint(text).map(|url| Value::Text(url.to_string())).map_err(str::to_owned)
            }
            Kind::Duration { min, max } => {
                let duration = parse_duration(text).map_err(|why| wrong(&why))?;
                within(duration, min, max).map(Value::Duration).map_err(|why| wrong(&why))
            }
            Kind::AddressOrEmpty(_) if matches!(word.as_str(), "" | "off" | "false") => Ok(Value::Text(String::new())),
            Kind::Address | Kind::AddressOrEmpty(_) => {
                address::parse_listener(text).map(Value::Address).map_err(|why| wrong(&why))
            }
            Kind::Version => super::versions::parse(text).map(Value::Text).ok_or_else(|| wrong(&"is not a version")),
            Kind::Label => parse_label(text).map(Value::Text).ok_or_else(|| wrong(&"is not a DNS label")),
            Kind::AddressRanges => {
                list(text, |entry| AddressRange::parse(entry).map(|_| entry.to_owned()), "is not an address range")
            }
            Kind::NameServers => {
                list(text, |entry| parse_name_server(entry).map(|at| at.to_string()), "is not an IP address")
            }
            Kind::Labels => list(text, parse_label, "is not a DNS label"),
            Kind::Domain => parse_domain(text).map(Value::Text).ok_or_else(|| wrong(&"is not a domain")),
            Kind::EndpointOrEmpty(port) if !text.is_empty() => {
                address::parse_endpoint(text, None, port).map(Value::Text).map_err(|why| wrong(&why))
            }
            Kind::HostOrEmpty if !text.is_empty() => match Host::parse(text).map_err(|why| wrong(&why))? {
                host if host.is_unspecified() => Err(wrong(&AddressError::Unspecified)),
                host => Ok(Value::Text(host.to_string())),
            },
            Kind::OneOf(choices) => {
                let synonym = SYNONYMS.iter().find(|(other, _)| *other == word);
                let choice = synonym.map_or_else(|| word.replace('_', "-"), |(_, ours)| (*ours).to_owned());
                let is_known = choices.contains(&choice.as_str());
                is_known.then_some(Value::Text(choice)).ok_or_else(|| wrong(&"is none of the choices"))
            }
            Kind::Hosts => list(text, allowed::parse_host, "is not a host name"),
            Kind::Origins => list(text, allowed::parse_origin, "is not an origin"),
            Kind::RoleMappings => {
                list(text, |entry| oidc::parse_mapping(entry).map(|_| entry.to_owned()), "is not GROUP=ROLE")
            }
            Kind::ClaimValues => {
                list(text, |entry| oidc::parse_claim(entry).map(|_| entry.to_owned()), "is not CLAIM=VALUE")
            }
            Kind::ProxyExceptions => {
                list(text, |entry| remote::proxy::Exception::parse(entry).map(|_| entry.to_owned()), "is not a host")
            }
            // These errors do not repeat the text, which may be a secret.
            Kind::MasterKeyOrEmpty if !text.is_empty() => {
                remote::master_key::check(text).map(|()| Value::Text(text.to_owned()))
            }
            Kind::SecretUrlOrEmpty => match remote::webhook::check_url(text) {
                Err(why) if !text.is_empty() => Err(format!("this {why}")),
                _ => Ok(Value::Text(text.to_owned())),
            },
            Kind::MasterKeys => {
                let checked = entries(text).map(|url| remote::master_key::check(url).map(|()| url.to_owned()));
                checked.collect::<Result<_, _>>().map(Value::List)
            }
            Kind::Text if text.contains(char::is_control) => Err(wrong(&"has a control character")),
            Kind::CertificateNames => list(text, |name| Some(name.to_owned()), ""),
            // It may be a private key, so it is not repeated.
            Kind::FileOrEmpty if text.contains("-----BEGIN") => Err("this is a file's content".to_owned()),
            Kind::Path | Kind::Name if text.is_empty() => Err(wrong(&"is empty")),
            Kind::Name | Kind::NameOrEmpty if !is_name(text) => Err(wrong(&"is not a name")),
            // A secret, even if a letter of it is missing.
            Kind::TokenOrEmpty if !text.is_empty() && parse_token(text).is_none() => {
                Err("this is not a join token".to_owned())
            }
            Kind::Path
            | Kind::CollectorOrEmpty
            | Kind::Text
            | Kind::FileOrEmpty
            | Kind::Name
            | Kind::NameOrEmpty
            | Kind::EndpointOrEmpty(_)
            | Kind::TokenOrEmpty
            | Kind::MasterKeyOrEmpty
            | Kind::HostOrEmpty => Ok(Value::Text(text.to_owned())),
        }
    }

    /// What to write, for people.
    pub fn describe(self) -> String {
        match self {
            Kind::Bool => "true or false".into(),
            Kind::Count { min, max } => format!("a number from {min} to {max}"),
            Kind::CountOrAuto { min, max } => format!("\"auto\" or a number from {min} to {max}"),
            Kind::Duration { min, max } => {
                let (min, max) = (show_duration(min), show_duration(max));
                format!("a duration with its unit (ms, s, m, h, d) from \"{min}\" to \"{max}\"")
            }
            Kind::SizeOrAuto { min, max } => format!("\"auto\" or {}", Kind::Size { min, max }.describe()),
            Kind::Size { min, max } => {
                let (min, max) = (show_size(min), show_size(max));
                format!("a size with its unit (B, MB, MiB, GB, GiB, …) from \"{min}\" to \"{max}\"")
            }
            Kind::Address => "an IP address and a port, such as \"127.0.0.1:6379\" or \"[::1]:6379\"".into(),
            Kind::AddressOrEmpty(port) => format!("an IP address and a port, such as \"127.0.0.1:{port}\", or nothing"),
            Kind::Version => "a version such as \"1.2.3\"".to_owned(),
            Kind::Label => format!("1 to {LABEL_BYTES_MAX} letters, digits, '_' or inner '-'"),
            Kind::AddressRanges => {
                "a list of IP addresses, CIDRs or *, with optional ports, such as [\"10.0.0.0/8:8000-8999\", \"*:22\"]"
                    .into()
            }
            Kind::NameServers => "a list of IP addresses with optional ports, such as [\"192.0.2.53\"]".into(),
            Kind::Labels => format!("a list of names, each of {}", Kind::Label.describe()),
            Kind::Domain => format!("a domain of at most {DOMAIN_BYTES_MAX} bytes, such as \"discovery.example\""),
            Kind::Ratio => "a number from 0 to 1, such as 0.01, or a percentage such as \"1%\"".into(),
            Kind::CollectorOrEmpty => "a URL such as \"http://localhost:4318\", or nothing".into(),
            Kind::Path => "a path".into(),
            Kind::SecretUrlOrEmpty => "an http:// or https:// URL, or nothing".into(),
            Kind::Text => "a text".into(),
            Kind::MasterKeyOrEmpty => {
                "a key file's path, awskms:KEY, vault:https://HOST:8200/MOUNT/KEY, or nothing".into()
            }
            Kind::MasterKeys => "a list of master keys, such as [\"old.key\"]".into(),
            Kind::RoleMappings => "a list of GROUP=ROLE, such as [\"platform=admin\", \"*=viewer\"]".into(),
            Kind::ClaimValues => "a list of CLAIM=VALUE, such as [\"hd=example.com\"]".into(),
            Kind::ProxyExceptions => {
                "a list of domains, IP addresses or CIDRs, with optional ports, such as [\"corp.example\", \"10.0.0.0/8\"]".into()
            }
            Kind::FileOrEmpty => "the path of a file, or nothing".into(),
            Kind::CertificateNames => "a list of names, such as [\"node\", \"*.polder.example\"]".into(),
            Kind::Name => format!("1 to {NAME_LEN_MAX} lower-case letters, digits, '-', '_' or '.'"),
            Kind::NameOrEmpty => format!("at most {NAME_LEN_MAX} lower-case letters, digits, '-', '_' or '.'"),
            Kind::OneOf(words) => format!("one of \"{}\"", words.join("\", \"")),
            Kind::EndpointOrEmpty(port) => format!("host:port, such as \"10.0.0.1:{port}\", or nothing"),
            Kind::TokenOrEmpty => "what `polder cluster token` printed, or nothing".into(),
            Kind::HostOrEmpty => "a host name or IP address without a port, such as \"10.0.0.7\", or nothing".into(),
            Kind::Hosts => "a list of host names, such as [\"polder.example\", \"*.svc.cluster.local\"]".into(),
            Kind::Origins => "a list of origins, such as [\"https://ui.example\", \"http://localhost:3000\"]".into(),
        }
    }

    /// Whether the value is a list: an array in TOML, or entries between commas.
    pub fn is_list(self) -> bool {
        matches!(
            self,
            Kind::Labels
                | Kind::AddressRanges
                | Kind::NameServers
                | Kind::Hosts
                | Kind::Origins
                | Kind::CertificateNames
                | Kind::RoleMappings
                | Kind::ClaimValues
                | Kind::ProxyExceptions
                | Kind::MasterKeys
        )
    }

    /// A value of this kind as it is written in TOML.
    pub fn to_toml(self, value: &Value) -> String {
        match value {
            Value::Bool(flag) => flag.to_string(),
            Value::Number(bytes) if matches!(self, Kind::Size { .. } | Kind::SizeOrAuto { .. }) => {
                toml_string(&show_size(*bytes))
            }
            Value::Number(parts) if matches!(self, Kind::Ratio) => (*parts as f64 / RATIO_PARTS as f64).to_string(),
            Value::Number(count) => count.to_string(),
            Value::Auto => toml_string("auto"),
            Value::Duration(duration) => toml_string(&show_duration(*duration)),
            Value::Address(address) => toml_string(&address.to_string()),
            Value::Text(text) => toml_string(text),
            Value::List(entries) => {
                format!("[{}]", entries.iter().map(|e| toml_string(e)).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// A TOML basic string on one line, without control characters.
pub(super) fn toml_string(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        c if stdx::escape::is_unprintable(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// The text without surrounding blanks and quotes. Environment files often pass both on as part of the value.
pub(super) fn unwrapped(text: &str) -> &str {
    let text = text.trim();
    ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(text)
}

fn within<T: PartialOrd>(value: T, min: T, max: T) -> Result<T, &'static str> {
    match value {
        value if value < min => Err("is below the minimum"),
        value if value > max => Err("is above the maximum"),
        value => Ok(value),
    }
}

/// The entries of `a, b`, or of `["a", "b"]` as a configuration file has it. The brackets of an IPv6 address stay.
fn entries(text: &str) -> impl Iterator<Item = &str> {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).map(str::trim);
    let is_array = |inner: &&str| inner.starts_with(['"', '\'']) || inner.matches(':').count() < 2;
    inner.filter(is_array).unwrap_or(text).split(',').map(unwrapped).filter(|entry| !entry.is_empty())
}

fn list(text: &str, parse: fn(&str) -> Option<String>, why: &str) -> Result<Value, String> {
    let parsed = entries(text).map(|entry| parse(entry).ok_or_else(|| format!("{} {why}", quoted(entry))));
    parsed.collect::<Result<_, _>>().map(Value::List)
}

/// Whether `text` can name a cluster or a zone.
pub(super) fn is_name(text: &str) -> bool {
    text.len() <= NAME_LEN_MAX
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_be_written_as_in_the_file() {
        let check = |text, expected: &[&str]| assert_eq!(entries(text).collect::<Vec<_>>(), expected, "{text}");
        for text in ["a,b", "[a, b]", r#"["a", "b"]"#, "[ 'a','b', ]"] {
            check(text, &["a", "b"]);
        }
        check("[]", &[]);
        check("[::1],[::2]", &["[::1]", "[::2]"]);
        check(r#"["[::1]:80"]"#, &["[::1]:80"]);
    }
}
