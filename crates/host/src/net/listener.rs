//! Binding a port, and the accept loop.

use super::proxied::{self, Proxies};
use super::transport::Acceptor;
use super::{Stream, Transport};
use crate::error::StartError;
use crate::tasks;
use config::TrustedProxies;
use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::Service;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Connections that may wait to be accepted. Clients that reconnect together after a failover must not run into the kernel's retries.
const BACKLOG: u32 = 4096;
/// Idle time before TCP probes a connection. Redis connections follow `tcp-keepalive` instead.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(300);
/// Pause after a failed accept, whose usual cause is the limit of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections of one port whose PROXY header is awaited. Further ones wait in the backlog.
const HEADERS_AWAITED_MAX: usize = 256;

/// A port that is bound and still refuses connections.
pub struct BoundPort {
    socket: TcpSocket,
    address: SocketAddr,
    purpose: &'static str,
}

impl BoundPort {
    /// Binds `address`. `purpose` names the port in errors and logs.
    pub fn new(address: SocketAddr, purpose: &'static str) -> Result<BoundPort, StartError> {
        let socket = bind(address).map_err(|error| StartError::Listen { address, purpose, error })?;
        Ok(BoundPort { socket, address, purpose })
    }

    /// Starts listening. Must be called within a runtime.
    pub fn listen(self, transport: &Transport, service: Service) -> Result<Listener, StartError> {
        let BoundPort { socket, address, purpose } = self;
        let socket = socket.listen(BACKLOG).map_err(|error| StartError::Listen { address, purpose, error })?;
        Ok(Listener {
            socket: Arc::new(socket),
            purpose,
            transport: transport.clone(),
            service,
            proxies: Proxies::default(),
        })
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restart must not wait for the previous process's connections to leave TIME_WAIT.
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit keepalive, so that a vanished client does not hold its permit for ever.
    socket.set_keepalive(true)?;
    rustix::net::sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    socket.bind(address)?;
    Ok(socket)
}

/// A listening port. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct Listener {
    socket: Arc<TcpListener>,
    purpose: &'static str,
    transport: Transport,
    service: Service,
    proxies: Proxies,
}

/// A connection with its client's address; `None` if it was refused.
type Arrival = Option<(TcpStream, SocketAddr)>;
/// Connections of trusted proxies whose header is being read.
type Awaited = FuturesUnordered<futures_util::future::BoxFuture<'static, Arrival>>;

impl Listener {
    /// Takes the PROXY protocol from these proxies. For client ports only.
    #[must_use]
    pub fn behind(self, trusted: &TrustedProxies) -> Listener {
        Listener { proxies: Proxies::new(&trusted.proxy_protocol), ..self }
    }

    /// The sources that may send a PROXY header.
    pub fn proxies(&self) -> &Proxies {
        &self.proxies
    }

    /// The address that it listens on, with the port that the system has chosen for port 0.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// A limit for protocols that count and refuse their connections themselves.
    pub const UNLIMITED: usize = Semaphore::MAX_PERMITS;

    /// The transport security of the node that listens here.
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Runs `connection` as a task for each client, until this future is dropped. Clients beyond `limit` wait in the backlog.
    pub async fn serve<F>(&self, limit: usize, mut connection: impl FnMut(Stream) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let permits = Arc::new(Semaphore::new(limit));
        let mut spawn = |stream, permit: OwnedSemaphorePermit| {
            if permit.semaphore().available_permits() == 0 {
                tracing::warn!(
                    event = "connection-limit",
                    port = self.purpose,
                    "further clients of this port have to wait"
                );
            }
            // An async block would hold the connection's future twice.
            tasks::spawn("connection", connection(stream).map(move |()| drop(permit)));
        };
        let Some(acceptor) = self.transport.acceptor(self.service) else {
            let mut awaited = Awaited::new();
            while let Ok(permit) = permits.clone().acquire_owned().await {
                let (socket, remote) = self.next_client(&mut awaited).await;
                spawn(Stream::plain(socket, remote), permit);
            }
            return;
        };
        // Each stream in the channel holds a permit.
        let (sender, mut established) = mpsc::unbounded_channel();
        let serve_established = async {
            while let Some((stream, permit)) = established.recv().await {
                spawn(stream, permit);
            }
        };
        tokio::join!(self.start_handshakes(acceptor, permits, sender), serve_established);
    }

    /// Runs each handshake as a task. It takes a permit only when it has succeeded, so a stalled one keeps no client out.
    async fn start_handshakes(
        &self,
        acceptor: Acceptor,
        permits: Arc<Semaphore>,
        established: mpsc::UnboundedSender<(Stream, OwnedSemaphorePermit)>,
    ) {
        let mut awaited = Awaited::new();
        while permits.acquire().await.is_ok() {
            let (socket, remote) = self.next_client(&mut awaited).await;
            let mut slot = acceptor.slot().await;
            let (acceptor, permits, established) = (acceptor.clone(), permits.clone(), established.clone());
            tasks::spawn("tls-handshake", async move {
                let Some(stream) = acceptor.accept(socket, remote, &mut slot).await else { return };
                tokio::select! {
                    biased;
                    // Sending fails if the port is no longer served, and that closes the connection.
                    Ok(permit) = permits.acquire_owned() => drop(established.send((stream, permit))),
                    () = slot.evicted() => {}
                }
            });
        }
    }

    /// The next connection whose client is known. A header that is slow to arrive delays no other connection.
    async fn next_client(&self, awaited: &mut Awaited) -> (TcpStream, SocketAddr) {
        if self.proxies.is_empty() {
            return self.accept().await;
        }
        loop {
            let arrival = tokio::select! {
                biased;
                Some(arrival) = awaited.next() => arrival,
                (socket, source) = self.accept(), if awaited.len() < HEADERS_AWAITED_MAX => {
                    if !self.proxies.includes(source) {
                        return (socket, source);
                    }
                    awaited.push(read_header(socket, source, self.purpose).boxed());
                    None
                }
            };
            if let Some(client) = arrival {
                return client;
            }
        }
    }

    async fn accept(&self) -> (TcpStream, SocketAddr) {
        loop {
            match self.socket.accept().await {
                // Every protocol writes whole messages, so Nagle's algorithm would only delay them.
                Ok((socket, remote)) if socket.set_nodelay(true).is_ok() => return (socket, remote),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, port = self.purpose, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

async fn read_header(mut socket: TcpStream, proxy: SocketAddr, port: &'static str) -> Arrival {
    match proxied::read_client(&mut socket, proxy).await {
        Ok(client) => Some((socket, client)),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(%error, %proxy, port, "a proxy's connection was refused");
            None
        }
        // Health checks end with a reset.
        Err(_) => None,
    }
}
