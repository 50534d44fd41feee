//! A stream of watchers over the JSON form of etcd's API. It stays open between the turns in which its client reads, whatever happens
//! to the node.

use crate::cluster::ETCD;
use crate::connection::CONNECT_LIMIT;
use crate::net::address;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use serde::Deserialize;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A socket takes no limit of zero.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// A line of the body, unless it is the error that ends the stream.
#[derive(Deserialize)]
struct Line {
    result: WatchResponse,
}

/// See the module.
pub struct Stream {
    socket: BufReader<TcpStream>,
    /// What has come of the next line.
    line: Vec<u8>,
    /// The head of the answer has been read.
    in_body: bool,
}

impl Stream {
    /// Asks a node for these watchers. A node reads the whole body before it answers, so this is the only time at which progress can be
    /// asked for: it is told when all watchers have caught up.
    ///
    /// # Errors
    /// The node takes no connection.
    pub fn open(node: usize, watchers: &[WatchCreateRequest]) -> io::Result<Stream> {
        let creates = watchers.iter().cloned().map(RequestUnion::CreateRequest);
        let mut body = Vec::new();
        for request in creates.chain([RequestUnion::ProgressRequest(WatchProgressRequest {})]) {
            serde_json::to_writer(&mut body, &WatchRequest { request_union: Some(request) })?;
        }
        let at = SocketAddr::from((address(node), ETCD));
        let mut socket = TcpStream::connect_timeout(&at, CONNECT_LIMIT)?;
        socket.set_write_timeout(Some(CONNECT_LIMIT))?;
        // Version 1.0: no chunks.
        let head = format!("POST /v3/watch HTTP/1.0\r\nHost: {at}\r\nContent-Length: {}\r\n\r\n", body.len());
        socket.write_all(&[head.into_bytes(), body].concat())?;
        Ok(Stream { socket: BufReader::new(socket), line: Vec::new(), in_body: false })
    }

    /// The next answer, if one is there by then.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn next(&mut self, until: Instant) -> io::Result<Option<WatchResponse>> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            self.socket.get_ref().set_read_timeout(Some(left.max(WAIT_MIN)))?;
            match self.socket.read_until(b'\n', &mut self.line) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => return Ok(None),
                Err(error) => return Err(error),
                Ok(_) if !self.line.ends_with(b"\n") => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
            }
            let line = std::mem::take(&mut self.line);
            if self.in_body {
                return Ok(Some(serde_json::from_slice::<Line>(&line)?.result));
            }
            self.in_body = line == b"\r\n";
        }
    }
}
