//! The fields of an X.509 certificate that Polder looks at.

use crate::Problem;
use std::net::IpAddr;
use stdx::WallMs;
use x509_parser::prelude::{ASN1Time, GeneralName, ParsedExtension, X509Extension, parse_x509_certificate};

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject's common name. Empty if it has none, or several.
    pub common_name: String,
    /// The issuer's common name, for display.
    pub issuer_name: String,
    /// The serial number in lower-case hexadecimal, without leading zeros.
    pub serial: String,
    /// The DNS names and IP addresses among the subject alternative names.
    pub hosts: Vec<String>,
    /// The URIs among them.
    pub uris: Vec<String>,
    /// When it becomes valid.
    pub not_before: WallMs,
    /// When it expires.
    pub expires: WallMs,
    /// Whether it may issue certificates.
    pub is_authority: bool,
    /// Whether its extended key usage allows serverAuth. A certificate without that extension allows everything.
    pub allows_server: bool,
    /// The same for clientAuth.
    pub allows_client: bool,
    /// The issuer's name in DER.
    pub(crate) issuer: Vec<u8>,
    pub(crate) issuer_key_id: Option<Vec<u8>>,
}

impl Certificate {
    /// Parses DER.
    ///
    /// # Errors
    /// It is not a certificate.
    pub fn parse(der: &[u8]) -> Result<Certificate, Problem> {
        const MALFORMED: Problem = Problem::Damaged("a certificate is malformed");
        let (_, parsed) = parse_x509_certificate(der).map_err(|_| MALFORMED)?;
        let usage = parsed.extended_key_usage().map_err(|_| MALFORMED)?;
        let alternatives = parsed.subject_alternative_name().map_err(|_| MALFORMED)?;
        let alternatives = || alternatives.iter().flat_map(|extension| &extension.value.general_names);
        let common_name = match parsed.subject().iter_common_name().collect::<Vec<_>>()[..] {
            [only] => only.as_str().unwrap_or_default(),
            _ => "",
        };
        Ok(Certificate {
            common_name: common_name.to_owned(),
            issuer_name: parsed.issuer().iter_common_name().filter_map(|name| name.as_str().ok()).collect(),
            serial: show_serial(parsed.raw_serial()),
            hosts: alternatives().filter_map(host).collect(),
            uris: alternatives().filter_map(uri).collect(),
            not_before: wall(parsed.validity().not_before),
            expires: wall(parsed.validity().not_after),
            is_authority: parsed.is_ca(),
            allows_server: usage.as_ref().is_none_or(|usage| usage.value.server_auth),
            allows_client: usage.as_ref().is_none_or(|usage| usage.value.client_auth),
            issuer: parsed.issuer().as_raw().to_vec(),
            issuer_key_id: issuer_key_id(parsed.extensions()),
        })
    }

    /// Whether a client that dials `host`, a DNS name or IP address, accepts the certificate's names.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => self.hosts.contains(&ip.to_string()),
            Err(_) => self.hosts.iter().any(|pattern| matches_name(pattern, host.trim_end_matches('.'))),
        }
    }

    /// Checks the validity period.
    pub(crate) fn check_time(&self, now: WallMs) -> Result<(), Problem> {
        if now < self.not_before {
            return Err(Problem::NotYetValid(self.not_before));
        }
        if now > self.expires { Err(Problem::Expired(self.expires)) } else { Ok(()) }
    }
}

/// Compares DNS names. A leading `*` in `pattern` stands for one label.
pub(crate) fn matches_name(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(parent) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent)),
        None => pattern.eq_ignore_ascii_case(name),
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

fn uri(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::URI(uri) = *name { Some(uri.to_owned()) } else { None }
}

pub(crate) fn issuer_key_id(extensions: &[X509Extension<'_>]) -> Option<Vec<u8>> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0.to_vec()),
        _ => None,
    })
}

pub(crate) fn show_serial(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_owned(),
    }
}

fn wall(time: ASN1Time) -> WallMs {
    WallMs(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
}
