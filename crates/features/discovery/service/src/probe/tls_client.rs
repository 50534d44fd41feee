//! TLS for probes. No configuration here has a client certificate, so a target never sees the node's identity.

use super::dialer::LimitedStream;
use super::endpoint::Endpoint;
use super::error::{Error, before};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// What one probe asks of TLS.
pub(super) struct TlsOptions<'a> {
    /// The name to send and to verify. Empty: the endpoint's host.
    pub server_name: &'a str,
    pub skip_verify: bool,
    /// The protocol to offer by ALPN.
    pub protocol: Option<&'static [u8]>,
}

pub(super) struct TlsClient {
    ca: Option<PathBuf>,
    /// Built at first use: the system's CAs take memory that most nodes never need.
    verifying: OnceLock<Arc<ClientConfig>>,
    unverified: Arc<ClientConfig>,
}

impl TlsClient {
    /// A client that trusts the CAs in the file `ca`, or those of the system.
    pub fn new(ca: Option<PathBuf>) -> TlsClient {
        let mut unverified = config(RootCertStore::empty());
        let verifier = AnyCertificate(tls::provider().signature_verification_algorithms);
        unverified.dangerous().set_certificate_verifier(Arc::new(verifier));
        TlsClient { ca, verifying: OnceLock::new(), unverified: Arc::new(unverified) }
    }

    pub async fn handshake(
        &self,
        stream: LimitedStream,
        endpoint: &Endpoint,
        options: TlsOptions<'_>,
        deadline: Instant,
    ) -> Result<TlsStream<LimitedStream>, Error> {
        let name = server_name(endpoint, options.server_name)?;
        let config = if options.skip_verify { self.unverified.clone() } else { self.verifying()? };
        let protocols = options.protocol.into_iter().map(<[u8]>::to_vec).collect();
        let handshake = TlsConnector::from(config).with_alpn(protocols).connect(name, stream);
        before(deadline, "waiting for the TLS handshake", async { Box::pin(handshake).await.map_err(Error::Tls) }).await
    }

    fn verifying(&self) -> Result<Arc<ClientConfig>, Error> {
        if let Some(config) = self.verifying.get() {
            return Ok(config.clone());
        }
        let authorities = self.ca.as_deref().map_or_else(tls::Authorities::system, tls::Authorities::load);
        let unusable =
            |error: tls::Error| Error::Invalid(format!("no CAs (see registry.checks.ca): {}", error.problem));
        let mut verifying = config(RootCertStore::empty());
        verifying.dangerous().set_certificate_verifier(authorities.map_err(unusable)?.server_verifier());
        Ok(self.verifying.get_or_init(|| Arc::new(verifying)).clone())
    }
}

/// The name to verify: `chosen`, or the endpoint's host if that is empty.
pub(super) fn server_name(endpoint: &Endpoint, chosen: &str) -> Result<ServerName<'static>, Error> {
    let name = if chosen.is_empty() { endpoint.host.to_string() } else { super::clip(chosen).to_owned() };
    tls::server_name(&name).map_err(|error| Error::Invalid(error.to_string()))
}

fn config(roots: RootCertStore) -> ClientConfig {
    let mut config = ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    // A resumed session would hide a certificate that has expired or was replaced.
    config.resumption = Resumption::disabled();
    config
}

/// The verifier of `TLSSkipVerify`. Signatures are not checked either: a key that nobody vouches for proves nothing, and rustls
/// cannot read the X.509 version 1 certificates that `openssl x509 -req` makes.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
