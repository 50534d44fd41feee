//! A blocking connection to a server, with TLS if its address asks for it.

use crate::address::Address;
use crate::connection::ConnectionError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CertificateError, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tls::ClientOptions;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

/// How long a server may take to accept a connection, and for each step of a TLS handshake.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// An open socket.
pub enum Socket {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Socket {
    /// Connects. The TLS files are read each time, so a long import picks up a renewed certificate.
    pub fn open(address: &Address) -> Result<Socket, ConnectionError> {
        let Some(options) = &address.tls else { return Ok(Socket::Plain(connect(address)?)) };
        let config = Arc::new(options.config().map_err(|error| ConnectionError::Refused(error.to_string()))?);
        let handshake = |name: &str| -> io::Result<Socket> {
            let mut connection =
                ClientConnection::new(config.clone(), tls::server_name(name)?).map_err(io::Error::other)?;
            let mut stream = connect(address)?;
            stream.set_read_timeout(Some(CONNECT_LIMIT))?;
            while connection.is_handshaking() {
                connection.complete_io(&mut stream).map_err(explain_silence)?;
            }
            Ok(Socket::Tls(Box::new(StreamOwned::new(connection, stream))))
        };
        // Redis Cluster announces IP addresses by default, while its nodes often share one certificate for a name.
        let opened = match (handshake(&address.host), &address.given_host) {
            (Err(error), Some(given)) if is_wrong_name(&error) => handshake(given).map_err(|_| error),
            (opened, _) => opened,
        };
        Ok(opened?)
    }

    /// The TCP connection, for setting options.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => &stream.sock,
        }
    }
}

fn connect(address: &Address) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for to in (address.host.as_str(), address.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&to, CONNECT_LIMIT) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// A plain Redis waits for the end of a line when it is sent a TLS handshake, or closes the connection.
fn explain_silence(error: io::Error) -> io::Error {
    use io::ErrorKind::{TimedOut, UnexpectedEof, WouldBlock};
    if matches!(error.kind(), TimedOut | WouldBlock | UnexpectedEof) {
        return io::Error::other("it does not answer a TLS handshake; is this its TLS port?");
    }
    error
}

/// The TLS error inside an I/O error.
pub fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn is_wrong_name(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })))
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) => stream.read(buffer),
            Socket::Tls(stream) => match stream.read(buffer) {
                // The server closed without `close_notify`.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                read => read,
            },
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) => stream.write(bytes),
            Socket::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Socket::Plain(stream) => stream.flush(),
            Socket::Tls(stream) => stream.flush(),
        }
    }
}

/// The same files as a configuration of `ureq`.
pub fn http_config(options: &ClientOptions) -> Result<TlsConfig, String> {
    let convert = |chain: &[CertificateDer<'_>]| -> Vec<_> {
        chain.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
    };
    let authorities = options.authorities().map_err(|error| error.to_string())?;
    let pair = options.key_pair().map_err(|error| error.to_string())?;
    let own = pair.map(|pair| http_key(pair.key()).map(|key| ClientCert::new_with_certs(&convert(pair.chain()), key)));
    Ok(TlsConfig::builder()
        .unversioned_rustls_crypto_provider(tls::provider())
        .root_certs(RootCerts::new_with_certs(&convert(authorities.certificates())))
        .client_cert(own.transpose()?)
        .build())
}

/// `ureq` takes a key only as PEM.
fn http_key(key: &PrivateKeyDer<'_>) -> Result<PrivateKey<'static>, String> {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(key.secret_der()));
    PrivateKey::from_pem(pem.as_bytes()).map_err(|_| "the private key is not supported".to_owned())
}
