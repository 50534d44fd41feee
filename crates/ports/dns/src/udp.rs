//! DNS over UDP.
//!
//! A client drops a response that does not come from the address it asked, and a wildcard socket sends from whichever address the
//! route prefers. So beside a wildcard socket there is one for each local address, to which the kernel gives that address's packets.

use super::{Responder, local_addresses};
use dns::{REQUEST_BYTES_MAX, Transport};
use host::tasks;
use rustix::net::sockopt;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;

/// Holds a burst of some thousand questions. The kernel caps it at `net.core.rmem_max`, and drops what does not fit.
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// Local addresses that get a socket of their own. The wildcard socket serves any others.
const ADDRESSES_MAX: usize = 64;
/// How often local addresses are read again, for those that are added later, such as a virtual IP.
const RESCAN_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn serve(socket: UdpSocket, responder: Arc<Responder>) {
    let socket = Arc::new(socket);
    let _answering = spawn_answering(socket.clone(), &responder);
    if let Some(address) = socket.local_addr().ok().filter(|address| address.ip().is_unspecified()) {
        follow_addresses(&socket, address, &responder).await;
    }
    std::future::pending().await
}

/// A packet that causes a panic must not stop the node.
fn spawn_answering(socket: Arc<UdpSocket>, responder: &Arc<Responder>) -> tasks::OwnedTask {
    tasks::spawn_job("dns", &(socket, responder.clone()), |(socket, responder)| answer(socket, responder)).owned()
}

/// One task answers a socket, so a flood takes at most one thread from the other ports.
async fn answer(socket: Arc<UdpSocket>, responder: Arc<Responder>) {
    let _ = sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER_BYTES);
    // With one byte more, a datagram that was cut is seen to be too long.
    let (mut request, mut response) = (vec![0; REQUEST_BYTES_MAX + 1], Vec::new());
    let mut rng = super::seeded_rng();
    loop {
        // An error concerns a single datagram, and its client asks again.
        let Ok((length, client)) = socket.recv_from(&mut request).await else { continue };
        let packet = responder.proxies.payload(client, &request[..length]);
        let Some(mut question) = packet.and_then(|packet| responder.read(packet)) else { continue };
        if let Some(place) = responder.should_wait(&question) {
            let (socket, responder, mut rng) = (socket.clone(), responder.clone(), rng.fork());
            tasks::spawn("dns-question", async move {
                let mut response = Vec::new();
                responder.wait(&mut question, place).await;
                responder.respond_fully(&question, Transport::Udp, &mut rng, &mut response).await;
                let _ = socket.send_to(&response, client).await;
            });
        } else if let Some(place) = responder.respond(&question, Transport::Udp, &mut rng, &mut response) {
            let (socket, responder, mut response) = (socket.clone(), responder.clone(), response.clone());
            tasks::spawn("dns-question", async move {
                responder.recurse(&question.query, Transport::Udp, &mut response, place).await;
                let _ = socket.send_to(&response, client).await;
            });
        } else {
            let _ = socket.send_to(&response, client).await;
        }
    }
}

/// Keeps a socket for each local address that `wildcard` covers.
async fn follow_addresses(wildcard: &UdpSocket, bound: SocketAddr, responder: &Arc<Responder>) {
    let covers_ipv4 = bound.is_ipv4() || sockopt::ipv6_v6only(wildcard) == Ok(false);
    let mut served = BTreeMap::<IpAddr, tasks::OwnedTask>::new();
    loop {
        let mut addresses = tasks::blocking(local_addresses::read).await;
        addresses.retain(|address| if address.is_ipv4() { covers_ipv4 } else { bound.is_ipv6() });
        served.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if served.len() < ADDRESSES_MAX && !served.contains_key(&address) {
                // An IPv6 address cannot be bound until its duplicate detection is over; the next scan tries again.
                let Ok(socket) = bind_beside(wildcard, SocketAddr::new(address, bound.port())) else { continue };
                served.insert(address, spawn_answering(Arc::new(socket), responder));
            }
        }
        tokio::time::sleep(RESCAN_INTERVAL).await;
    }
}

/// Both sockets allow address reuse only during the bind, so that no other process can share the port.
fn bind_beside(wildcard: &UdpSocket, address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    let allow_reuse =
        |is_on| sockopt::set_socket_reuseaddr(&socket, is_on).and(sockopt::set_socket_reuseaddr(wildcard, is_on));
    let bound = allow_reuse(true).and_then(|()| rustix::net::bind(&socket, &address));
    allow_reuse(false).and(bound)?;
    UdpSocket::from_std(socket.into())
}
