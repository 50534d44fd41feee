//! HTTP and HTTPS requests on `ureq`, for the client and for servers outside the API, such as web hooks.
//!
//! Proxies from the environment are ignored, redirects are not followed, and no connection is kept.

pub use ::client::http::{TlsError, TlsErrorKind};

use crate::{ErrorBody, ErrorCode};
use base64::Engine;
use rustls::ClientConfig;
use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{Request, header};

/// Enough for the list of namespaces at the limits of a cluster.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// A response of any status.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub code: u16,
    /// The body, as text.
    pub body: String,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The response was not complete within the timeout.
    #[error("the request timed out")]
    Timeout,
    /// The server speaks another protocol.
    #[error("the server does not speak HTTP")]
    NotHttp,
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The name does not resolve, or the connection failed.
    #[error("{0}")]
    Connection(String),
}

impl From<ureq::Error> for HttpError {
    fn from(error: ureq::Error) -> HttpError {
        match error {
            ureq::Error::Timeout(_) => HttpError::Timeout,
            ureq::Error::Protocol(_) => HttpError::NotHttp,
            ureq::Error::Io(error) => {
                TlsError::within(&error).map_or_else(|| HttpError::Connection(error.to_string()), HttpError::Tls)
            }
            other => HttpError::Connection(other.to_string()),
        }
    }
}

/// What goes into the `Authorization` header. Debug output has no secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// Basic authentication.
    Password {
        /// The user's name.
        user: String,
        /// The user's password.
        password: String,
    },
    /// An API token or a JWT, sent as a bearer token.
    Token(String),
}

impl Credentials {
    fn header(&self) -> String {
        match self {
            Credentials::Password { user, password } => {
                format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}")))
            }
            Credentials::Token(token) => format!("Bearer {token}"),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Password { user, .. } => write!(f, "Password({user:?})"),
            Credentials::Token(_) => f.write_str("Token"),
        }
    }
}

/// How requests are sent. The default is plain HTTP without credentials.
#[derive(Clone, Debug, Default)]
pub struct Transport {
    /// The trusted CAs and the client certificate; `None` for plain HTTP.
    pub tls: Option<Arc<ClientConfig>>,
    /// Sent with every request.
    pub credentials: Option<Credentials>,
}

impl Transport {
    /// HTTPS, without an `Authorization` header.
    #[must_use]
    pub fn secure(config: ClientConfig) -> Transport {
        Transport { tls: Some(Arc::new(config)), credentials: None }
    }

    /// Gets `path` from `address`, which is `host:port`. Every address of the host is tried.
    ///
    /// # Errors
    /// There is no complete response within `timeout`.
    pub fn get(&self, address: &str, path: &str, timeout: Duration) -> Result<Response, HttpError> {
        self.request(address, "GET", path, None, timeout)
    }

    /// Posts JSON.
    ///
    /// # Errors
    /// As for [`Transport::get`].
    pub fn post(&self, address: &str, path: &str, json: &str, timeout: Duration) -> Result<Response, HttpError> {
        self.request(address, "POST", path, Some(json), timeout)
    }

    pub(crate) fn request(
        &self,
        address: &str,
        method: &str,
        path: &str,
        json: Option<&str>,
        timeout: Duration,
    ) -> Result<Response, HttpError> {
        self.send(address, method, path, json.map(|json| ("application/json", json.as_bytes())), timeout)
    }

