//! Network partitions without root. Each node announces a proxy as its peer address, and the first frame of a connection tells the proxy
//! which node dialled it.
//!
//! A partition stalls bytes and closes nothing, as dropped packets do. When it heals, the stalled bytes arrive late.

use crate::client::lock;
use bytes::BytesMut;
use protocol::peer::Hello;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

const READ_BYTES: usize = 64 * 1024;

/// Which traffic is stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// All from and to this node.
    Both(u64),
    /// All to this node.
    Inbound(u64),
}

impl Cut {
    fn stalls(self, from: u64, to: u64) -> bool {
        match self {
            Cut::Both(node) => from == node || to == node,
            Cut::Inbound(node) => to == node,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    cut: Option<Cut>,
    /// Whether the current cut has stalled anything.
    has_stalled: bool,
}

/// The proxies of one cluster. Their threads end with the process.
#[derive(Clone, Debug, Default)]
pub(super) struct Network(Arc<(Mutex<State>, Condvar)>);

impl Network {
    /// Starts the proxy in front of a node's peer port, and returns its address.
    pub(super) fn add(&self, node: u64, peer: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, network) = (listener.local_addr()?, self.clone());
        thread::Builder::new().name(format!("proxy-n{node}")).spawn(move || {
            for dialler in listener.incoming().flatten() {
                let network = network.clone();
                // A failure closes the connection, and the node dials again.
                let _ = thread::Builder::new().spawn(move || network.relay(dialler, node, peer));
            }
        })?;
        Ok(address)
    }

    pub(super) fn set(&self, cut: Option<Cut>) {
        *lock(&self.0.0) = State { cut, has_stalled: false };
        self.0.1.notify_all();
    }

    pub(super) fn has_stalled(&self) -> bool {
        lock(&self.0.0).has_stalled
    }

    fn wait_until_open(&self, from: u64, to: u64) {
        let mut state = lock(&self.0.0);
        while state.cut.is_some_and(|cut| cut.stalls(from, to)) {
            state.has_stalled = true;
            state = self.0.1.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn relay(&self, mut dialler: TcpStream, to: u64, peer: SocketAddr) -> io::Result<()> {
        let (from, hello) = read_hello(&mut dialler)?;
        self.wait_until_open(from, to);
        let mut listener = TcpStream::connect(peer)?;
        dialler.set_nodelay(true)?;
        listener.set_nodelay(true)?;
        listener.write_all(&hello)?;
        thread::scope(|scope| {
            thread::Builder::new().spawn_scoped(scope, || self.copy(&listener, &dialler, to, from))?;
            self.copy(&dialler, &listener, from, to);
            Ok(())
        })
    }

    /// Copies one direction, and closes both when it ends.
    fn copy(&self, mut source: &TcpStream, mut sink: &TcpStream, from: u64, to: u64) {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            let count = source.read(&mut chunk).unwrap_or(0);
            self.wait_until_open(from, to);
            if count == 0 || sink.write_all(&chunk[..count]).is_err() {
                break;
            }
        }
        let _ = (source.shutdown(Shutdown::Both), sink.shutdown(Shutdown::Both));
    }
}

/// The node that dialled, and the bytes that were read to find out.
fn read_hello(stream: &mut TcpStream) -> io::Result<(u64, Vec<u8>)> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        if let Some(hello) = Hello::decode(&mut BytesMut::from(&bytes[..])).map_err(io::Error::other)? {
            return Ok((hello.node.0, bytes));
        }
        match stream.read(&mut chunk)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => bytes.extend_from_slice(&chunk[..count]),
        }
    }
}
