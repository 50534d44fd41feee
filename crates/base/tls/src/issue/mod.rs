//! Issues certificates: a CA, and the node and client certificates that it signs.
//!
//! ```text
//!   Authority::create ─▶ ca.crt, ca.key ─▶ Authority::load ─┬─ node(hosts)       CN=node, serverAuth + clientAuth, hosts as SANs
//!                                                           ├─ client(user)      CN=user, clientAuth
//!                      signing_request(key) ────────────────┼─ sign_node(request, hosts)
//!                                                           ├─ renew(old)        the same key, name and hosts
//!                                                           └─ revoke(serials)   a revocation list
//! ```
//!
//! Keys are ECDSA P-256. Every certificate has key identifiers, key usage and critical basic constraints, which strict verifiers
//! such as Python 3.13's require.
//!
//! Invariants: a client certificate is never named [`NODE_NAME`] and never allows serverAuth. A signing request contributes only its
//! public key. No certificate outlives its CA.

mod files;
mod pin;
mod renewal;
#[cfg(test)]
mod tests;

pub use files::{Existing, write_file};
pub use pin::Pin;
pub use renewal::{Renewable, replace_certificate};

use crate::{Authorities, Error, NODE_NAME};
use base64::Engine;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertificateSigningRequestParams,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PublicKeyData, RevokedCertParams, SanType, SerialNumber,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use std::fmt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{WallMs, show_time};
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

const DAY: Duration = Duration::from_hours(24);
/// The default lifetime of a CA.
pub const CA_LIFETIME: Duration = DAY.saturating_mul(3650);
/// The default lifetime of a node certificate. Apple's TLS clients refuse more than 825 days.
pub const NODE_LIFETIME: Duration = DAY.saturating_mul(730);
/// The default lifetime of a client certificate.
pub const CLIENT_LIFETIME: Duration = DAY.saturating_mul(365);
/// The longest lifetime that can be asked for.
const LIFETIME_MAX: Duration = DAY.saturating_mul(36_500);
/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
const BACKDATE: Duration = Duration::from_hours(1);
/// In the subject of every certificate.
const ORGANIZATION: &str = "Polder";
/// RFC 5280's upper bound for a common name.
const COMMON_NAME_CHARS_MAX: usize = 64;
/// Bounds the size of a certificate, which every handshake carries.
const HOSTS_MAX: usize = 100;

/// Why nothing was issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A subject alternative name is not a DNS name or an IP address.
    #[error("{0:?} is neither a DNS name nor an IP address")]
    Host(String),
    /// A node certificate has no hosts, or too many.
    #[error("a node certificate needs between 1 and {HOSTS_MAX} hosts")]
    HostCount,
    /// A client certificate was asked for under the name of the nodes.
    #[error("the name `{NODE_NAME}` is reserved for nodes: its holder could join the cluster and read all data")]
    ReservedName,
    /// The user's name does not fit into a common name.
    #[error("a user name in a certificate has 1 to {COMMON_NAME_CHARS_MAX} printable characters and no blanks")]
    UserName,
    /// The lifetime is out of range.
    #[error("a lifetime is between 1 second and 100 years")]
    Lifetime,
    /// A private key cannot be used.
    #[error("the key is not an ECDSA, Ed25519 or RSA key in PKCS #8 form; `openssl pkey` converts other forms")]
    KeyFormat,
    /// None of the certificates belongs to the key.
    #[error("the CA key belongs to none of the CA certificates")]
    KeyMismatch,
    /// The key's certificate may not sign others.
    #[error("the certificate of that key is not a CA certificate")]
    NotCa,
    /// The CA's certificate has expired.
    #[error("the CA certificate expired at {}", show_time(*.0))]
    CaExpired(WallMs),
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] Error),
    /// A certificate or revocation list is not valid X.509.
    #[error("it is not valid X.509")]
    Malformed,
    /// A certificate or revocation list comes from another CA.
    #[error("it was signed by another CA")]
    OtherIssuer,
    /// A certificate has fields that a renewal would lose.
    #[error("it is not a node's or client's certificate that Polder issued")]
    NotRenewable,
    /// A certificate shares its file with a key.
    #[error("the file also holds a private key; move that into a file of its own")]
    HoldsKey,
    /// A signing request cannot be parsed, or its signature is wrong.
    #[error("the certificate signing request is not valid")]
    Request,
    /// The system has no random numbers, or signing failed.
    #[error("signing failed: {0}")]
    Signing(#[from] rcgen::Error),
}

type Result<T> = std::result::Result<T, IssueError>;

/// When a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first moment.
    pub from: SystemTime,
    /// The last moment.
    pub until: SystemTime,
}