    /// `body` is a content type and the content.
    pub(crate) fn send(
        &self,
        address: &str,
        method: &str,
        path: &str,
        body: Option<(&str, &[u8])>,
        timeout: Duration,
    ) -> Result<Response, HttpError> {
        let agent = ::client::http::agent(self.tls.clone(), timeout, None);
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let send = |host: &str| -> Result<Response, ureq::Error> {
            let request = Request::builder().method(method).uri(format!("{scheme}://{address}{path}"));
            let mut request = request.header(header::HOST, host).header(header::CONNECTION, "close");
            if let Some(credentials) = &self.credentials {
                request = request.header(header::AUTHORIZATION, credentials.header());
            }
            let mut response = match body {
                Some((kind, content)) => agent.run(request.header(header::CONTENT_TYPE, kind).body(content)?)?,
                None => agent.run(request.body(())?)?,
            };
            let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
            Ok(Response { code: response.status().as_u16(), body: String::from_utf8_lossy(&body).into_owned() })
        };
        let response = send(address)?;
        // A node in protected mode refuses names that it does not know, such as a local alias for loopback, but no IP address.
        let code = serde_json::from_str(&response.body).map(|body: ErrorBody| body.error.code);
        let is_host_refused = response.code == 403 && matches!(code, Ok(ErrorCode::ForbiddenHost) | Err(_));
        match is_host_refused.then(|| loopback_behind(address)).flatten() {
            Some(loopback) => Ok(send(&loopback.to_string())?),
            None => Ok(response),
        }
    }
}

/// Whether the server at `address` begins a TLS handshake. No request is sent, because no CA is trusted.
#[must_use]
pub fn speaks_tls(address: &str, timeout: Duration) -> bool {
    let Some(tls) = ::client::http::trusting_nothing() else { return false };
    let result = Transport::secure(tls).get(address, "/", timeout);
    matches!(result, Err(HttpError::Tls(error)) if error.kind != TlsErrorKind::NotTls)
}

/// The address of a name that resolves only to loopback.
fn loopback_behind(address: &str) -> Option<SocketAddr> {
    let resolved: Vec<_> = address.to_socket_addrs().ok()?.collect();
    let is_alias = address.parse::<SocketAddr>().is_err() && resolved.iter().all(|address| address.ip().is_loopback());
    resolved.first().copied().filter(|_| is_alias)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpListener;

    /// Longer than a slow machine takes for anything here.
    const LONG: Duration = Duration::from_secs(60);

    /// Starts a server that writes what `respond` returns for the head and body of each request.
    pub fn serve(respond: impl Fn(&str, &str) -> String + Send + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let mut head = String::new();
                while stream.read_line(&mut head).unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                stream.read_exact(&mut body).unwrap();
                stream.get_mut().write_all(respond(&head, str::from_utf8(&body).unwrap()).as_bytes()).unwrap();
            }
        });
        address
    }

    #[test]
    fn any_status_is_a_response() {
        for code in [302, 503] {
            let address = serve(move |_, body| format!("HTTP/1.0 {code} X\r\nLocation: /b\r\n\r\n{body}"));
            let response = Transport::default().post(&address, "/a", "[1]", LONG).unwrap();
            assert_eq!((response.code, response.body.as_str()), (code, "[1]"));
        }
    }

    #[test]
    fn a_refused_alias_for_loopback_is_replaced_by_the_address() {
        let address =
            serve(|head, _| format!("HTTP/1.0 {} X\r\n\r\n", if head.contains("localhost") { 403 } else { 200 }));
        assert_eq!(Transport::default().get(&address.replace("127.0.0.1", "localhost"), "/", LONG).unwrap().code, 200);
    }

    #[test]
    fn credentials_go_into_the_header_and_not_into_debug_output() {
        let address = serve(|head, _| format!("HTTP/1.0 200 X\r\n\r\n{head}"));
        let password = Credentials::Password { user: "ada".into(), password: "s3cret".into() };
        for (credentials, header) in
            [(password, "Basic YWRhOnMzY3JldA=="), (Credentials::Token("s3cret".into()), "Bearer s3cret")]
        {
            let transport = Transport { tls: None, credentials: Some(credentials) };
            assert!(transport.get(&address, "/", LONG).unwrap().body.contains(header));
            assert!(!format!("{transport:?}").contains("s3cret"));
        }
    }

    #[test]
    fn other_protocols_are_told_apart() {
        let address = serve(|_, _| "-ERR unknown command 'GET'\r\n".to_owned());
        assert!(matches!(Transport::default().get(&address, "/", LONG), Err(HttpError::NotHttp)));
    }

    #[test]
    fn a_server_that_never_answers_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let result =
            Transport::default().get(&listener.local_addr().unwrap().to_string(), "/", Duration::from_millis(100));
        assert!(matches!(result, Err(HttpError::Timeout)), "{result:?}");
    }
}
