//! Renews a certificate: a later expiry for the same key, name and hosts. Only one file changes, so the change is atomic.

use super::{Authority, BACKDATE, Existing, IssueError, Issued, ORGANIZATION, Result, Validity};
use super::{client_params, node_params, parse, write_file};
use crate::revocation::Revocations;
use crate::{Certificate, NODE_NAME, pem};
use rcgen::SubjectPublicKeyInfo;
use rustls::pki_types::CertificateDer;
use std::io;
use std::path::Path;
use std::time::Duration;
use stdx::WallMs;

/// A node's or client's certificate in the form that Polder issues.
#[derive(Debug)]
pub struct Renewable {
    /// Its fields.
    pub certificate: Certificate,
    der: CertificateDer<'static>,
    public_key: Vec<u8>,
}

impl Renewable {
    /// Reads the first certificate of a file's content.
    ///
    /// # Errors
    /// There is none, it has another form, or the file also holds a key, which a renewal would overwrite.
    pub fn parse(content: &[u8]) -> Result<Renewable> {
        let der = pem::certificates(content).map_err(|_| IssueError::Malformed)?.swap_remove(0);
        let (certificate, x509) = (Certificate::parse(&der).map_err(|_| IssueError::Malformed)?, parse(&der)?);
        let is_ours =
            x509.subject().iter_organization().any(|name| name.as_str().is_ok_and(|name| name == ORGANIZATION));
        let has_our_usage =
            certificate.allows_client && certificate.allows_server == (certificate.common_name == NODE_NAME);
        if !is_ours || !has_our_usage || certificate.is_authority || !certificate.uris.is_empty() {
            return Err(IssueError::NotRenewable);
        }
        if pem::private_key(content).is_ok() {
            return Err(IssueError::HoldsKey);
        }
        let public_key = x509.public_key().raw.to_vec();
        Ok(Renewable { certificate, der: der.clone(), public_key })
    }

    /// Whether it is a node's.
    #[must_use]
    pub fn is_node(&self) -> bool {
        self.certificate.common_name == NODE_NAME
    }

    /// Whether this renews `old`.
    #[must_use]
    pub fn succeeds(&self, old: &Renewable) -> bool {
        let (new, before) = (&self.certificate, &old.certificate);
        (&self.public_key, &new.common_name, &new.hosts) == (&old.public_key, &before.common_name, &before.hosts)
            && new.expires > before.expires
    }

    /// Whether the revocation lists in a file name it.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn is_revoked_in(&self, lists: &Path) -> Result<bool> {
        Ok(pem::load(lists, Revocations::parse)?.contains(&self.certificate))
    }
}

impl Certificate {
    /// The lifetime that it was asked for with, if Polder issued it.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        Duration::from_millis(self.expires.0.saturating_sub(self.not_before.0)).saturating_sub(BACKDATE)
    }

    /// Whether it is in the last third of that lifetime.
    #[must_use]
    pub fn is_due(&self, now: WallMs) -> bool {
        self.expires.0.checked_sub(now.0).is_some_and(|left| Duration::from_millis(left) <= self.lifetime() / 3)
    }
}

impl Authority {
    /// Issues the successor of a certificate, which may have expired.
    ///
    /// # Errors
    /// Another CA signed it, or this one has expired.
    pub fn renew(&self, old: &Renewable, validity: Validity) -> Result<String> {
        let own = parse(&self.certificate)?;
        parse(&old.der)?.verify_signature(Some(own.public_key())).map_err(|_| IssueError::OtherIssuer)?;
        let Certificate { common_name, hosts, .. } = &old.certificate;
        let params = if old.is_node() { node_params(hosts, validity) } else { client_params(common_name, validity) };
        self.sign(params?, &SubjectPublicKeyInfo::from_der(&old.public_key)?)
    }

    /// Issues a certificate with a new key for the name and hosts of `old`, which any CA may have signed.
    ///
    /// # Errors
    /// As for [`Authority::node`] and [`Authority::client`].
    pub fn reissue(&self, old: &Renewable, validity: Validity) -> Result<Issued> {
        let Certificate { common_name, hosts, .. } = &old.certificate;
        if old.is_node() { self.node(hosts, validity) } else { self.client(common_name, validity) }
    }
}

/// Replaces a certificate's file. Its predecessor is valid until it expires, so it is kept as `FILE.previous` for revoking.
///
/// # Errors
/// As for [`write_file`].
pub fn replace_certificate(path: &Path, old: &Renewable, new: &str) -> io::Result<()> {
    let mut previous = path.as_os_str().to_owned();
    previous.push(".previous");
    write_file(Path::new(&previous), &super::certificate_pem(&old.der), 0o644, Existing::Replace)?;
    write_file(path, new, 0o644, Existing::Replace)
}
