//! An HTTP/1.1 client with keep-alive that does no more work than reading a response needs.

use crate::Outcome;
use std::io::Write as _;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Bytes of an unexpected response that an error shows.
const SHOWN_BYTES_MAX: usize = 300;
const READ_BUFFER_BYTES: usize = 32 << 10;

/// A connection, and its last response.
pub struct Connection {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    line: String,
    body: Vec<u8>,
    /// The last `X-Consul-Index`.
    pub index: u64,
}

impl Connection {
    /// Connects to a port on 127.0.0.1.
    pub async fn open(port: u16) -> Outcome<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        Ok(Connection { stream, request: Vec::new(), line: String::new(), body: Vec::new(), index: 0 })
    }

    /// Sends a request. `headers` are whole lines, each with its CRLF.
    pub async fn send(&mut self, method: &str, path: &[u8], headers: &[u8], body: &[u8]) -> Outcome {
        let request = &mut self.request;
        request.clear();
        for part in [method.as_bytes(), b" ", path, b" HTTP/1.1\r\nHost: 127.0.0.1\r\n", headers] {
            request.extend_from_slice(part);
        }
        write!(request, "Content-Length: {}\r\n\r\n", body.len())?;
        request.extend_from_slice(body);
        Ok(self.stream.get_mut().write_all(request).await?)
    }

    /// Reads a response. It is a failure unless its status is 2xx.
    pub async fn receive(&mut self) -> Outcome {
        let status: u16 = self.read_line().await?.split(' ').nth(1).ok_or("no status line")?.parse()?;
        let (mut length, mut is_chunked) = (0, false);
        while let Some((name, value)) = self.read_line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse()?;
            } else if name.eq_ignore_ascii_case("transfer-encoding") {
                is_chunked = true;
            } else if name.eq_ignore_ascii_case("x-consul-index") {
                self.index = value.trim().parse()?;
            }
        }
        self.body.clear();
        if is_chunked {
            self.read_chunks().await?;
        } else {
            self.read_body(length).await?;
        }
        if (200..300).contains(&status) { Ok(()) } else { Err(format!("status {status}: {}", self.shown()).into()) }
    }

    /// Fails unless the last response's body contains `text`.
    pub fn expect(&self, text: &str) -> Outcome {
        match self.contains(text) {
            true => Ok(()),
            false => Err(format!("the response lacks {text:?}: {}", self.shown()).into()),
        }
    }

    /// Whether the last response's body contains `text`.
    pub fn contains(&self, text: &str) -> bool {
        str::from_utf8(&self.body).is_ok_and(|body| body.contains(text))
    }

    fn shown(&self) -> String {
        String::from_utf8_lossy(&self.body[..self.body.len().min(SHOWN_BYTES_MAX)]).into_owned()
    }

    async fn read_line(&mut self) -> Outcome<&str> {
        self.line.clear();
        if self.stream.read_line(&mut self.line).await? == 0 {
            return Err("the server closed the connection".into());
        }
        Ok(self.line.trim_end())
    }

    async fn read_body(&mut self, length: usize) -> Outcome {
        let start = self.body.len();
        self.body.resize(start + length, 0);
        self.stream.read_exact(&mut self.body[start..]).await?;
        Ok(())
    }

    async fn read_chunks(&mut self) -> Outcome {
        loop {
            let length = usize::from_str_radix(self.read_line().await?, 16)?;
            self.read_body(length).await?;
            self.read_line().await?;
            if length == 0 {
                return Ok(());
            }
        }
    }
}
