//! Network partitions and delays without root. Each node announces a proxy as its peer address, and the first frame of a connection tells the proxy
//! which node dialled it. With TLS, a label in the handshake does.
//!
//! A partition stalls bytes and closes nothing, as dropped packets do. When it heals, the stalled bytes arrive late.

use crate::client::lock;
use bytes::BytesMut;
use protocol::peer::{Hello, labelled_dialler};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 64 * 1024;
/// Reads in flight in one direction of a delayed connection, so up to 256 MiB. Beyond that the sender waits.
const IN_FLIGHT_MAX: usize = 4096;
/// How often a connection that was opened across a cut is checked for having been given up.
const HANG_UP_INTERVAL: Duration = Duration::from_secs(1);

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// Stands for a dialler without a label. No node has this ID, so its routes are never impaired.
const UNLABELLED: u64 = 0;

/// The IDs of the sending and the receiving node.
type Route = (u64, u64);

/// What happens to the bytes from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Impairment {
    /// They are stalled.
    pub is_cut: bool,
    /// They arrive this much later.
    pub delay: Duration,
}

#[derive(Debug, Default)]
struct State {
    routes: BTreeMap<Route, Impairment>,
    /// Whether the current cuts have stalled anything.
    has_stalled: bool,
}

impl State {
    fn stalls(&mut self, route: Route) -> bool {
        let is_cut = self.routes.get(&route).is_some_and(|impairment| impairment.is_cut);
        self.has_stalled |= is_cut;
        is_cut
    }

    fn delay(&self, route: Route) -> Duration {
        self.routes.get(&route).map_or(Duration::ZERO, |impairment| impairment.delay)
    }
}

/// The proxies of one cluster, whose peers may use TLS only on loopback. Their threads end with the process.
#[derive(Clone, Debug, Default)]
pub struct Network(Arc<(Mutex<State>, Condvar)>);

impl Network {
    /// Starts the proxy from `listener` to a node's peer port.
    ///
    /// # Errors
    /// Its thread cannot be started.
    pub fn add(&self, node: u64, listener: TcpListener, peer: SocketAddr) -> io::Result<()> {
        let network = self.clone();
        thread::Builder::new().name(format!("proxy-n{node}")).spawn(move || {
            for dialler in listener.incoming().flatten() {
                let network = network.clone();
                // A failure closes the connection, and the node dials again.
                let _ = thread::Builder::new().spawn(move || network.relay(dialler, node, peer));
            }
        })?;
        Ok(())
    }

    /// Impairs these routes, each from one node's ID to another's, and restores all others.
    pub fn set(&self, routes: impl IntoIterator<Item = (Route, Impairment)>) {
        *lock(&self.0.0) = State { routes: routes.into_iter().collect(), has_stalled: false };
        self.0.1.notify_all();
    }

    pub(super) fn has_stalled(&self) -> bool {
        lock(&self.0.0).has_stalled
    }

    /// Returns the route's delay.
    fn wait_until_open(&self, route: Route) -> Duration {
        let state = self.0.1.wait_while(lock(&self.0.0), |state| state.stalls(route));
        state.unwrap_or_else(PoisonError::into_inner).delay(route)
    }

    /// Like [`Network::wait_until_open`], but fails once the dialler has given up, so that a long cut does not pile up its attempts.
    fn wait_to_connect(&self, dialler: &TcpStream, route: Route) -> io::Result<Duration> {
        let mut state = lock(&self.0.0);
        dialler.set_nonblocking(true)?;
        while state.stalls(route) {
            state = self.0.1.wait_timeout(state, HANG_UP_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
            if matches!(dialler.peek(&mut [0]), Ok(0)) {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
        dialler.set_nonblocking(false)?;
        Ok(state.delay(route))
    }

    fn relay(&self, mut dialler: TcpStream, to: u64, peer: SocketAddr) -> io::Result<()> {
        let (from, hello) = read_hello(&mut dialler)?;
        thread::sleep(self.wait_to_connect(&dialler, (from, to))?);
        let mut listener = TcpStream::connect(peer)?;
        dialler.set_nodelay(true)?;
        listener.set_nodelay(true)?;
        listener.write_all(&hello)?;
        thread::scope(|scope| {
            thread::Builder::new().spawn_scoped(scope, || self.copy(&listener, &dialler, (to, from)))?;
            self.copy(&dialler, &listener, (from, to));
            Ok(())
        })
    }

    /// Copies one direction, and closes both when it ends.
    fn copy(&self, mut source: &TcpStream, mut sink: &TcpStream, route: Route) {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            let count = source.read(&mut chunk).unwrap_or(0);
            if !self.wait_until_open(route).is_zero() {
                self.copy_delayed(source, sink, route, &mut chunk, count);
                break;
            }
            if count == 0 || sink.write_all(&chunk[..count]).is_err() {
                break;
            }
        }
        let _ = (source.shutdown(Shutdown::Both), sink.shutdown(Shutdown::Both));
    }

    /// Copies `count` bytes of `chunk` and the rest of the stream. A second thread waits and writes, so the delay does not slow reading.
    fn copy_delayed(
        &self,
        mut source: &TcpStream,
        mut sink: &TcpStream,
        route: Route,
        chunk: &mut [u8],
        mut count: usize,
    ) {
        let (queue, in_flight) = mpsc::sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
        let deliver = move || {
            for (due, bytes) in in_flight {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                self.wait_until_open(route);
                if sink.write_all(&bytes).is_err() {
                    break;
                }
            }
        };
        thread::scope(move |scope| {
            // Without the thread the queue is closed, which ends the loop.
            let _ = thread::Builder::new().spawn_scoped(scope, deliver);
            loop {
                let delay = self.wait_until_open(route);
                if queue.send((Instant::now() + delay, chunk[..count].to_vec())).is_err() || count == 0 {
                    break;
                }
                count = source.read(chunk).unwrap_or(0);
            }
            drop(queue);
        });
    }
}

/// The node that dialled, and the bytes that were read to find out.
fn read_hello(stream: &mut TcpStream) -> io::Result<(u64, Vec<u8>)> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        if let Some(node) = dialler_of(&bytes)? {
            return Ok((node, bytes));
        }
        match stream.read(&mut chunk)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => bytes.extend_from_slice(&chunk[..count]),
        }
    }
}

/// The node that has sent these first bytes; `None` if more are needed.
fn dialler_of(bytes: &[u8]) -> io::Result<Option<u64>> {
    match bytes {
        [TLS_HANDSHAKE, _, _, high, low, rest @ ..] => {
            let record = rest.get(..usize::from(u16::from_be_bytes([*high, *low])));
            Ok(record.map(|record| labelled_dialler(record).map_or(UNLABELLED, |node| node.0)))
        }
        [TLS_HANDSHAKE, ..] => Ok(None),
        _ => Ok(Hello::decode(&mut BytesMut::from(bytes)).map_err(io::Error::other)?.map(|hello| hello.node.0)),
    }
}
