//! A client of etcd's JSON API. It retries transient failures, rotating through the nodes.

use crate::address::Address;
use crate::client::{Retries, quota_wait, with_remedy};
use crate::socket::{self, tls_error};
use crate::{Control, Error};
use bytes::BytesMut;
use client::Timeout;
use etcd::etcdserverpb::{AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse, WatchResponse};
use etcd::mvccpb::Event;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::Response;
use ureq::{Agent, Body};

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of one answer.
const ANSWER_BYTES_MAX: u64 = 2 << 30;

/// etcd's error message for a refused request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal(pub String);

/// The body of an error response.
#[derive(serde::Deserialize)]
struct Failure {
    /// Up to etcd 3.5.
    error: Option<String>,
    #[serde(default)]
    message: String,
    code: i32,
}

/// A line of a watch's response.
#[derive(serde::Deserialize)]
struct Streamed {
    result: Option<WatchResponse>,
}

/// How one attempt ended.
enum Attempt<A> {
    Answered(A),
    Refused(Refusal),
    /// It may succeed later, or elsewhere.
    Failed(String),
}

/// A client of the nodes of a cluster.
pub struct Client<'a> {
    addresses: Vec<Address>,
    /// The index of the current node.
    at: usize,
    /// An error if the TLS files cannot be used.
    agent: Result<Agent, Refusal>,
    /// The auth token, if a user was given.
    token: Option<String>,
    control: &'a Control,
}

impl Refusal {
    /// Whether every other request would be refused too.
    pub fn is_final(&self) -> bool {
        let wide = [
            etcd::Error::NoSpace,
            etcd::Error::PermissionDenied,
            etcd::Error::InvalidAuthToken,
            etcd::Error::UserEmpty,
        ];
        wide.iter().any(|error| error.text() == self.0)
    }

    /// Whether a smaller request could succeed.
    pub fn is_about_size(&self) -> bool {
        self.0 == etcd::Error::RequestTooLarge.text() || self.0.contains("larger than max")
    }
}

