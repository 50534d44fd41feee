//! The response to `POST /data/redis`, in the form in which an idempotency record stores it.
//!
//! ```text
//!   (header name ":" value "\n")…  "\n"  JSON body
//! ```

use api::{Error, ErrorCode, RedisResponse};
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;

pub fn encode(headers: &[(&str, String)], body: &RedisResponse) -> Bytes {
    let mut bytes = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect::<String>().into_bytes();
    bytes.push(b'\n');
    serde_json::to_writer(&mut bytes, body).expect("replies always have a JSON form");
    bytes.into()
}

/// The body of an encoded response.
pub fn body(answer: &[u8]) -> Option<RedisResponse> {
    serde_json::from_slice(answer.rsplit(|byte| *byte == b'\n').next()?).ok()
}

/// The response. `held` is dropped once its body has been sent.
pub fn to_response(mut answer: Bytes, held: impl Send + 'static) -> Result<Response, Error> {
    let malformed = || Error::new(ErrorCode::Internal, "the stored response cannot be decoded");
    let mut headers = axum::http::HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    loop {
        let line = answer.split_to(answer.iter().position(|byte| *byte == b'\n').ok_or_else(malformed)? + 1);
        let Some((name, value)) = str::from_utf8(&line).map_err(|_| malformed())?.trim_end().split_once(':') else {
            return Ok((headers, Bytes::from_owner(Body { bytes: answer, _held: held })).into_response());
        };
        headers.insert(HeaderName::try_from(name).map_err(|_| malformed())?, value.parse().map_err(|_| malformed())?);
    }
}

struct Body<T> {
    bytes: Bytes,
    _held: T,
}

impl<T> AsRef<[u8]> for Body<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
