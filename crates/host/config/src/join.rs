//! Join tokens that pin the cluster's CAs, and the settings that such a token implies.

use super::Config;
use super::address::Address;
use super::error::{Origin, Report};
use super::kind::is_name;
use super::source::{Values, Written};
use super::typed::Typed;
use ::tls::issue::Pin;
use cluster::Token;

/// Separates a token from its pin.
const PIN_PREFIX: &str = ".ca-";
/// The folder within `data_dir` for the certificate that a node got with its token.
pub const CERTIFICATES_DIRECTORY: &str = "join-certs";
/// By default, and with `polder init` and `polder dev`, a node's HTTP port is this far above its peer port.
const HTTP_ABOVE_PEER: u16 = 1000;

/// How a node with an empty data directory joins a cluster. With any of this, it never bootstraps one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Join {
    /// The peer address of a member, besides those in `peers`.
    pub address: Option<String>,
    /// The join token.
    pub token: Option<Token>,
    /// The fingerprint of the cluster's CAs, if the token has one.
    pub pin: Option<Pin>,
    /// With a pin, the HTTP address of the member that signs this node's certificate.
    pub http: Option<String>,
}

/// Reads `TOKEN` or `TOKEN.ca-PIN`.
pub fn parse_token(text: &str) -> Option<(Token, Option<Pin>)> {
    let pinned = text.rsplit_once(PIN_PREFIX).and_then(|(token, pin)| Some((token, Some(Pin::parse(pin)?))));
    let (token, pin) = pinned.unwrap_or((text, None));
    Token::parse(token).filter(|token| is_name(&token.cluster)).map(|token| (token, pin))
}

/// Writes what [`parse_token`] reads.
pub fn show_token(token: &Token, pin: Option<Pin>) -> String {
    pin.map_or_else(|| token.to_string(), |pin| format!("{token}{PIN_PREFIX}{pin}"))
}

/// The HTTP address that usually goes with a peer address.
#[must_use]
pub fn http_beside(peer: &str) -> Option<String> {
    let Address { host, port } = Address::parse(peer).ok()?;
    Some(format!("{}:{}", host?, port?.checked_add(HTTP_ABOVE_PEER)?))
}

impl Typed<'_> {
    pub fn join(&self) -> Join {
        let text = |key| Some(self.text(key)).filter(|text| !text.is_empty());
        let (token, pin) = parse_token(&self.text("join.token")).unzip();
        let (address, pin) = (text("join.address"), pin.flatten());
        let http = pin.and_then(|_| text("join.http").or_else(|| http_beside(address.as_deref()?)));
        Join { address, token, pin, http }
    }
}

/// Makes a node secure by default if its token has a pin, or if it joined with such a token before. What is written stays.
pub(super) fn assume_secure(values: &mut Values) {
    let typed = Typed::new(values, &mut Report::default());
    let Join { token, pin, .. } = typed.join();
    let mut dir = typed.data_dir.join(CERTIFICATES_DIRECTORY);
    if token.is_some_and(|token| token.is_for_gateways()) || typed.text("role") == "gateway" {
        // Gateways on one machine may share `data_dir`, and each has a certificate for its own address.
        let address = format!("{}-{}", typed.text("advertise_host"), typed.address("listen.peer"));
        dir.push(format!("gateway-{}", address.trim_start_matches('-').replace([':', '/'], "_")));
    }
    if typed.is_written("tls.cert") || (pin.is_none() && !dir.join("node.crt").exists()) {
        return;
    }
    let files = [("tls.cert", "node.crt"), ("tls.key", "node.key"), ("tls.ca", "ca.crt"), ("tls.crl", "crl.pem")];
    let files = files.map(|(key, file)| (key, dir.join(file).to_string_lossy().into_owned()));
    for (key, text) in files.into_iter().chain([("auth.required", "true".to_owned())]) {
        values.settings.entry(key).or_insert(Written { text, origin: Origin::Default });
    }
}

/// A pinned token is a secret that gets a certificate, so it never travels in plain text.
pub(super) fn check(typed: &Typed<'_>, config: &Config, report: &mut Report) {
    if config.join.pin.is_none() || !typed.usable(&["tls.cert", "tls.peers", "join.address", "join.http"]) {
        return;
    }
    if !config.tls.peers.is_preferred() {
        let what = "`join.token` is of a cluster with TLS, but this node would dial it in plain text";
        report.error_unless_running(&typed.culprit(&["tls.peers", "join.token"]), what, "leave `tls.peers` out");
    } else if config.lacks_certificate() && config.join.http.is_none() {
        let what = "this node has no certificate yet, and does not know which member signs it";
        report.error(&typed.origin("join.token"), what, "set `join.address`, or `join.http`");
    }
}

impl Config {
    /// Whether the node has to get its certificate with its join token before it can start.
    #[must_use]
    pub fn lacks_certificate(&self) -> bool {
        self.join.pin.is_some() && self.tls.files.as_ref().is_some_and(|files| !files.cert.exists())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sources, TlsMode, load};

    fn token(pin: Option<Pin>) -> String {
        show_token(&Token::new(4, "eu.ca-1", [7; 20]), pin)
    }

    #[test]
    fn a_token_may_have_a_pin_and_a_damaged_one_is_no_token() {
        for pin in [None, Some(Pin::of(b"ca"))] {
            let text = token(pin);
            assert_eq!(parse_token(&text).map(|(token, pin)| (token.cluster, pin)), Some(("eu.ca-1".to_owned(), pin)));
            assert_eq!(parse_token(&text[..text.len() - 1]), None);
        }
    }

    #[test]
    fn a_pin_implies_tls_and_logins() {
        let sources = |more: &[(&str, &str)]| {
            let token = token(Some(Pin::of(b"ca")));
            let settings = [("join.token", token.as_str()), ("join.address", "localhost")];
            let overrides = settings.iter().chain(more).map(|(key, value)| (key.to_string(), value.to_string()));
            Sources { overrides: overrides.collect(), ..Sources::default() }
        };
        let config = load(&sources(&[])).unwrap();
        assert_eq!((config.tls.peers, config.tls.clients), (TlsMode::Require, TlsMode::Require));
        assert!(config.auth.required && config.lacks_certificate());
        assert_eq!(config.join.http.as_deref(), Some("localhost:9379"));
        assert!(load(&sources(&[("tls.peers", "allow")])).unwrap_err().to_string().contains("plain text"));
    }
}
