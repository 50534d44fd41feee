//! Why a file cannot be used, and why a handshake failed.

use crate::verify::NotANode;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError};
use std::io;
use std::path::{Path, PathBuf};
use stdx::{WallMs, escape, show_time};

/// The remedy for a handshake without a common version or cipher.
const CIPHERS: &str =
    "enable TLS 1.3 there, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20 (CBC ciphers are not supported)";

/// A file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {problem}; {}", escape(.path.as_os_str().as_encoded_bytes()), .problem.remedy())]
pub struct Error {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What is wrong with a file. Displayed as the end of a sentence that begins with its path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The system's reason.
    #[error("cannot be read: {0}")]
    Unreadable(String),
    /// It lacks what was expected.
    #[error("holds {found}, but no {expected}")]
    Missing {
        /// What the file is for.
        expected: &'static str,
        /// What it has instead.
        found: &'static str,
    },
    /// A PEM block is cut short, or its content does not parse.
    #[error("is incomplete or damaged: {0}")]
    Damaged(&'static str),
    /// The private key needs a passphrase.
    #[error("holds an encrypted private key")]
    EncryptedKey,
    /// The private key's algorithm or size.
    #[error("holds a private key that is not supported")]
    UnsupportedKey,
    /// The private key does not belong to the certificate in this file.
    #[error("is not the key of the first certificate in {}", escape(.0.as_os_str().as_encoded_bytes()))]
    KeyMismatch(PathBuf),
    /// A private key was given without a certificate.
    #[error("is given as a key, but no certificate is")]
    KeyWithoutCertificate,
    /// The certificate expired at this time.
    #[error("expired at {}", show_time(*.0))]
    Expired(WallMs),
    /// The certificate becomes valid at this time.
    #[error("is not valid before {}", show_time(*.0))]
    NotYetValid(WallMs),
    /// A CA's certificate was given in place of one that it issued.
    #[error("begins with the certificate of a CA")]
    IsAuthority,
    /// The certificate lacks this extended key usage.
    #[error("lacks the extended key usage {0}")]
    MissingUsage(&'static str),
    /// The certificate has no DNS name or IP address.
    #[error("has no subject alternative name")]
    NoHosts,
    /// Nodes with the same settings would refuse the certificate, for this reason.
    #[error("would be refused by other nodes: {0}")]
    RefusedByPeers(String),
    /// A new CA file does not cover the node's own certificate.
    #[error("lacks the CA of this node's certificate")]
    DropsOwnAuthority,
    /// rustls does not accept the content.
    #[error("is not usable: {0}")]
    Rejected(String),
}

impl Problem {
    pub(crate) fn of(self, path: &Path) -> Error {
        Error { path: path.to_owned(), problem: self }
    }

    /// What to do about it.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Problem::Unreadable(_) => "check the path and the file's permissions",
            Problem::Missing { .. } => "give a PEM file of the right kind, and check that no two files are swapped",
            Problem::Damaged(_) => "copy the whole file again",
            Problem::EncryptedKey => "decrypt it with `openssl pkey -in FILE -out NEW`",
            Problem::UnsupportedKey => "use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits",
            Problem::KeyMismatch(_) => {
                "give the key that the certificate was issued for; in a chain, its CAs come last"
            }
            Problem::KeyWithoutCertificate => "give both or neither",
            Problem::Expired(_) => "issue a new certificate, for example with `polder cert`",
            Problem::NotYetValid(_) => "check the clocks of this machine and of the one that issued it",
            Problem::IsAuthority => "give a certificate that the CA issued, for example with `polder cert`",
            Problem::MissingUsage(_) => {
                "a node's certificate needs serverAuth and clientAuth, a client's clientAuth; one with only serverAuth \
                 belongs in tls.clients_cert"
            }
            Problem::NoHosts => "issue it for the node's DNS names and IP addresses: clients ignore the common name",
            Problem::RefusedByPeers(_) => "check tls.ca and tls.peer_names, or issue one with `polder cert node`",
            Problem::DropsOwnAuthority => "replace the node's certificate before removing its CA",
            Problem::Rejected(_) => "use X.509 version 3 certificates, such as those of `polder cert`",
        }
    }
}

