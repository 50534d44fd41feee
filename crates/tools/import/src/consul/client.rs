//! A client of Consul's HTTP API. It retries transient failures, rotating through the nodes.

use crate::client::{Retries, is_full, with_remedy};
use crate::socket::tls_error;
use crate::{Address, Control, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use stdx::escape;
use ureq::Agent;

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of one answer, such as the names of all keys.
const ANSWER_BYTES_MAX: u64 = 256 << 20;
/// The characters of a server's error that are repeated.
const MESSAGE_CHARS_MAX: usize = 300;

pub struct Client<'a> {
    addresses: &'a [Address],
    namespace: Option<&'a str>,
    /// The number of failed attempts, which selects the node.
    failures: AtomicUsize,
    agent: Agent,
    pub control: &'a Control,
}

/// A response that repeating the request would not change.
pub struct Answer {
    pub status: u16,
    /// Its `X-Consul-Index`, or 0.
    pub index: u64,
    pub body: Vec<u8>,
}

impl Answer {
    /// The server's reason, unless it has accepted the request.
    pub fn refusal(&self) -> Option<String> {
        let text = || String::from_utf8_lossy(&self.body).trim().chars().take(MESSAGE_CHARS_MAX).collect::<String>();
        (self.status != 200).then(|| format!("{} (status {})", text(), self.status))
    }
}

/// A name as one segment of a path.
pub fn segment(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

impl<'a> Client<'a> {
    pub fn new(
        addresses: &'a [Address],
        namespace: Option<&'a str>,
        control: &'a Control,
    ) -> Result<Client<'a>, Error> {
        let tls = addresses.iter().find_map(|address| address.tls.as_ref()).map(tls::ClientOptions::config).transpose();
        let tls = tls.map_err(|error| Error::Server(addresses[0].to_string(), error.to_string()))?;
        let agent = client::http::agent(tls.map(Arc::new), ANSWER_TIMEOUT, None);
        Ok(Client { addresses, namespace, failures: AtomicUsize::new(0), agent, control })
    }

    fn address(&self) -> &Address {
        &self.addresses[self.failures.load(Relaxed) % self.addresses.len()]
    }

    /// The error that ends the import.
    pub fn failed(&self, why: &str) -> Error {
        Error::Server(self.address().to_string(), escape(why).to_string())
    }

    /// Fails if the port, the login or the namespace is wrong.
    pub fn probe(&self) -> Result<(), Error> {
        let answer = self.send("catalog/datacenters", None)?;
        if answer.status == 404 && answer.body.is_empty() {
            return Err(self.other_port());
        }
        self.json::<Vec<String>>(&answer).map(drop)
    }

    /// The JSON of a GET that has to succeed. `path` is below `/v1/`.
    pub fn get<A: DeserializeOwned>(&self, path: &str) -> Result<A, Error> {
        self.json(&self.send(path, None)?)
    }

    /// The JSON of an answer that has to be a success.
    pub fn json<A: DeserializeOwned>(&self, answer: &Answer) -> Result<A, Error> {
        if let Some(why) = answer.refusal() {
            return Err(self.failed(&why));
        }
        serde_json::from_slice(&answer.body).map_err(|_| self.other_port())
    }

    /// Sends a GET, or with a body a PUT.
    pub fn send(&self, path: &str, body: Option<&[u8]>) -> Result<Answer, Error> {
        let mut retries = Retries::new(self.control);
        loop {
            self.control.check_stopped()?;
            let reason = match self.attempt(path, body) {
                Ok(answer) if !matches!(answer.status, 429 | 500 | 502..=504) => return Ok(answer),
                Ok(answer) => escape(&answer.refusal().unwrap_or_default()).to_string(),
                Err(ureq::Error::Protocol(_)) => return Err(self.other_port()),
                Err(error @ (ureq::Error::Http(_) | ureq::Error::BodyExceedsLimit(_))) => {
                    return Err(self.failed(&error.to_string()));
                }
                Err(ureq::Error::Io(error)) if tls_error(&error).is_some() => {
                    return Err(self.failed(&format!("TLS: {}", tls::describe_io(&error))));
                }
                Err(error) => error.to_string(),
            };
            if is_full(&reason) {
                return Err(Error::Server(self.address().to_string(), with_remedy(reason)));
            }
            if retries.wait_for_quota(self.address(), &reason)? {
                continue;
            }
            retries.wait(self.address(), &reason)?;
            self.failures.fetch_add(1, Relaxed);
        }
    }

    fn attempt(&self, path: &str, body: Option<&[u8]>) -> Result<Answer, ureq::Error> {
        let address = self.address();
        let scheme = if address.tls.is_some() { "https" } else { "http" };
        let mut request = ureq::http::Request::builder().uri(format!("{scheme}://{address}/v1/{path}"));
        request = match (&address.user, &address.password) {
            (Some(user), Some(password)) => {
                request.header("authorization", format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
            }
            (None, Some(token)) => request.header("x-consul-token", token.as_bytes()),
            (_, None) => request,
        };
        if let Some(namespace) = self.namespace {
            request = request.header("x-consul-namespace", namespace);
        }
        let mut response = match body {
            Some(body) => self.agent.run(request.method("PUT").body(body)?)?,
            None => self.agent.run(request.body(())?)?,
        };
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
        let index = response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
        Ok(Answer { status: response.status().as_u16(), index: index.unwrap_or(0), body })
    }

    fn other_port(&self) -> Error {
        self.failed("it does not speak Consul's API there: name that port, such as 8500")
    }
}
