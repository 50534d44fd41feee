//! One connection to one node, in either protocol.

mod grpc;
mod resp;

pub use grpc::{GrpcChannel, frame, take_message};
pub use resp::RespLink;

use crate::error::{ConnectError, Error};
use crate::request::{Completion, Request, RequestError};
use crate::target::{Endpoint, Protocol, Target};
use grpc::GrpcLink;
use std::io;
use std::sync::{Arc, OnceLock};
use std::task::Context;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// An open connection that is logged in. Any number of requests may be in flight.
pub(crate) trait Link: Send {
    /// Queues a request, which the next `poll` sends. `value` is used only by writes.
    fn send(&mut self, request: Request, key: &[u8], value: &[u8]);

    /// Sends and receives what it can, and appends the requests that have ended. If it appends none, the task is woken when
    /// there is more to do. After an error the connection is unusable.
    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Result<(), RequestError>;

    /// When the request at the head of the queue was sent.
    fn oldest(&self) -> Option<Instant>;

    /// Closes the connection, and returns the requests without a reply.
    fn close(self: Box<Self>) -> Vec<Request>;
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// Opens connections with the target's TLS settings and login.
pub struct Dialer {
    target: Target,
    tls: Option<TlsConnector>,
    timeout: Duration,
    /// The etcd auth token. All connections share it, because a login costs the server a password hash.
    auth_token: OnceLock<String>,
}

impl Dialer {
    /// Reads the TLS files. `timeout` covers connecting, the handshake and the login.
    pub fn new(target: &Target, timeout: Duration) -> Result<Dialer, Error> {
        let mut config = target.tls.as_ref().map(tls::ClientOptions::config).transpose()?;
        if let Some(config) = config.as_mut().filter(|_| target.protocol == Protocol::Etcd) {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        let tls = config.map(|config| TlsConnector::from(Arc::new(config)));
        Ok(Dialer { target: target.clone(), tls, timeout, auth_token: OnceLock::new() })
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.target.protocol
    }

    pub(crate) async fn open(&self, endpoint: &Endpoint) -> Result<Box<dyn Link>, ConnectError> {
        Ok(match self.target.protocol {
            Protocol::Redis => Box::new(self.open_resp(endpoint).await?),
            Protocol::Etcd => Box::new(GrpcLink::new(self.open_grpc(endpoint).await?)),
        })
    }

    /// Connects to a Redis port.
    pub async fn open_resp(&self, endpoint: &Endpoint) -> Result<RespLink, ConnectError> {
        self.in_time(RespLink::open(self, endpoint)).await
    }

    /// Connects to an etcd port.
    pub async fn open_grpc(&self, endpoint: &Endpoint) -> Result<GrpcChannel, ConnectError> {
        self.in_time(GrpcChannel::open(self, endpoint)).await
    }

    /// Applies the timeout to a step of setting up a connection.
    pub(crate) async fn in_time<T>(
        &self,
        step: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        tokio::time::timeout(self.timeout, step).await.unwrap_or(Err(ConnectError::Timeout))
    }

    async fn socket(&self, endpoint: &Endpoint) -> Result<Box<dyn Socket>, ConnectError> {
        let is_private = self.tls.is_some() || endpoint.is_loopback();
        if self.target.login.is_some() && !is_private && !self.target.allow_cleartext_login {
            return Err(ConnectError::CleartextLogin);
        }
        let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        let stream = stream.map_err(ConnectError::Unreachable)?;
        let Some(connector) = &self.tls else { return Ok(Box::new(stream)) };
        let handshake = async { connector.connect(tls::server_name(&endpoint.host)?, stream).await };
        Ok(Box::new(handshake.await.map_err(|error| ConnectError::Tls(tls::describe_io(&error)))?))
    }
}

/// Explains a connection that broke before its first reply. In TLS 1.3, that is when a refused client certificate shows.
fn broken_at_start(error: &io::Error, protocol: Protocol) -> ConnectError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(refusal) => ConnectError::Tls(tls::describe(refusal)),
        None => ConnectError::WrongProtocol(protocol),
    }
}
