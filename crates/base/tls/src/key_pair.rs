//! A certificate chain with its private key.

use crate::{Certificate, Error, Problem, describe, pem, provider};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// A certificate chain, and the private key that matches its first certificate.
#[derive(Clone)]
pub struct KeyPair {
    certificate: Certificate,
    certified: Arc<CertifiedKey>,
    key: Arc<PrivateKeyDer<'static>>,
}

impl KeyPair {
    /// Reads two files, which may be the same one.
    ///
    /// # Errors
    /// One cannot be used, or they do not match.
    pub fn load(cert: &Path, key: &Path) -> Result<KeyPair, Error> {
        KeyPair::parse((cert, &pem::read(cert)?), (key, &pem::read(key)?))
    }

    /// Takes the path and the bytes of each file.
    pub(crate) fn parse(cert: (&Path, &[u8]), key: (&Path, &[u8])) -> Result<KeyPair, Error> {
        let chain = pem::certificates(cert.1).map_err(|problem| problem.of(cert.0))?;
        let certificate = Certificate::parse(&chain[0]).map_err(|problem| problem.of(cert.0))?;
        let der = pem::private_key(key.1).map_err(|problem| problem.of(key.0))?;
        let signer = provider().key_provider.load_private_key(der.clone_key());
        let certified = CertifiedKey::new(chain, signer.map_err(|_| Problem::UnsupportedKey.of(key.0))?);
        match certified.keys_match() {
            Ok(()) => Ok(KeyPair { certificate, certified: Arc::new(certified), key: Arc::new(der) }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(Problem::KeyMismatch(cert.0.to_owned()).of(key.0)),
            Err(error) => Err(Problem::Rejected(describe(&error)).of(cert.0)),
        }
    }

    /// The first certificate.
    #[must_use]
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// That certificate and the intermediate CAs behind it.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }

    /// The private key.
    #[must_use]
    pub fn key(&self) -> &PrivateKeyDer<'static> {
        &self.key
    }

    pub(crate) fn certified(&self) -> Arc<CertifiedKey> {
        self.certified.clone()
    }

    /// Presents this pair in every handshake, as server or client.
    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(self.certified.clone()))
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}