impl Validity {
    /// Valid for `lifetime` from now.
    ///
    /// # Errors
    /// The lifetime is under a second or over 100 years.
    pub fn from_now(lifetime: Duration) -> Result<Validity> {
        if !(Duration::from_secs(1)..=LIFETIME_MAX).contains(&lifetime) {
            return Err(IssueError::Lifetime);
        }
        let now = SystemTime::now();
        Ok(Validity { from: now - BACKDATE, until: now + lifetime })
    }
}

/// A certificate and its private key, both as PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate, followed by its issuer's if that is an intermediate CA.
    pub certificate: String,
    /// The key, in PKCS #8 form.
    pub key: String,
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A new private key as PEM, in PKCS #8 form.
///
/// # Errors
/// The system has no random numbers.
pub fn generate_key() -> Result<String> {
    Ok(new_key()?.serialize_pem())
}

/// A PKCS #10 signing request for a node's key, as PEM.
///
/// # Errors
/// The key cannot be used.
pub fn signing_request(key: &PrivateKeyDer<'_>) -> Result<String> {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(NODE_NAME);
    Ok(params.serialize_request(&KeyPair::try_from(key).map_err(|_| IssueError::KeyFormat)?)?.pem()?)
}

/// The fingerprint of the public key in a PEM signing request.
///
/// # Errors
/// The request is malformed, or not signed by that key.
pub fn request_key(request: &str) -> Result<Pin> {
    let request = CertificateSigningRequestParams::from_pem(request).map_err(|_| IssueError::Request)?;
    Ok(Pin::of(&request.public_key.subject_public_key_info()))
}

/// A CA with its private key.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    expires: SystemTime,
    is_root: bool,
}

impl Authority {
    /// Creates a self-signed CA. Its name has a random part, so that an old and a new CA can be told apart in one bundle.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn create(validity: Validity) -> Result<Authority> {
        let key = new_key()?;
        let mut params = base_params(&format!("Polder CA {}", hex(&random::<4>()?)), validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Authority { issuer: Issuer::new(params, key), certificate, expires: validity.until, is_root: true })
    }

    /// Reads the CA's certificate, which may be one of several in its file, and its key.
    ///
    /// # Errors
    /// A file cannot be used, or as for [`Authority::new`].
    pub fn load(certificates: &Path, key: &Path) -> Result<Authority> {
        use crate::pem;
        Authority::new(&pem::load(certificates, pem::certificates)?, &pem::load(key, pem::private_key)?)
    }

    /// The CA among `certificates` that `key` belongs to; of several, the one that expires last.
    ///
    /// # Errors
    /// There is none, or it is not a CA.
    pub fn new(certificates: &[CertificateDer<'_>], key: &PrivateKeyDer<'_>) -> Result<Authority> {
        let key = KeyPair::try_from(key).map_err(|_| IssueError::KeyFormat)?;
        let parsed = certificates.iter().filter_map(|der| Some((der, parse(der).ok()?)));
        let (der, x509) = parsed
            .filter(|(_, x509)| *x509.public_key().subject_public_key.data == *key.public_key_raw())
            .max_by_key(|(_, x509)| x509.validity().not_after)
            .ok_or(IssueError::KeyMismatch)?;
        if !x509.is_ca() {
            return Err(IssueError::NotCa);
        }
        Ok(Authority {
            issuer: Issuer::from_ca_cert_der(der, key)?,
            certificate: der.clone().into_owned(),
            expires: x509.validity().not_after.to_datetime().into(),
            is_root: x509.subject() == x509.issuer(),
        })
    }

    /// The CA's own certificate and key.
    #[must_use]
    pub fn export(&self) -> Issued {
        Issued { certificate: certificate_pem(&self.certificate), key: self.issuer.key().serialize_pem() }
    }

    /// The CA's certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Issues a node certificate with a new key. `hosts` are DNS names and IP addresses without brackets.
    ///
    /// # Errors
    /// A host is not valid, or the CA has expired.
    pub fn node(&self, hosts: &[impl AsRef<str>], validity: Validity) -> Result<Issued> {
        let key = new_key()?;
        Ok(Issued { certificate: self.sign(node_params(hosts, validity)?, &key)?, key: key.serialize_pem() })
    }

    /// Issues a node certificate for the key in a PEM signing request. Whatever else the request asks for is ignored.
    ///
    /// # Errors
    /// As for [`Authority::node`], or the request is not valid.
    pub fn sign_node(&self, request: &str, hosts: &[impl AsRef<str>], validity: Validity) -> Result<String> {
        let request = CertificateSigningRequestParams::from_pem(request).map_err(|_| IssueError::Request)?;
        self.sign(node_params(hosts, validity)?, &request.public_key)
    }

    /// Issues a client certificate with a new key.
    ///
    /// # Errors
    /// The name is reserved or not valid, or the CA has expired.
    pub fn client(&self, user: &str, validity: Validity) -> Result<Issued> {
        if user.eq_ignore_ascii_case(NODE_NAME) {
            return Err(IssueError::ReservedName);
        }
        let is_odd = |c: char| c.is_whitespace() || stdx::escape::is_unprintable(c);
        if !(1..=COMMON_NAME_CHARS_MAX).contains(&user.chars().count()) || user.contains(is_odd) {
            return Err(IssueError::UserName);
        }
        let key = new_key()?;
        Ok(Issued { certificate: self.sign(client_params(user, validity)?, &key)?, key: key.serialize_pem() })
    }

    /// Revocation lists as PEM: this CA's list in `lists` with `certificates` added, followed by the lists of other CAs.
    ///
    /// # Errors
    /// One of the certificates is not this CA's, or a list is damaged.
    pub fn revoke(
        &self,
        lists: &[CertificateRevocationListDer<'_>],
        certificates: &[CertificateDer<'_>],
    ) -> Result<String> {
        let own = parse(&self.certificate)?;
        let now = OffsetDateTime::now_utc();
        let (mut revoked, mut others) = (std::collections::BTreeMap::new(), String::new());
        for der in lists {
            let (_, list) = x509_parser::parse_x509_crl(der).map_err(|_| IssueError::Malformed)?;
            if list.verify_signature(own.public_key()).is_ok() {
                let entries = list.iter_revoked_certificates();
                revoked.extend(entries.map(|e| (e.raw_serial().to_vec(), e.revocation_date.to_datetime())));
            } else {
                others += &pem("X509 CRL", der);
            }
        }
        for der in certificates {
            let x509 = parse(der)?;
            x509.verify_signature(Some(own.public_key())).map_err(|_| IssueError::OtherIssuer)?;
            revoked.entry(x509.raw_serial().to_vec()).or_insert(now);
        }
        let key_id = own.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
            _ => None,
        });
        let entry = |(serial, revocation_time): (Vec<u8>, _)| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now - BACKDATE,
            next_update: self.expires.into(),
            crl_number: u64::try_from(now.unix_timestamp_nanos()).unwrap_or_default().into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.into_iter().map(entry).collect(),
            key_identifier_method: key_id.unwrap_or(KeyIdMethod::Sha256),
        };
        Ok(list.signed_by(&self.issuer)?.pem()? + &others)
    }

    fn sign(&self, mut params: CertificateParams, key: &impl PublicKeyData) -> Result<String> {
        if self.expires < SystemTime::now() {
            let seconds = self.expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            return Err(IssueError::CaExpired(WallMs(seconds * 1000)));
        }
        params.not_after = params.not_after.min(self.expires.into());
        let chain = if self.is_root { String::new() } else { certificate_pem(&self.certificate) };
        Ok(params.signed_by(key, &self.issuer)?.pem() + &chain)
    }
}

