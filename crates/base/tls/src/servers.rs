//! A client's check of a server's certificate.

use crate::{Authorities, Certificate, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;
use stdx::WallMs;

/// With more CAs than this, as in a system's bundle, the handshake names none.
const HINTS_MAX: usize = 4;

impl Authorities {
    /// Accepts a certificate for the dialled name that one of these CAs issued, or that is itself among them. webpki refuses the latter
    /// if it is marked as a CA, as those of `openssl req -x509` are.
    #[must_use]
    pub fn server_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        let hints = (1..=HINTS_MAX).contains(&self.certificates().len()).then(|| self.store().subjects());
        Arc::new(Verifier {
            authorities: self.clone(),
            hints,
            algorithms: provider().signature_verification_algorithms,
        })
    }
}

#[derive(Debug)]
struct Verifier {
    authorities: Authorities,
    /// Lets a node with two certificates present the one that this client trusts (RFC 8446, 4.2.4).
    hints: Option<Vec<DistinguishedName>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The checks that remain for a certificate that is trusted as it is.
fn check_trusted(der: &[u8], time: UnixTime) -> Result<(), CertificateError> {
    let certificate = Certificate::parse(der).map_err(|_| CertificateError::BadEncoding)?;
    let unix = |at: WallMs| UnixTime::since_unix_epoch(Duration::from_millis(at.0));
    let (not_before, not_after) = (unix(certificate.not_before), unix(certificate.expires));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        certificate.allows_server.then_some(()).ok_or(CertificateError::InvalidPurpose)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        if self.authorities.certificates().iter().any(|trusted| trusted[..] == leaf[..]) {
            check_trusted(leaf, now)?;
        } else {
            let roots = self.authorities.store();
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all)?;
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.hints.as_deref()
    }
}
