//! Fingerprints of certificates, and the first contact of a joining node, which knows its cluster's CAs only by their fingerprint.

use super::hex;
use crate::{Authorities, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, SignatureScheme, WantsVerifier};
use std::fmt;
use std::sync::Arc;

/// The SHA-256 of a certificate's DER form, or of several one after the other. A join token carries that of the cluster's CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin([u8; 32]);

impl Pin {
    /// The fingerprint of a certificate or a key.
    #[must_use]
    pub fn of(der: &[u8]) -> Pin {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, der).as_ref());
        Pin(bytes)
    }

    /// The fingerprint of a bundle. For one CA, it is that of its certificate.
    #[must_use]
    pub fn of_bundle(authorities: &Authorities) -> Pin {
        Pin::of(&authorities.certificates().iter().flat_map(|der| der.iter().copied()).collect::<Vec<_>>())
    }

    /// Reads 64 hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Pin> {
        let digits: Vec<_> = text.chars().map(|c| c.to_digit(16)).collect::<Option<_>>()?;
        let digits: [u32; 64] = digits.try_into().ok()?;
        Some(Pin(std::array::from_fn(|i| (digits[2 * i] << 4 | digits[2 * i + 1]) as u8)))
    }

    /// A configuration that accepts any server. It is only for downloading the bundle that [`Pin::verify`] then checks: send no secret
    /// with it.
    #[must_use]
    pub fn download_config() -> ClientConfig {
        let verifier = Arc::new(AnyServer(provider().signature_verification_algorithms));
        joining(builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
    }

    /// If `bundle` is the pinned one, a configuration that trusts only its CAs, and verifies the server's name.
    #[must_use]
    pub fn verify(&self, bundle: &Authorities) -> Option<ClientConfig> {
        (Pin::of_bundle(bundle) == *self)
            .then(|| joining(builder().with_root_certificates(bundle.store()).with_no_client_auth()))
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

fn joining(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![b"http/1.1".to_vec(), crate::selection::JOINING.to_vec()];
    config
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("ring supports the default versions")
}

#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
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
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
