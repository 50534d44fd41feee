//! Binding a port, and the accept loop.
//!
//! ```text
//!   accept ─▶ a proxy's header ─▶ TLS handshake ─▶ permit ─▶ the protocol
//! ```
//!
//! A connection passes the steps after the first in a task of its own, so it delays no other. Invariant: connections that await their
//! header use only what the served ones leave of the port's limit. When that is used up, the oldest gives way to a new connection.

use super::pending::{Pending, Slot};
use super::proxied::{self, Proxies};
use super::transport::Acceptor;
use super::{Stream, Transport};
use crate::error::StartError;
use crate::tasks;
use config::TrustedProxies;
use futures_util::FutureExt as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::Service;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Connections that may wait to be accepted. Clients that reconnect together after a failover must not run into the kernel's retries.
const BACKLOG: u32 = 4096;
/// Idle time before TCP probes a connection, as in etcd. The probes also keep a balancer from dropping a quiet watch. Redis connections
/// follow `tcp-keepalive` instead.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
/// Pause after a failed accept, whose usual cause is the limit of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections that may await their header although a protocol has all the clients that it takes, so that it can refuse them in words.
const SILENT_MIN: usize = 32;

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

    /// A limit that is never reached.
    pub const UNLIMITED: usize = Semaphore::MAX_PERMITS;

    /// The transport security of the node that listens here.
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Runs `connection` as a task for each client, until this future is dropped. Clients beyond `limit` wait in the backlog.
    pub async fn serve<F>(&self, limit: usize, connection: impl FnMut(Stream) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let permits = Arc::new(Semaphore::new(limit));
        self.run(&permits, &Arc::default(), || permits.available_permits(), connection).await;
    }

    /// As `serve`, for a protocol that counts and refuses the clients of all its ports itself. `free` says how many more it takes.
    pub async fn serve_counted<F>(&self, free: impl Fn() -> usize, connection: impl FnMut(Stream) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let permits = Arc::new(Semaphore::new(Listener::UNLIMITED));
        self.run(&permits, &self.transport.silent, || free().max(SILENT_MIN), connection).await;
    }

    /// `silent` holds the connections that await their header, of which there may be `free()`.
    async fn run<F>(
        &self,
        permits: &Arc<Semaphore>,
        silent: &Arc<Pending>,
        free: impl Fn() -> usize,
        mut connection: impl FnMut(Stream) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let (established, mut streams) = mpsc::unbounded_channel();
        let acceptor = self.transport.acceptor(self.service);
        let intake = Intake { port: self.purpose, acceptor, permits: permits.clone(), established };
        let accept_all = async {
            while permits.acquire().await.is_ok() {
                let (socket, source) = self.accept().await;
                // A direct client takes a slot for a moment, which makes room for it.
                let slot = if self.proxies.is_empty() { None } else { Some(silent.admit(&free).await) };
                match slot.filter(|_| self.proxies.includes(source)) {
                    Some(slot) => drop(tasks::spawn("proxy-header", intake.clone().take_proxied(socket, source, slot))),
                    None => intake.take(socket, source).await,
                }
            }
        };
        let serve_all = async {
            while let Some((stream, permit)) = streams.recv().await {
                // An async block would hold the connection's future twice.
                tasks::spawn("connection", connection(stream).map(move |()| drop(permit)));
            }
        };
        tokio::join!(accept_all, serve_all);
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

/// The steps between accepting a connection and serving it.
#[derive(Clone)]
struct Intake {
    port: &'static str,
    acceptor: Option<Acceptor>,
    permits: Arc<Semaphore>,
    /// Bounded by the permits, of which each stream holds one.
    established: mpsc::UnboundedSender<(Stream, OwnedSemaphorePermit)>,
}

impl Intake {
    /// Takes a connection of a trusted proxy, unless it loses its slot first or the port is no longer served.
    async fn take_proxied(self, mut socket: TcpStream, proxy: SocketAddr, mut slot: Slot) {
        let port = self.port;
        let take = async {
            match proxied::read_client(&mut socket, proxy).await {
                Ok(client) => self.take(socket, client).await,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::warn!(%error, %proxy, port, "a proxy's connection was refused");
                }
                // Health checks end with a reset.
                Err(_) => {}
            }
        };
        tokio::select! {
            biased;
            () = take => {}
            () = slot.evicted() => {
                tracing::warn!(event = "connection-limit", port, "a proxy's oldest unused connection was closed for a new one");
            }
            () = self.established.closed() => {}
        }
    }

    /// Takes a connection whose client is known. Returns once it holds a permit, or the slot of a handshake.
    async fn take(&self, socket: TcpStream, client: SocketAddr) {
        let Some(acceptor) = self.acceptor.clone() else { return self.hand_over(Stream::plain(socket, client)).await };
        let (mut slot, intake) = (acceptor.slot().await, self.clone());
        // A handshake takes a permit only when it has succeeded, so a stalled one keeps no client out.
        tasks::spawn("tls-handshake", async move {
            let Some(stream) = acceptor.accept(socket, client, &mut slot).await else { return };
            tokio::select! {
                biased;
                () = intake.hand_over(stream) => {}
                () = slot.evicted() => {}
            }
        });
    }

    async fn hand_over(&self, stream: Stream) {
        let Ok(permit) = self.permits.clone().acquire_owned().await else { return };
        if self.permits.available_permits() == 0 {
            tracing::warn!(event = "connection-limit", port = self.port, "further clients of this port have to wait");
        }
        // Sending fails if the port is no longer served, and that closes the connection.
        drop(self.established.send((stream, permit)));
    }
}
