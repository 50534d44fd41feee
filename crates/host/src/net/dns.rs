//! The DNS port: UDP and TCP on one address, always in plain text.

use super::{BoundPort, Listener, Transport};
use crate::error::StartError;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use tls::Service;

const UDP_PURPOSE: &str = "DNS over UDP";

/// The sockets of `listen.dns`.
pub struct DnsSockets {
    /// Receives from any address.
    pub udp: tokio::net::UdpSocket,
    /// Never uses TLS.
    pub tcp: Listener,
}

/// A DNS port that is bound and still refuses queries, so that resolvers turn to their next server without a timeout.
pub struct BoundDns {
    udp: UdpSocket,
    tcp: BoundPort,
    address: SocketAddr,
}

impl BoundDns {
    /// Binds `address` for both protocols.
    pub fn new(address: SocketAddr) -> Result<BoundDns, StartError> {
        let tcp = BoundPort::new(address, "DNS over TCP")?;
        let udp = bind_closed(address).map_err(|error| StartError::Listen { address, purpose: UDP_PURPOSE, error })?;
        Ok(BoundDns { udp, tcp, address })
    }

    /// Starts receiving. Must be called within a runtime.
    pub fn listen(self) -> Result<DnsSockets, StartError> {
        let BoundDns { udp, tcp, address } = self;
        let udp = open(udp).map_err(|error| StartError::Listen { address, purpose: UDP_PURPOSE, error })?;
        // The default transport has no TLS, so the service has no effect.
        Ok(DnsSockets { udp, tcp: tcp.listen(&Transport::default(), Service::Http)? })
    }
}

/// A socket that is connected to itself holds its port, and the kernel answers every other sender with "port unreachable".
fn bind_closed(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    // A wildcard address connects through loopback, which may be down. Queries then wait in the socket's buffer.
    let _ = socket.connect(address);
    Ok(socket)
}

fn open(socket: UdpSocket) -> io::Result<tokio::net::UdpSocket> {
    rustix::net::connect_unspec(&socket)?;
    socket.set_nonblocking(true)?;
    tokio::net::UdpSocket::from_std(socket)
}