impl<'a> Client<'a> {
    /// A client that asks the node with this number first.
    pub fn new(addresses: &[Address], first: usize, control: &'a Control) -> Client<'a> {
        let at = first % addresses.len().max(1);
        let tls = addresses.iter().find_map(|address| address.tls.as_ref()).map(tls::ClientOptions::config).transpose();
        let agent = tls
            .map(|tls| client::http::agent(tls.map(Arc::new), ANSWER_TIMEOUT, None))
            .map_err(|error| Refusal(error.to_string()));
        Client { addresses: addresses.to_vec(), at, agent, token: None, control }
    }

    /// The error that ends the import, with the current node's address.
    pub fn failed(&self, refusal: Refusal) -> Error {
        Error::Server(self.addresses[self.at].to_string(), with_remedy(refusal.0))
    }

    /// The response to a request that has to succeed.
    ///
    /// # Errors
    /// No node is available for too long, or the request is refused.
    pub fn ask<A: DeserializeOwned>(&mut self, path: &str, request: &impl Serialize) -> Result<A, Error> {
        self.call(path, request)?.map_err(|refusal| self.failed(refusal))
    }

    /// The response to an idempotent request, or its refusal.
    ///
    /// # Errors
    /// No node is available for too long, or the import was interrupted.
    pub fn call<A: DeserializeOwned>(
        &mut self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<Result<A, Refusal>, Error> {
        let mut retries = Retries::new(self.control);
        loop {
            let reason = match self.sign_in().and_then(|()| self.attempt(path, request)) {
                Ok(Attempt::Answered(answer)) => return Ok(Ok(answer)),
                Ok(Attempt::Refused(Refusal(text)))
                    if text == etcd::Error::InvalidAuthToken.text() && self.token.take().is_some() =>
                {
                    text
                }
                Ok(Attempt::Refused(refusal)) => return Ok(Err(refusal)),
                Ok(Attempt::Failed(reason)) if retries.wait_for_quota(&self.addresses[self.at], &reason)? => continue,
                Ok(Attempt::Failed(reason)) => reason,
                Err(refusal) => return Err(self.failed(refusal)),
            };
            retries.wait(&self.addresses[self.at], &reason)?;
            self.at = (self.at + 1) % self.addresses.len();
        }
    }

    /// The server's revision.
    pub fn revision(&mut self) -> Result<i64, Error> {
        let found: RangeResponse = self.ask("kv/range", &RangeRequest { key: "\0".into(), ..Default::default() })?;
        Ok(found.header.map_or(0, |header| header.revision))
    }

    /// Passes on the changes of all keys after a revision, at least up to `until`. Returns the last revision.
    pub fn watch(
        &mut self,
        mut after: i64,
        until: i64,
        mut take: impl FnMut(Event) -> Result<(), Error>,
    ) -> Result<i64, Error> {
        let mut retries = Retries::new(self.control);
        while after < until {
            let (before, every) = (after, "AA==");
            let create = serde_json::json!({ "key": every, "range_end": every, "start_revision": after + 1 });
            let response =
                self.post("watch", &serde_json::json!({ "create_request": create })).map_err(|it| self.failed(it))?;
            let mut lines = response.ok().map(|response| BufReader::new(response.into_body().into_reader()));
            while let Some(answer) = lines.as_mut().filter(|_| after < until).and_then(next_answer) {
                if answer.canceled {
                    let compacted = "it has compacted changes that were not copied yet; run the import again";
                    let why = if answer.compact_revision > 0 { compacted.to_owned() } else { answer.cancel_reason };
                    return Err(self.failed(Refusal(why)));
                }
                after = answer
                    .events
                    .iter()
                    .filter_map(|event| event.kv.as_ref())
                    .fold(after, |last, kv| last.max(kv.mod_revision));
                answer.events.into_iter().try_for_each(&mut take)?;
            }
            if after > before {
                retries = Retries::new(self.control);
            } else {
                retries.wait(&self.addresses[self.at], &format!("its watch sends no events after revision {after}"))?;
            }
        }
        Ok(after)
    }

    /// Gets a token, if there is a user.
    fn sign_in(&mut self) -> Result<(), Refusal> {
        let Address { user: Some(user), password, .. } = &self.addresses[self.at] else { return Ok(()) };
        if self.token.is_some() {
            return Ok(());
        }
        let request = AuthenticateRequest { name: user.clone(), password: password.clone().unwrap_or_default() };
        match self.attempt::<AuthenticateResponse>("auth/authenticate", &request)? {
            Attempt::Answered(answer) => self.token = Some(answer.token),
            Attempt::Refused(refusal) => return Err(refusal),
            // The request itself then fails, and is retried.
            Attempt::Failed(_) => {}
        }
        Ok(())
    }

    /// Sends a request. The inner error may pass.
    fn post(&self, path: &str, request: &impl Serialize) -> Result<Result<Response<Body>, ureq::Error>, Refusal> {
        let body = serde_json::to_vec(request).map_err(|error| Refusal(error.to_string()))?;
        let (agent, address) = (self.agent.as_ref().map_err(Refusal::clone)?, &self.addresses[self.at]);
        let scheme = if address.tls.is_some() { "https" } else { "http" };
        let mut post = agent.post(format!("{scheme}://{address}/v3/{path}"));
        if let Some(token) = &self.token {
            post = post.header("authorization", token);
        }
        match post.header("content-type", "application/json").send(&body[..]) {
            Err(ureq::Error::Protocol(_)) => Err(other_port()),
            // A Redis port closes the connection at an HTTP request.
            Err(ureq::Error::Io(error)) if is_closed(&error) && speaks_redis(address) => Err(other_port()),
            Err(ureq::Error::Io(error)) if tls_error(&error).is_some() => {
                Err(Refusal(format!("TLS: {}", tls::describe_io(&error))))
            }
            response => Ok(response),
        }
    }

    fn attempt<A: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<Attempt<A>, Refusal> {
        let read = |mut answer: Response<Body>| {
            Ok((answer.status().as_u16(), answer.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?))
        };
        let (status, body) = match self.post(path, request)?.and_then(read) {
            Ok(read) => read,
            Err(error) => return Ok(Attempt::Failed(error.to_string())),
        };
        if status == 404 && path.starts_with("polder/") {
            return Ok(Attempt::Refused(Refusal("it is an earlier release of Polder, or another server".to_owned())));
        }
        if status == 200 {
            return serde_json::from_slice(&body).map(Attempt::Answered).map_err(|_| other_port());
        }
        if body.starts_with(b"this port requires TLS") {
            return Err(Refusal("this port requires TLS: write https:// before the address".to_owned()));
        }
        let Failure { error, message, code } = serde_json::from_slice(&body).map_err(|_| other_port())?;
        let error = error.unwrap_or(message);
        let passes = code == etcd::Code::Unavailable as i32
            || error == etcd::Error::TooManyRequests.text()
            || quota_wait(&error).is_some();
        Ok(if passes { Attempt::Failed(error) } else { Attempt::Refused(Refusal(error)) })
    }
}

/// The next response of a watch; `None` if the stream has ended or failed.
fn next_answer(lines: &mut BufReader<impl io::Read>) -> Option<WatchResponse> {
    let mut line = Vec::new();
    lines.by_ref().take(ANSWER_BYTES_MAX).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice::<Streamed>(&line).ok()?.result
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

fn speaks_redis(address: &Address) -> bool {
    let (mut reply, timeout) = (BytesMut::with_capacity(256), Timeout::Idle(ANSWER_TIMEOUT));
    let Ok(mut socket) = socket::open(address) else { return false };
    // The empty line ends it for an HTTP server too.
    let received = socket.send(b"PING\r\n\r\n", timeout).and_then(|()| socket.receive(&mut reply, timeout));
    received.is_ok() && matches!(reply.first(), Some(b'+' | b'-'))
}

fn other_port() -> Refusal {
    Refusal("it does not speak etcd's protocol there: name the port of listen.etcd, such as 2379".to_owned())
}
