//! A node's checks of the certificates of others: the chain, revocation, and for peers the name.

use crate::certificate::matches_name;
use crate::revocation::Revocations;
use crate::{Authorities, Certificate, provider};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use std::sync::Arc;
use stdx::escape;

/// The common name of a node's certificate, unless `tls.peer_names` says otherwise.
pub const NODE_NAME: &str = "node";

/// Why a valid certificate does not make its holder a node. Displayed after the words "the certificate".
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotANode {
    #[error("of \"{}\" is not a node's: none of its names is in tls.peer_names", escape(.0))]
    Name(String),
    #[error("of \"{}\" is not a node's: it lacks serverAuth or clientAuth", escape(.0))]
    Usage(String),
}

/// Verifies the other end of a connection, in either direction.
#[derive(Clone, Debug)]
pub(crate) struct Verifier {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    revocations: Arc<Revocations>,
    /// Set if the other end must be a node.
    peer_names: Option<Vec<String>>,
}

impl Verifier {
    /// Accepts every client that the CAs vouch for, and clients without a certificate.
    pub fn new(authorities: &Authorities, revocations: Arc<Revocations>) -> Result<Verifier, VerifierBuilderError> {
        Ok(Verifier {
            clients: WebPkiClientVerifier::builder_with_provider(authorities.store(), provider()).build()?,
            servers: WebPkiServerVerifier::builder_with_provider(authorities.store(), provider()).build()?,
            revocations,
            peer_names: None,
        })
    }

    /// Accepts only nodes.
    pub fn for_peers(&self, names: &[String]) -> Verifier {
        Verifier { peer_names: Some(names.to_vec()), ..self.clone() }
    }

    /// Whether a trusted CA vouches for a chain, leaving revocation and names aside.
    pub fn check_chain(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.clients.verify_client_cert(leaf, intermediates, now).map(|_| ())
    }

    fn check_holder(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        let parse = |der: &CertificateDer<'_>| Certificate::parse(der).map_err(|_| CertificateError::BadEncoding);
        let leaf = parse(leaf)?;
        let intermediates = intermediates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        if intermediates.iter().chain([&leaf]).any(|certificate| self.revocations.contains(certificate)) {
            return Err(CertificateError::Revoked.into());
        }
        self.peer_names.as_ref().map_or(Ok(()), |names| check_node(&leaf, names))
    }
}

/// A node's certificate has one of `names`, and may serve as well as dial. A client's fails the latter even if its user is called `node`.
pub(crate) fn check_node(certificate: &Certificate, names: &[String]) -> Result<(), Error> {
    let has = |name: &String| {
        *name == certificate.common_name
            || certificate.uris.contains(name)
            || (name != NODE_NAME && certificate.hosts.iter().any(|host| matches_name(name, host)))
    };
    let refusal = if !names.iter().any(has) {
        NotANode::Name(certificate.common_name.clone())
    } else if !(certificate.allows_server && certificate.allows_client) {
        NotANode::Usage(certificate.common_name.clone())
    } else {
        return Ok(());
    };
    Err(CertificateError::Other(OtherError(Arc::new(refusal))).into())
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.peer_names.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.clients.verify_client_cert(leaf, intermediates, now)?;
        self.check_holder(leaf, intermediates).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.servers.verify_server_cert(leaf, intermediates, name, ocsp, now)?;
        self.check_holder(leaf, intermediates).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.servers.supported_verify_schemes()
    }
}