/// The cause of a failed handshake or connection, for people.
#[must_use]
pub fn describe(error: &rustls::Error) -> String {
    use rustls::Error as E;
    match error {
        E::InvalidCertificate(error) => describe_certificate(error),
        E::NoCertificatesPresented => "no certificate was presented".to_owned(),
        E::AlertReceived(alert) => describe_alert(*alert),
        E::InvalidMessage(_) => "the other end does not speak TLS".to_owned(),
        E::NoApplicationProtocol => "the client asks for a protocol (ALPN) that this port does not serve".to_owned(),
        E::PeerIncompatible(why) => {
            format!("the other end has no TLS version or cipher in common ({why:?}); {CIPHERS}")
        }
        other => escape(&other.to_string()).to_string(),
    }
}

/// As [`describe`], if rustls caused the error. Otherwise the error's own text.
#[must_use]
pub fn describe_io(error: &io::Error) -> String {
    error.get_ref().and_then(|inner| inner.downcast_ref()).map_or_else(|| error.to_string(), describe)
}

fn describe_certificate(error: &CertificateError) -> String {
    use CertificateError as E;
    let show = |time: &UnixTime| show_time(WallMs(time.as_secs().saturating_mul(1000)));
    let what = match error {
        E::ExpiredContext { not_after, .. } => format!("expired at {}", show(not_after)),
        E::NotValidYetContext { not_before, .. } => format!("is not valid before {}", show(not_before)),
        E::Expired => "has expired".to_owned(),
        E::Revoked => "is revoked".to_owned(),
        E::UnknownIssuer | E::BadSignature => "is not signed by a trusted CA".to_owned(),
        E::NotValidForNameContext { expected, presented } => {
            let names: Vec<_> = presented.iter().map(|name| bare_name(name)).collect();
            let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
            format!("is not for {}, but for {}", escape(&*expected.to_str()), escape(&names))
        }
        E::InvalidPurposeContext { required, .. } => format!("does not allow {required}"),
        E::Other(other) => match other.0.downcast_ref::<NotANode>() {
            Some(not_a_node) => not_a_node.to_string(),
            // rustls does not export webpki's error type.
            None if other.to_string() == "CaUsedAsEndEntity" => {
                "is self-signed, or that of a CA; to trust a server's, name that very certificate as the CA".to_owned()
            }
            None if other.to_string() == "UnsupportedCertVersion" => "is of X.509 version 1; issue it again with a \
                subject alternative name, which makes it version 3 (`openssl x509 -req` needs -extfile for that)"
                .to_owned(),
            None => format!("is invalid ({other})"),
        },
        other => format!("is invalid ({other})"),
    };
    format!("the certificate {what}")
}

/// `a.example` of `DnsName("a.example")`.
fn bare_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, rest)| rest.trim_matches(['"', ')']))
}

fn describe_alert(alert: AlertDescription) -> String {
    use AlertDescription as A;
    match alert {
        A::UnknownCA | A::DecryptError => "the other end does not trust the CA of this end's certificate".to_owned(),
        A::CertificateExpired => "the other end says that this end's certificate has expired".to_owned(),
        A::CertificateRevoked => "the other end says that this end's certificate is revoked".to_owned(),
        A::CertificateRequired => "the other end demands a certificate".to_owned(),
        A::BadCertificate | A::CertificateUnknown | A::UnsupportedCertificate | A::AccessDenied => {
            "the other end refuses this end's certificate".to_owned()
        }
        A::HandshakeFailure | A::InsufficientSecurity | A::ProtocolVersion => {
            format!("the other end sent the TLS alert {alert:?}: it may have no version or cipher in common; {CIPHERS}")
        }
        other => format!("the other end sent the TLS alert {other:?}"),
    }
}
