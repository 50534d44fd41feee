//! TLS under `ureq` with a rustls configuration of the caller's choice, and the causes of failed handshakes.

use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, Read, Write};
use std::sync::Arc;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

/// Why a TLS handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TlsError {
    /// The cause, for choosing a remedy.
    pub kind: TlsErrorKind,
    /// The cause, for people.
    pub message: String,
}

/// The causes that have different remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsErrorKind {
    /// The server answered in another protocol, or hung up on the first message.
    NotTls,
    /// No trusted CA signed the server's certificate.
    UnknownCa,
    /// The server's certificate is for other hosts.
    WrongName,
    /// The server's certificate has expired.
    Expired,
    /// The server's certificate is not valid yet.
    NotYetValid,
    /// The server refuses the client's certificate.
    ClientRefused,
    /// Anything else.
    Other,
}

impl TlsError {
    /// The TLS error that an I/O error wraps.
    #[must_use]
    pub fn within(error: &io::Error) -> Option<TlsError> {
        let inner = error.get_ref()?;
        inner.downcast_ref::<TlsError>().cloned().or_else(|| inner.downcast_ref().map(TlsError::of))
    }

    fn of(error: &rustls::Error) -> TlsError {
        use {AlertDescription as Alert, CertificateError as Certificate, TlsErrorKind as Kind};
        let kind = match error {
            rustls::Error::InvalidMessage(_) => Kind::NotTls,
            rustls::Error::InvalidCertificate(why) => match why {
                Certificate::UnknownIssuer | Certificate::BadSignature => Kind::UnknownCa,
                Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => Kind::WrongName,
                Certificate::Expired | Certificate::ExpiredContext { .. } => Kind::Expired,
                Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => Kind::NotYetValid,
                _ => Kind::Other,
            },
            rustls::Error::AlertReceived(
                Alert::CertificateExpired
                | Alert::CertificateRevoked
                | Alert::CertificateRequired
                | Alert::CertificateUnknown
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate,
            ) => Kind::ClientRefused,
            _ => Kind::Other,
        };
        TlsError { kind, message: tls::describe(error) }
    }

    fn hangup() -> io::Error {
        let message = "the other end hung up instead of answering in TLS".to_owned();
        io::Error::other(TlsError { kind: TlsErrorKind::NotTls, message })
    }
}

/// A configuration under which every handshake fails at the server's certificate.
#[must_use]
pub fn trusting_nothing() -> Option<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(tls::provider());
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    Some(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

/// Wraps the connections of `https` URLs in TLS. `ureq`'s own connector cannot take one.
#[derive(Debug)]
pub(super) struct TlsConnector(pub Option<Arc<ClientConfig>>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(&self, details: &ConnectionDetails, plain: Option<In>) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(plain) = plain else { return Ok(None) };
        let Some(config) = self.0.as_ref().filter(|_| details.needs_tls()) else { return Ok(Some(Either::A(plain))) };
        let name = tls::server_name(details.uri.host().unwrap_or_default())?;
        let mut connection = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(Box::new(plain) as Box<dyn Transport>, details.current_time.clone());
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(|error| {
            let is_hangup = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
            if is_hangup && connection.protocol_version().is_none() { TlsError::hangup() } else { error }
        })?;
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { buffers, stream: StreamOwned::new(connection, socket) })))
    }
}

pub(super) struct TlsTransport {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let written = self.stream.write_all(&self.buffers.output()[..amount]).and_then(|()| self.stream.flush());
        // In TLS 1.3 a server refuses a client certificate after the client's handshake has ended. Its alert says why it hung up.
        Ok(written.map_err(|error| self.pending_alert().unwrap_or(error))?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl TlsTransport {
    fn pending_alert(&mut self) -> Option<io::Error> {
        self.stream.conn.read_tls(&mut self.stream.sock).ok()?;
        self.stream.conn.process_new_packets().err().map(io::Error::other)
    }
}
