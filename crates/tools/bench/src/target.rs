//! Where the load goes, and who sends it.

use std::fmt;
use std::net::IpAddr;

/// The cluster to measure.
#[derive(Clone)]
pub struct Target {
    /// The protocol of the ports.
    pub protocol: Protocol,
    /// Ports that serve the same namespace; at least one.
    pub endpoints: Vec<Endpoint>,
    /// The files for TLS. Without them, connections are plain text.
    pub tls: Option<tls::ClientOptions>,
    /// The login, unless a certificate or nothing is needed.
    pub login: Option<Login>,
    /// Whether the login may go to another machine without TLS.
    pub allow_cleartext_login: bool,
    /// The namespace; without it, the one that the port and the login select.
    pub namespace: Option<String>,
}

/// A wire protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// RESP2. A sharded port is recognised by its replies.
    Redis,
    /// etcd's gRPC API.
    Etcd,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Protocol::Redis => "Redis",
            Protocol::Etcd => "etcd",
        })
    }
}

/// Credentials. They have no `Debug`, so that no message can show them.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// A user and a password.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: String,
    },
    /// An API token or a JWT, which names its user itself.
    Token(String),
}

/// A TCP port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// A name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Endpoint {
    /// The endpoint that this one's server announces. An empty host means the same host.
    pub(crate) fn announced(&self, host: &str, port: u16) -> Endpoint {
        let host = if host.is_empty() { &self.host } else { host.trim_matches(['[', ']']) };
        Endpoint { host: host.to_owned(), port }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost") || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Target {
    /// The user and the password of a Redis login. The user selects the namespace, which also works with a certificate.
    pub(crate) fn user_and_password(&self) -> Option<(String, &str)> {
        let (user, password) = match &self.login {
            Some(Login::Password { user, password }) => (user.as_str(), password.as_str()),
            Some(Login::Token(token)) => ("default", token.as_str()),
            None if self.namespace.is_some() => ("default", ""),
            None => return None,
        };
        let prefix = self.namespace.as_ref().map(|name| format!("{name}/")).filter(|prefix| !user.starts_with(prefix));
        Some((prefix.unwrap_or_default() + user, password))
    }
}
