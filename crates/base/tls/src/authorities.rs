//! The CAs that are trusted.

use crate::{Error, Problem, describe, pem};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where Debian, Red Hat, SUSE, and Alpine, macOS and the BSDs keep the public CAs.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// One or more trusted CAs.
#[derive(Clone, Debug)]
pub struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    store: Arc<RootCertStore>,
}

impl Authorities {
    /// Reads a file.
    ///
    /// # Errors
    /// It has no certificate, or one that cannot be used.
    pub fn load(path: &Path) -> Result<Authorities, Error> {
        Authorities::parse(&pem::read(path)?).map_err(|problem| problem.of(path))
    }

    /// Parses a file's bytes.
    ///
    /// # Errors
    /// As for [`Authorities::load`].
    pub fn parse(bytes: &[u8]) -> Result<Authorities, Problem> {
        let certificates = pem::certificates(bytes)?;
        let mut store = RootCertStore::empty();
        for certificate in &certificates {
            store.add(certificate.clone()).map_err(|error| Problem::Rejected(describe(&error)))?;
        }
        Ok(Authorities { certificates, store: Arc::new(store) })
    }

    /// The public CAs of this machine: those in `SSL_CERT_FILE`, or else the system's bundle.
    ///
    /// # Errors
    /// There is no such file.
    pub fn system() -> Result<Authorities, Error> {
        let bundle = SYSTEM_BUNDLES.into_iter().find(|path| Path::new(path).exists()).unwrap_or(SYSTEM_BUNDLES[0]);
        let path = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
        let path = path.map_or_else(|| PathBuf::from(bundle), PathBuf::from);
        let mut certificates = pem::certificates(&pem::read(&path)?).map_err(|problem| problem.of(&path))?;
        let mut store = RootCertStore::empty();
        // A bundle may hold old CAs that rustls cannot parse.
        certificates.retain(|certificate| store.add(certificate.clone()).is_ok());
        Ok(Authorities { certificates, store: Arc::new(store) })
    }

    /// Their certificates.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    pub(crate) fn store(&self) -> Arc<RootCertStore> {
        self.store.clone()
    }
}
