//! HTTP/1.1 on one connection. `api::http` keeps no connection, cannot resume a body after a timeout, and cannot dial another host than
//! the certificate's; etcd clients under faults need all three.

use super::endpoints::Endpoints;
use super::socket;
use ::client::{Socket, Timeout};
use bytes::{Buf, Bytes, BytesMut};
use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::time::Instant;

/// The most that is buffered of one response. The largest are those of a watcher that catches up.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;

pub(crate) type Headers = Vec<(&'static str, String)>;

/// What remains of a response's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Body {
    Length(usize),
    Chunked,
    Ended,
}

pub(crate) struct Http {
    socket: Socket,
    host: String,
    buffer: BytesMut,
    body: Body,
}

impl Http {
    pub(crate) fn open(endpoints: &Endpoints, address: &str, deadline: Instant) -> io::Result<Http> {
        let socket = socket::open(endpoints, address, deadline)?;
        Ok(Http { socket, host: address.to_owned(), buffer: BytesMut::new(), body: Body::Ended })
    }

    /// Sends a request, a POST if it has a body, and returns the status of the response.
    pub(crate) fn begin(&mut self, path: &str, headers: &Headers, body: &[u8], deadline: Instant) -> io::Result<u16> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n", self.host, body.len());
        for (name, value) in headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        self.socket.send(&[head.as_bytes(), b"\r\n", body].concat(), Timeout::Until(deadline))?;
        loop {
            if let Some((status, body)) = take_head(&mut self.buffer)? {
                self.body = body;
                return Ok(status);
            }
            self.receive(deadline)?;
        }
    }

    /// The next part of the body; `None` at its end. It can be called again after a timeout.
    pub(crate) fn part(&mut self, deadline: Instant) -> io::Result<Option<Bytes>> {
        while self.body != Body::Ended {
            match take_part(&mut self.buffer, &mut self.body)? {
                Some(part) => return Ok(Some(part)),
                None => self.receive(deadline)?,
            }
        }
        Ok(None)
    }

    /// The rest of the body.
    pub(crate) fn rest(&mut self, deadline: Instant) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(part) = self.part(deadline)? {
            all.extend_from_slice(&part);
            check_size(all.len())?;
        }
        Ok(all)
    }

    fn receive(&mut self, deadline: Instant) -> io::Result<()> {
        check_size(self.buffer.len())?;
        self.socket.receive(&mut self.buffer, Timeout::Until(deadline)).map(drop)
    }
}

pub(crate) fn check_size(bytes: usize) -> io::Result<()> {
    if bytes > RESPONSE_BYTES_MAX { Err(io::Error::other("the response is too large")) } else { Ok(()) }
}

fn not_http() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the answer is not HTTP")
}

fn find(buffer: &[u8], text: &[u8]) -> Option<usize> {
    buffer.windows(text.len()).position(|window| window == text)
}

fn take_head(buffer: &mut BytesMut) -> io::Result<Option<(u16, Body)>> {
    if !buffer.iter().zip(b"HTTP/").all(|(got, expected)| got == expected) {
        return Err(not_http());
    }
    let Some(end) = find(buffer, b"\r\n\r\n") else { return Ok(None) };
    let head = String::from_utf8_lossy(&buffer.split_to(end + 4)).to_ascii_lowercase();
    let status = head.split_whitespace().nth(1).and_then(|code| code.parse().ok()).ok_or_else(not_http)?;
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let body = match (header("transfer-encoding:"), header("content-length:")) {
        (Some(_), _) => Body::Chunked,
        (None, Some(length)) => Body::Length(length.parse().map_err(|_| not_http())?),
        (None, None) => Body::Ended,
    };
    Ok(Some((status, body)))
}

/// Takes a part once it is complete. The last one may be empty.
fn take_part(buffer: &mut BytesMut, body: &mut Body) -> io::Result<Option<Bytes>> {
    if let Body::Length(length) = *body {
        if buffer.len() < length {
            return Ok(None);
        }
        *body = Body::Ended;
        return Ok(Some(buffer.split_to(length).freeze()));
    }
    let Some(line_end) = find(buffer, b"\r\n") else { return Ok(None) };
    let size = str::from_utf8(&buffer[..line_end]).ok().and_then(|hex| usize::from_str_radix(hex, 16).ok());
    let size = size.ok_or_else(not_http)?;
    check_size(size)?;
    if size == 0 {
        // Trailers may follow.
        let Some(end) = find(buffer, b"\r\n\r\n") else { return Ok(None) };
        buffer.advance(end + 4);
        *body = Body::Ended;
        return Ok(Some(Bytes::new()));
    }
    if buffer.len() < line_end + size + 4 {
        return Ok(None);
    }
    Ok(Some(buffer.split_to(line_end + size + 4).freeze().slice(line_end + 2..line_end + 2 + size)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds a response byte by byte.
    fn read(response: &str) -> io::Result<(u16, Vec<u8>)> {
        let (mut buffer, mut head, mut all) = (BytesMut::new(), None, Vec::new());
        for byte in response.bytes() {
            buffer.extend_from_slice(&[byte]);
            match &mut head {
                None => head = take_head(&mut buffer)?,
                Some((_, body)) => all.extend(take_part(&mut buffer, body)?.unwrap_or_default()),
            }
        }
        let (status, body) = head.unwrap();
        assert_eq!((body, buffer.len()), (Body::Ended, 0));
        Ok((status, all))
    }

    #[test]
    fn bodies_end_by_length_or_after_their_trailers() {
        assert_eq!(read("HTTP/1.1 503 No\r\nContent-Length: 2\r\n\r\n{}").unwrap(), (503, b"{}".to_vec()));
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n\r\n\r\na\r\n0123456789\r\n0\r\n";
        for end in ["\r\n", "Grpc-Trailer: x\r\n\r\n"] {
            assert_eq!(read(&format!("{chunked}{end}")).unwrap(), (200, b"\r\n0123456789".to_vec()));
        }
    }

    #[test]
    fn other_protocols_and_absurd_sizes_are_errors() {
        assert!(read("-ERR unknown command\r\n").is_err());
        assert!(read("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n").is_err());
    }
}
