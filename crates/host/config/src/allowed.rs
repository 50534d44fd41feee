//! The entries of `http.allowed_hosts` and `http.allowed_origins`.

use super::address::{Address, Host};

/// The entry that allows everything.
const ANY: &str = "*";

/// Values of `Host` and `Origin` that the HTTP ports accept in protected mode, besides the node's own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// Normalized host names, `*.domain` or `*`.
    pub(super) hosts: Vec<String>,
    /// Normalized origins or `*`.
    pub(super) origins: Vec<String>,
}

impl Allowed {
    /// Whether requests may name this host.
    pub fn has_host(&self, host: &Host) -> bool {
        let name = host.normalized();
        self.hosts.iter().any(|entry| entry.strip_prefix(ANY).map_or(*entry == name, |suffix| name.ends_with(suffix)))
    }

    /// Whether web pages of this origin may send requests.
    pub fn has_origin(&self, origin: &str) -> bool {
        let origin = normalize_origin(origin);
        self.origins.iter().any(|entry| entry == ANY || Some(entry) == origin.as_ref())
    }
}

/// Reads an entry of `http.allowed_hosts`. A port is dropped: a name is allowed on every port.
pub(super) fn parse_host(entry: &str) -> Option<String> {
    if entry == ANY {
        return Some(ANY.to_owned());
    }
    let (wildcard, name) = entry.strip_prefix("*.").map_or(("", entry), |domain| ("*.", domain));
    Some(format!("{wildcard}{}", Address::parse(name).ok()?.host?.normalized()))
}

/// Reads an entry of `http.allowed_origins`.
pub(super) fn parse_origin(entry: &str) -> Option<String> {
    if entry == ANY { Some(ANY.to_owned()) } else { normalize_origin(entry) }
}

/// An origin as browsers send it (RFC 6454): in lower case, without the default port of its scheme. `None` for `null`,
/// which any page can cause, and for what is malformed.
pub fn normalize_origin(text: &str) -> Option<String> {
    let (scheme, authority) = text.split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    let is_scheme = !scheme.is_empty() && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    let Address { host, port } = Address::parse(authority).ok().filter(|_| is_scheme)?;
    let host = host?.normalized();
    match (scheme.as_str(), port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => Some(format!("{scheme}://{host}")),
        (_, Some(port)) => Some(format!("{scheme}://{host}:{port}")),
    }
}
