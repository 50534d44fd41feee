//! HTTP and HTTPS probes: one request on a new connection, and one more for each redirect.

use super::dialer::Dialer;
use super::endpoint::Endpoint;
use super::error::{Error, before};
use super::tls_client::{TlsClient, TlsOptions};
use super::{OUTPUT_BYTES_MAX, USER_AGENT, clip};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use registry::{Header, Probe, Status};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use url::{Position, Url};

/// Redirects that one probe follows.
const REDIRECTS_MAX: usize = 10;
/// The size of a response's status line and headers, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Headers of one check.
const HEADERS_MAX: usize = 100;
/// The probe sets these itself.
const FRAMING_HEADERS: [HeaderName; 4] =
    [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::UPGRADE];

/// One request of a probe.
pub(super) struct Hop<'a> {
    pub endpoint: Endpoint,
    url: Url,
    method: Method,
    /// The check's own headers.
    headers: HeaderMap,
    body: &'a str,
    server_name: &'a str,
}

struct Response {
    status: StatusCode,
    /// Where to go next, if the probe follows this response.
    location: Option<HeaderValue>,
    /// At most [`OUTPUT_BYTES_MAX`].
    body: Vec<u8>,
}

/// The status that the target's answer stands for, and the answer as text.
pub(super) async fn run(
    dialer: &Dialer,
    tls: &TlsClient,
    probe: &Probe,
    deadline: Instant,
) -> Result<(Status, String), Error> {
    let mut hop = Hop::first(probe)?;
    for _ in 0..=REDIRECTS_MAX {
        let (request, follows) = (hop.request()?, !probe.disable_redirects);
        let stream = dialer.dial(&hop.endpoint, deadline).await?;
        let response = if hop.url.scheme() == "https" {
            // Without ALPN a server speaks HTTP/1.1.
            let options =
                TlsOptions { server_name: hop.server_name, skip_verify: probe.tls_skip_verify, protocol: None };
            exchange(tls.handshake(stream, &hop.endpoint, options, deadline).await?, request, follows, deadline).await?
        } else {
            exchange(stream, request, follows, deadline).await?
        };
        let Some(location) = &response.location else {
            let text = format!("{} Output: {}", response.status, String::from_utf8_lossy(&response.body));
            return Ok((status_of(response.status), text));
        };
        hop = hop.redirected(response.status, location)?;
    }
    Err(Error::Protocol(format!("stopped after {REDIRECTS_MAX} redirects")))
}

/// How the output begins. It shows no password.
pub(super) fn label(probe: &Probe) -> String {
    let method = if probe.method.is_empty() { "GET" } else { clip(&probe.method) }.escape_debug();
    match Url::parse(&probe.target) {
        Ok(url) if url.has_host() => {
            format!("HTTP {method} {}://{}", url.scheme(), clip(&url[Position::BeforeHost..Position::AfterQuery]))
        }
        _ => format!("HTTP {method}"),
    }
}

fn status_of(code: StatusCode) -> Status {
    match code {
        StatusCode::TOO_MANY_REQUESTS => Status::Warning,
        _ if code.is_success() => Status::Passing,
        _ => Status::Critical,
    }
}