/// The certificates of CAs as PEM, without whatever else their file holds.
#[must_use]
pub fn bundle_pem(authorities: &Authorities) -> String {
    authorities.certificates().iter().map(certificate_pem).collect()
}

fn certificate_pem(certificate: &CertificateDer<'_>) -> String {
    pem("CERTIFICATE", certificate)
}

fn pem(label: &str, der: &[u8]) -> String {
    // 48 bytes are the 64 characters of a line.
    let lines: Vec<_> = der.chunks(48).map(|line| base64::engine::general_purpose::STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).map(|(_, x509)| x509).map_err(|_| IssueError::Malformed)
}

fn new_key() -> Result<KeyPair> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| rcgen::Error::RingUnspecified)?;
    Ok(bytes)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, ORGANIZATION);
    name.push(DnType::CommonName, common_name);
    name
}

/// The parameters of a leaf certificate, before its purposes are added.
fn base_params(common_name: &str, validity: Validity) -> Result<CertificateParams> {
    let mut serial = random::<16>()?;
    // Positive, and always of the same length.
    serial[0] = serial[0] & 0x7f | 0x40;
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(common_name);
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    (params.not_before, params.not_after) = (validity.from.into(), validity.until.into());
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn client_params(user: &str, validity: Validity) -> Result<CertificateParams> {
    let mut params = base_params(user, validity)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

fn node_params(hosts: &[impl AsRef<str>], validity: Validity) -> Result<CertificateParams> {
    if !(1..=HOSTS_MAX).contains(&hosts.len()) {
        return Err(IssueError::HostCount);
    }
    let mut params = base_params(NODE_NAME, validity)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    for host in hosts {
        let name = alternative_name(host.as_ref()).ok_or_else(|| IssueError::Host(host.as_ref().to_owned()))?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    Ok(params)
}

/// An IP address, a DNS name, or a DNS name after `*.`.
fn alternative_name(host: &str) -> Option<SanType> {
    if let Ok(ip) = host.parse() {
        return Some(SanType::IpAddress(ip));
    }
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_valid = matches!(ServerName::try_from(name.strip_prefix("*.").unwrap_or(&name)), Ok(ServerName::DnsName(_)));
    is_valid.then(|| name.try_into().ok().map(SanType::DnsName)).flatten()
}
