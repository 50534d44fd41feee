//! Plain HTTP requests on `ureq`, for the client and for servers outside the API, such as web hooks.
//!
//! Proxies from the environment are ignored, redirects are not followed, and no connection is kept.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;
use ureq::Agent;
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
    #[error("no answer in time")]
    Timeout,
    /// The server speaks another protocol.
    #[error("what listens there does not speak HTTP")]
    NotHttp,
    /// The name does not resolve, or the connection failed.
    #[error("{0}")]
    Connection(String),
}

impl From<ureq::Error> for HttpError {
    fn from(error: ureq::Error) -> HttpError {
        match error {
            ureq::Error::Timeout(_) => HttpError::Timeout,
            ureq::Error::Protocol(_) => HttpError::NotHttp,
            ureq::Error::Io(error) => HttpError::Connection(error.to_string()),
            other => HttpError::Connection(other.to_string()),
        }
    }
}

/// Gets `path` from `address`, which is `host:port`. Every address of the host is tried.
///
/// # Errors
/// There is no complete response within `timeout`.
pub fn get(address: &str, path: &str, timeout: Duration) -> Result<Response, HttpError> {
    request(address, "GET", path, None, timeout)
}

/// Posts JSON.
///
/// # Errors
/// As for [`get`].
pub fn post(address: &str, path: &str, json: &str, timeout: Duration) -> Result<Response, HttpError> {
    request(address, "POST", path, Some(json), timeout)
}

pub(crate) fn request(
    address: &str,
    method: &str,
    path: &str,
    json: Option<&str>,
    timeout: Duration,
) -> Result<Response, HttpError> {
    let config =
        Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0).timeout_global(Some(timeout));
    let agent = config.build().new_agent();
    let send = |host: &str| -> Result<Response, ureq::Error> {
        let request = Request::builder().method(method).uri(format!("http://{address}{path}"));
        let request = request.header(header::HOST, host).header(header::CONNECTION, "close");
        let mut response = match json {
            Some(json) => agent.run(request.header(header::CONTENT_TYPE, "application/json").body(json)?)?,
            None => agent.run(request.body(())?)?,
        };
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
        Ok(Response { code: response.status().as_u16(), body: String::from_utf8_lossy(&body).into_owned() })
    };
    let response = send(address)?;
    // A node in protected mode refuses names that it does not know, such as a local alias for loopback, but no IP address.
    match (response.code == 403).then(|| loopback_behind(address)).flatten() {
        Some(loopback) => Ok(send(&loopback.to_string())?),
        None => Ok(response),
    }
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
            let response = post(&address, "/a", "[1]", LONG).unwrap();
            assert_eq!((response.code, response.body.as_str()), (code, "[1]"));
        }
    }

    #[test]
    fn a_refused_alias_for_loopback_is_replaced_by_the_address() {
        let address =
            serve(|head, _| format!("HTTP/1.0 {} X\r\n\r\n", if head.contains("localhost") { 403 } else { 200 }));
        assert_eq!(get(&address.replace("127.0.0.1", "localhost"), "/", LONG).unwrap().code, 200);
    }

    #[test]
    fn other_protocols_are_told_apart() {
        let address = serve(|_, _| "-ERR unknown command 'GET'\r\n".to_owned());
        assert!(matches!(get(&address, "/", LONG), Err(HttpError::NotHttp)));
    }

    #[test]
    fn a_server_that_never_answers_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let result = get(&listener.local_addr().unwrap().to_string(), "/", Duration::from_millis(100));
        assert!(matches!(result, Err(HttpError::Timeout)), "{result:?}");
    }
}