impl<'a> Hop<'a> {
    /// The request that the check defines.
    pub fn first(probe: &'a Probe) -> Result<Hop<'a>, Error> {
        let url = Url::parse(&probe.target).map_err(|why| {
            Error::Invalid(format!("the URL is not of the form http://host:port/path or https://host:port/path: {why}"))
        })?;
        let endpoint = Endpoint::of_url(&url)?;
        let mut headers = headers(probe)?;
        if let Some(credentials) = basic_credentials(&url) {
            headers.entry(header::AUTHORIZATION).or_insert(credentials);
        }
        let method = method(&probe.method)?;
        Ok(Hop { endpoint, url, method, headers, body: &probe.body, server_name: &probe.tls_server_name })
    }

    /// The request that follows a redirect. The check's headers and server name stay with the first server.
    fn redirected(mut self, status: StatusCode, location: &HeaderValue) -> Result<Hop<'a>, Error> {
        let location = String::from_utf8_lossy(location.as_bytes());
        let invalid = |why: String| Error::Invalid(format!("cannot follow a redirect to {:?}: {why}", clip(&location)));
        let url = self.url.join(&location).map_err(|why| invalid(why.to_string()))?;
        let endpoint = Endpoint::of_url(&url).map_err(|why| invalid(why.to_string()))?;
        let is_upgrade = (self.url.scheme(), url.scheme()) == ("http", "https") && endpoint.host == self.endpoint.host;
        if url.origin() != self.url.origin() && !is_upgrade {
            self.headers.clear();
            self.server_name = "";
        }
        if !matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
            self.method = if self.method == Method::HEAD { Method::HEAD } else { Method::GET };
            self.body = "";
        }
        Ok(Hop { endpoint, url, ..self })
    }

    pub fn request(&self) -> Result<Request<Full<Bytes>>, Error> {
        let invalid = |why: hyper::http::Error| Error::Invalid(format!("the URL cannot be requested: {why}"));
        let mut request = Request::builder()
            .method(self.method.clone())
            .uri(&self.url[Position::BeforePath..Position::AfterQuery])
            .header(header::HOST, &self.url[Position::BeforeHost..Position::AfterPort])
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, "text/plain, text/*, */*")
            .header(header::CONNECTION, "close")
            .body(Full::new(Bytes::copy_from_slice(self.body.as_bytes())))
            .map_err(invalid)?;
        // Some servers answer 411 to such a request without a length.
        if self.body.is_empty() && matches!(self.method, Method::POST | Method::PUT | Method::PATCH) {
            request.headers_mut().insert(header::CONTENT_LENGTH, 0.into());
        }
        // This replaces the defaults of the same name.
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }
}

fn method(text: &str) -> Result<Method, Error> {
    let method = if text.is_empty() { Some(Method::GET) } else { text.parse().ok() };
    let method = method.filter(|method| method != Method::CONNECT);
    method.ok_or_else(|| Error::Invalid(format!("{:?} is not a method for a check", clip(text))))
}

fn headers(probe: &Probe) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    for Header { name: text, value } in &probe.headers {
        let invalid = |part: &str| Error::Invalid(format!("the header {:?} has an invalid {part}", clip(text)));
        let name: HeaderName = text.parse().map_err(|_| invalid("name"))?;
        let value = HeaderValue::from_bytes(value.trim().as_bytes()).map_err(|_| invalid("value"))?;
        if headers.len() == HEADERS_MAX {
            return Err(Error::Invalid(format!("the check has more than {HEADERS_MAX} headers")));
        }
        if !FRAMING_HEADERS.contains(&name) {
            headers.append(name, value);
        }
    }
    Ok(headers)
}

/// The header for a URL's `user:password@`.
fn basic_credentials(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let pair: Vec<u8> = percent_decode_str(&pair).collect();
    format!("Basic {}", STANDARD.encode(pair)).parse().ok()
}

/// Sends one request. The connection runs in this future, so it closes when the probe ends or is dropped.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    follows_redirects: bool,
    deadline: Instant,
) -> Result<Response, Error> {
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(super::status_line::SingleSpaced::new(reader), writer);
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let response = async {
        let head = async { Ok(sender.send_request(request).await?) };
        let (mut head, body) = before(deadline, "waiting for the response", head).await?.into_parts();
        let follows = follows_redirects && matches!(head.status.as_u16(), 301..=303 | 307 | 308);
        let location = head.headers.remove(header::LOCATION).filter(|_| follows);
        let mut response = Response { status: head.status, location, body: Vec::new() };
        if response.location.is_none() {
            // The status decides, also if the body stalls or breaks off.
            let _ = tokio::time::timeout_at(deadline, read_start(body, &mut response.body)).await;
        }
        Ok(response)
    };
    super::driving(connection, response).await
}

async fn read_start(mut body: Incoming, start: &mut Vec<u8>) {
    while start.len() < OUTPUT_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        let data = frame.into_data().unwrap_or_default();
        start.extend_from_slice(&data[..data.len().min(OUTPUT_BYTES_MAX - start.len())]);
    }
}
