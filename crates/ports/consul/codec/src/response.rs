//! A response, without the headers of blocking queries.

use crate::Error;
use bytes::Bytes;
use serde::Serialize;
use std::io;

/// The size of a JSON body. Entries repeat their node's checks and their service's tags, so a small catalog can exceed it.
const JSON_BYTES_MAX: usize = 128 << 20;

/// The header that `?hash=` repeats to wait for a change of one instance.
pub const CONTENT_HASH: &str = "x-consul-contenthash";

/// Status, body and the endpoint's own header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The type of the body, if there is one.
    pub content_type: Option<&'static str>,
    /// The body.
    pub body: Bytes,
    /// A header's name in lower case, and its value.
    pub header: Option<(&'static str, String)>,
}

impl Response {
    pub(crate) fn empty(status: u16) -> Response {
        Response { status, content_type: None, body: Bytes::new(), header: None }
    }

    pub(crate) fn text(status: u16, body: impl Into<Bytes>) -> Response {
        Response { content_type: Some("text/plain; charset=utf-8"), body: body.into(), ..Response::empty(status) }
    }

    /// Status 200, or 413 if the body is too large.
    pub(crate) fn json(value: &impl Serialize, is_pretty: bool) -> Response {
        Response::json_within(JSON_BYTES_MAX, value, is_pretty)
    }

    /// Status 200 for KV entries, whose size was limited when they were read.
    pub(crate) fn listing(value: &impl Serialize, is_pretty: bool) -> Response {
        Response::json_within(usize::MAX, value, is_pretty)
    }

    fn json_within(bytes_max: usize, value: &impl Serialize, is_pretty: bool) -> Response {
        let mut out = Bounded(Vec::new(), bytes_max);
        let written = if is_pretty {
            serde_json::to_writer_pretty(&mut out, value)
        } else {
            serde_json::to_writer(&mut out, value)
        };
        if let Err(error) = written {
            assert!(error.is_io(), "every map of a response has text as its keys");
            return Response::text(
                413,
                format!("The response is too large: it exceeds {} MiB; select fewer entries", bytes_max >> 20),
            );
        }
        let mut body = out.0;
        body.extend(is_pretty.then_some(b'\n'));
        // Bodies are cached and counted by their length.
        body.shrink_to_fit();
        Response { content_type: Some("application/json"), body: body.into(), ..Response::empty(200) }
    }

    /// Replaces status 200.
    pub(crate) fn with_status(self, status: u16) -> Response {
        if self.status == 200 { Response { status, ..self } } else { self }
    }
}

/// A buffer that refuses to grow beyond a size.
struct Bounded(Vec<u8>, usize);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.0.len() + bytes.len() > self.1 {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        Response { header: error.header, ..Response::text(error.status, error.message) }
    }
}
