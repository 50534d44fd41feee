//! The TLS configuration of a client, such as the command line or an import.

use crate::{Authorities, Error, KeyPair, Problem, provider};
use rustls::ClientConfig;
use rustls::pki_types::{ServerName, UnixTime};
use std::io;
use std::path::PathBuf;
use stdx::{WallMs, escape};

/// The files of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientOptions {
    /// The CAs to trust. Without a file, those of the system.
    pub ca: Option<PathBuf>,
    /// The certificate to present.
    pub cert: Option<PathBuf>,
    /// Its private key. Without a file, the key is in `cert`.
    pub key: Option<PathBuf>,
}

impl ClientOptions {
    /// The CAs to trust.
    ///
    /// # Errors
    /// Their file cannot be used.
    pub fn authorities(&self) -> Result<Authorities, Error> {
        self.ca.as_deref().map_or_else(Authorities::system, Authorities::load)
    }

    /// The certificate to present, if any.
    ///
    /// # Errors
    /// The files cannot be used, or the certificate has expired or is not for clients.
    pub fn key_pair(&self) -> Result<Option<KeyPair>, Error> {
        let Some(cert) = &self.cert else {
            return self.key.as_ref().map_or(Ok(None), |key| Err(Problem::KeyWithoutCertificate.of(key)));
        };
        let pair = KeyPair::load(cert, self.key.as_ref().unwrap_or(cert))?;
        let now = WallMs(UnixTime::now().as_secs() * 1000);
        pair.certificate().check_time(now).map_err(|problem| problem.of(cert))?;
        if !pair.certificate().allows_client {
            return Err(Problem::MissingUsage("clientAuth").of(cert));
        }
        Ok(Some(pair))
    }

    /// A configuration that verifies the server's chain and name.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn config(&self) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(self.authorities()?.server_verifier());
        Ok(match self.key_pair()? {
            Some(pair) => builder.with_client_cert_resolver(pair.resolver()),
            None => builder.with_no_client_auth(),
        })
    }
}

/// The name to verify when dialling `host`: a DNS name, or an IP address with or without brackets.
///
/// # Errors
/// It is neither.
pub fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("no certificate can hold the name {}", escape(host)))
    })
}
