//! The certificates of open connections. A connection ends when its certificate expires, is revoked, or has lost its CA for longer than
//! `tls.ca_grace`. Connections with the same chain share one entry, so a pool of any size costs one check.

use super::Loaded;
use crate::clock;
use access::ClientCertificate;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use stdx::Mono;
use tls::{Certificate, Validity};

/// Lines that one sweep logs at most.
const LINES_MAX: usize = 32;

#[derive(Default)]
pub struct Watchlist {
    /// By the bytes of the chain.
    entries: Mutex<HashMap<Vec<u8>, Weak<Entry>>>,
    next_number: AtomicU64,
    ended: AtomicU64,
}

struct Entry {
    chain: Vec<CertificateDer<'static>>,
    certificate: Arc<ClientCertificate>,
    /// Set once its connections have to end.
    cause: OnceLock<&'static str>,
    wakers: Mutex<HashMap<u64, Arc<AtomicWaker>>>,
    checked: Mutex<Checked>,
}

struct Checked {
    /// The credentials against which the chain was last checked.
    generation: u64,
    untrusted_since: Option<Mono>,
}

/// One connection's place on the list.
pub struct Watch {
    entry: Arc<Entry>,
    number: u64,
    waker: Arc<AtomicWaker>,
}

impl Watchlist {
    /// Adds a connection whose `chain` was verified with the credentials of `generation`.
    pub fn watch(&self, chain: &[CertificateDer<'static>], generation: u64) -> io::Result<Watch> {
        let key = chain.iter().map(AsRef::as_ref).collect::<Vec<&[u8]>>().concat();
        let mut entries = self.entries.lock();
        let entry = match entries.get(&key).and_then(Weak::upgrade) {
            Some(entry) => entry,
            None => {
                let entry = Arc::new(Entry::new(chain, generation)?);
                entries.insert(key, Arc::downgrade(&entry));
                entry
            }
        };
        let (number, waker) = (self.next_number.fetch_add(1, Relaxed), Arc::new(AtomicWaker::new()));
        entry.wakers.lock().insert(number, waker.clone());
        Ok(Watch { entry, number, waker })
    }

    /// Ends the connections whose certificate is no longer valid.
    pub(super) fn sweep(&self, loaded: &Loaded, ca_grace: Duration) {
        let open: Vec<_> = self.entries.lock().values().filter_map(Weak::upgrade).collect();
        let invalid = open.iter().filter_map(|entry| Some((entry, entry.objection(loaded, ca_grace)?)));
        for (line, (entry, cause)) in invalid.enumerate() {
            let connections = entry.end(cause);
            self.ended.fetch_add(connections as u64, Relaxed);
            if line < LINES_MAX {
                let (name, serial) = (stdx::escape(&entry.certificate.common_name), &entry.certificate.serial);
                tracing::warn!(%name, serial, connections, cause, "TLS: open connections were ended");
            }
        }
        // A new connection must not join an entry that has ended: its revocation may be withdrawn.
        self.entries.lock().retain(|_, entry| entry.upgrade().is_some_and(|entry| entry.cause.get().is_none()));
    }

    /// The certificates of open connections.
    pub fn certificates(&self) -> Vec<Arc<ClientCertificate>> {
        self.entries.lock().values().filter_map(|entry| Some(entry.upgrade()?.certificate.clone())).collect()
    }

    /// The number of connections that were ended.
    pub fn ended(&self) -> u64 {
        self.ended.load(Relaxed)
    }
}

impl Entry {
    fn new(chain: &[CertificateDer<'static>], generation: u64) -> io::Result<Entry> {
        let mut parsed = chain.iter().map(|der| Certificate::parse(der));
        let Some(Ok(Certificate { common_name, serial, expires, .. })) = parsed.next() else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the certificate is malformed"));
        };
        // An intermediate CA that had expired before the handshake was not a part of the verified path.
        let now = clock::for_certificates();
        let expires = parsed.flatten().map(|ca| ca.expires).filter(|end| *end > now).fold(expires, Ord::min);
        Ok(Entry {
            chain: chain.to_vec(),
            certificate: Arc::new(ClientCertificate { common_name, serial, expires }),
            cause: OnceLock::new(),
            wakers: Mutex::default(),
            checked: Mutex::new(Checked { generation, untrusted_since: None }),
        })
    }

    /// Why the entry's connections have to end, if they do.
    fn objection(&self, loaded: &Loaded, ca_grace: Duration) -> Option<&'static str> {
        let (now, wall) = (clock::now(), clock::for_certificates());
        // A handshake accepts the certificate for all of its last second.
        if wall.0 / 1000 > self.certificate.expires.0 / 1000 {
            return Some("the certificate has expired");
        }
        let mut checked = self.checked.lock();
        if std::mem::replace(&mut checked.generation, loaded.generation) != loaded.generation {
            checked.untrusted_since = match loaded.credentials.validity(&self.chain, wall) {
                Validity::Valid => None,
                Validity::Untrusted => checked.untrusted_since.or(Some(now)),
                Validity::Revoked => return Some("the certificate is revoked"),
            };
        }
        let is_over = checked.untrusted_since.is_some_and(|since| now.since(since) >= ca_grace);
        is_over.then_some("the certificate's CA is no longer trusted")
    }

    /// Returns the number of connections.
    fn end(&self, cause: &'static str) -> usize {
        self.cause.get_or_init(|| cause);
        let wakers = self.wakers.lock();
        wakers.values().for_each(|waker| waker.wake());
        wakers.len()
    }
}

impl Watch {
    pub fn certificate(&self) -> &Arc<ClientCertificate> {
        &self.entry.certificate
    }

    /// Fails once the connection has to end.
    pub fn check(&self) -> io::Result<()> {
        self.entry.cause.get().map_or(Ok(()), |cause| Err(io::Error::new(io::ErrorKind::PermissionDenied, *cause)))
    }

    /// Ready once the connection has to end. Wakes the task that polled last.
    pub fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        self.waker.register(cx.waker());
        self.check().err().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.entry.wakers.lock().remove(&self.number);
    }
}
