//! Asks `registry.recursors` for the addresses of registered host names.

use dns::{Addresses, Recursion, Target, UDP_BYTES_MAX};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Responses that may wait for a recursor, each with a socket. Further ones are sent without the addresses.
const WAITING_MAX: usize = 128;
/// How long one recursor may take for one name.
const REPLY_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a response waits in all. Resolvers usually give up after 2 to 5 seconds.
const TOTAL_TIMEOUT: Duration = Duration::from_millis(1800);

pub(super) struct Recursors {
    addresses: Vec<SocketAddr>,
    /// The position of the one to ask first. It moves on when that one fails.
    first: AtomicUsize,
    waiting: Arc<Semaphore>,
}

impl Recursors {
    pub fn new(addresses: &[SocketAddr]) -> Recursors {
        Recursors { addresses: addresses.to_vec(), first: 0.into(), waiting: Arc::new(Semaphore::new(WAITING_MAX)) }
    }

    /// A permit for [`Recursors::complete`], if there are recursors and not too many responses wait already.
    pub fn admit(&self) -> Option<OwnedSemaphorePermit> {
        self.addresses.first().and_then(|_| self.waiting.clone().try_acquire_owned().ok())
    }

    /// Adds to `packet` the addresses that arrive in time.
    pub async fn complete(&self, mut recursion: Recursion, targets: &[Target], packet: &mut Vec<u8>) {
        let resolve_all = async {
            for target in targets {
                if let Some(addresses) = self.resolve(target).await {
                    recursion.add(addresses, packet);
                }
            }
        };
        let _ = timeout(TOTAL_TIMEOUT, resolve_all).await;
    }

    async fn resolve(&self, target: &Target) -> Option<Addresses> {
        let (first, count) = (self.first.load(Relaxed), self.addresses.len());
        for position in (first..first + count).map(|position| position % count) {
            let recursor = self.addresses[position];
            if let Ok(Some(addresses)) = timeout(REPLY_TIMEOUT, ask(recursor, target)).await {
                return Some(addresses);
            }
            tracing::debug!(%recursor, "a recursor did not resolve a registered host name");
            self.first.store((position + 1) % count, Relaxed);
        }
        None
    }
}

/// A new port and a random ID for each question keep others from forging the reply (RFC 5452).
async fn ask(recursor: SocketAddr, target: &Target) -> Option<Addresses> {
    let any: IpAddr = if recursor.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, id) = (UdpSocket::bind((any, 0)).await.ok()?, RandomState::new().hash_one(()) as u16);
    socket.connect(recursor).await.ok()?;
    socket.send(&target.request(id)).await.ok()?;
    let mut reply = vec![0; UDP_BYTES_MAX];
    let length = socket.recv(&mut reply).await.ok()?;
    target.addresses(id, &reply[..length])
}
