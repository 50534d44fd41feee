//! A response, without the headers of blocking queries.

use crate::Error;
use bytes::Bytes;
use serde::Serialize;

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

    pub(crate) fn json(value: &impl Serialize, is_pretty: bool) -> Response {
        let body = if is_pretty { serde_json::to_vec_pretty(value) } else { serde_json::to_vec(value) };
        let mut body = body.expect("every map of a response has text as its keys");
        body.extend(is_pretty.then_some(b'\n'));
        // Bodies are cached and counted by their length.
        body.shrink_to_fit();
        Response { content_type: Some("application/json"), body: body.into(), ..Response::empty(200) }
    }

    pub(crate) fn with_status(self, status: u16) -> Response {
        Response { status, ..self }
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        Response {
            header: error.allow.map(|methods| ("allow", methods)),
            ..Response::text(error.status, error.message)
        }
    }
}
