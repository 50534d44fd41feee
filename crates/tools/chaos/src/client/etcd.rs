//! Requests to one node over the JSON form of etcd's API.

use super::endpoints::{Endpoints, EtcdServer};
use super::http::{Headers, Http};
use super::watch::WatchStream;
use api::Layout;
use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::Error;
use etcd::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, DeleteRangeResponse, PutRequest, PutResponse, RangeResponse,
    TxnResponse, WatchCreateRequest, WatchResponse,
};
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use workload::coordination::Listen;

/// Responses that a client reads from its stream in one turn, at most.
const TURN_RESPONSES_MAX: usize = 256;

/// Why there is no response.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing was written.
    #[error("{0}")]
    Refused(String),
    /// The request may have been carried out.
    #[error("{0}")]
    Unknown(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Unknown(error.to_string())
    }
}

impl Failure {
    /// Classifies an error text. etcd also reports a stop or a leader change for writes that it has proposed.
    fn of(message: String, server: EtcdServer) -> Failure {
        use Error::{LeaderChanged, NoLeader, NoSpace, Stopped, TooManyRequests, Unhealthy};
        match (Error::from_text(&message), server) {
            (Some(NoLeader | LeaderChanged | TooManyRequests | NoSpace | Unhealthy | Stopped), EtcdServer::Polder) => {
                Failure::Refused(message)
            }
            _ => Failure::Unknown(message),
        }
    }
}

#[derive(Deserialize)]
struct ErrorBody {
    message: String,
}

/// One client's connections to one node: one for calls, and one for its watchers.
pub(crate) struct Etcd {
    endpoints: Arc<Endpoints>,
    node: usize,
    http: Option<Http>,
    stream: Option<WatchStream>,
}

impl Etcd {
    /// Connects on first use.
    pub(crate) fn new(endpoints: Arc<Endpoints>, node: usize) -> Etcd {
        Etcd { endpoints, node, http: None, stream: None }
    }

    /// The response in protobuf, as the checker expects it.
    pub(super) fn ask(&mut self, work: &Coordinate, deadline: Instant) -> Result<Reply, Failure> {
        Ok(match work {
            Coordinate::Range { request, .. } => encode(&self.call::<RangeResponse>("kv/range", request, deadline)?),
            Coordinate::Put(request) => encode(&self.call::<PutResponse>("kv/put", request, deadline)?),
            Coordinate::DeleteRange(request) => {
                encode(&self.call::<DeleteRangeResponse>("kv/deleterange", request, deadline)?)
            }
            Coordinate::Txn(request) => encode(&self.call::<TxnResponse>("kv/txn", request, deadline)?),
            Coordinate::Events { after: 0, .. } => encode(&self.history(deadline)?),
            // It waits for replicas to catch up, which reading the history here does by itself.
            Coordinate::Events { .. } => encode(&WatchResponse::default()),
            other => unreachable!("no workload asks for {other:?}"),
        })
    }

    /// What the client reads from its stream in one turn.
    pub(super) fn listen(&mut self, listen: &Listen, deadline: Instant) -> Result<Reply, Failure> {
        let mut responses = Vec::new();
        let mut stream = match self.stream.take().filter(|_| !listen.anew) {
            Some(stream) => stream,
            None => {
                let mut stream = self.watch(&listen.watchers, deadline)?;
                while responses.iter().filter(|one: &&WatchResponse| one.created).count() < listen.watchers.len() {
                    responses.push(stream.next(deadline)?.ok_or_else(timeout)?);
                }
                stream
            }
        };
        let until = deadline.min(Instant::now() + Duration::from_millis(u64::from(listen.wait_ms)));
        while responses.len() < TURN_RESPONSES_MAX
            && let Some(response) = stream.next(if responses.is_empty() { until } else { Instant::now() })?
        {
            responses.push(response);
        }
        self.stream = Some(stream);
        Ok(Listen::reply(&responses))
    }

    /// Writes a key, and waits until the stream delivers that write. Without a stream, it opens one for the key.
    pub(crate) fn put_and_watch(&mut self, key: &str, deadline: Instant) -> Result<(), Failure> {
        // A fault may have broken the connection since the last call.
        self.http = None;
        let key = Bytes::copy_from_slice(key.as_bytes());
        let put = PutRequest { key: key.clone(), ..PutRequest::default() };
        let revision = self.call::<PutResponse>("kv/put", &put, deadline)?.header.map_or(0, |header| header.revision);
        let create = WatchCreateRequest { key, start_revision: revision, ..WatchCreateRequest::default() };
        let mut stream = self.stream.take().map_or_else(|| self.watch(&[create], deadline), Ok)?;
        let delivered = loop {
            let Some(response) = stream.next(deadline)? else {
                break Err(Failure::Unknown("its stream is open, but silent".to_owned()));
            };
            if response.canceled {
                return Err(Failure::Unknown(format!("the watcher was canceled: {}", response.cancel_reason)));
            }
            if response.events.iter().filter_map(|event| event.kv.as_ref()).any(|kv| kv.mod_revision >= revision) {
                break Ok(());
            }
        };
        self.stream = Some(stream);
        delivered
    }

    /// Calls a method, such as `kv/put`, and logs in first if needed.
    pub(crate) fn call<A: DeserializeOwned>(
        &mut self,
        method: &str,
        request: &impl Serialize,
        deadline: Instant,
    ) -> Result<A, Failure> {
        let headers = self.headers(deadline)?;
        let response = self.post(method, &headers, request, deadline);
        if response.as_ref().is_err_and(|why| Error::from_text(&why.to_string()) == Some(Error::InvalidAuthToken)) {
            *self.endpoints.etcd_token() = None;
        }
        response
    }

    fn post<A: DeserializeOwned>(
        &mut self,
        method: &str,
        headers: &Headers,
        request: &impl Serialize,
        deadline: Instant,
    ) -> Result<A, Failure> {
        let mut http = self.http.take().map_or_else(|| self.connect(deadline), Ok)?;
        let request = serde_json::to_vec(request).map_err(io::Error::from)?;
        let status = http.begin(&format!("/v3/{method}"), headers, &request, deadline)?;
        let body = http.rest(deadline)?;
        if status != 200 {
            let error = serde_json::from_slice::<ErrorBody>(&body);
            let foreign = || format!("HTTP status {status} {:.200}", String::from_utf8_lossy(&body).trim());
            let message = error.map_or_else(|_| foreign(), |error| error.message);
            return Err(Failure::of(message, self.endpoints.etcd_server));
        }
        self.http = Some(http);
        Ok(serde_json::from_slice(&body).map_err(io::Error::from)?)
    }

    fn connect(&self, deadline: Instant) -> Result<Http, Failure> {
        let opened = Http::open(&self.endpoints, &self.endpoints.nodes[self.node].etcd, deadline);
        opened.map_err(|error| Failure::Refused(error.to_string()))
    }

    fn watch(&mut self, watchers: &[WatchCreateRequest], deadline: Instant) -> Result<WatchStream, Failure> {
        let headers = self.headers(deadline)?;
        Ok(WatchStream::open(self.connect(deadline)?, &headers, self.endpoints.etcd_server, watchers, deadline)?)
    }

    /// The headers that select the namespace and carry the auth token.
    fn headers(&mut self, deadline: Instant) -> Result<Headers, Failure> {
        let endpoints = Arc::clone(&self.endpoints);
        let mut headers = Headers::new();
        headers.extend(endpoints.namespace(Layout::Coordination).map(|name| ("polder-keyspace", name)));
        let login = endpoints.login(Layout::Coordination).filter(|_| endpoints.transport.credentials.is_some());
        let Some((name, password)) = login else { return Ok(headers) };
        let known = endpoints.etcd_token().clone();
        let token = match known {
            Some(token) => token,
            None => {
                let request = AuthenticateRequest { name, password: password.to_owned() };
                let response = self.post::<AuthenticateResponse>("auth/authenticate", &headers, &request, deadline);
                let token = response.map_err(|why| Failure::Refused(why.to_string()))?.token;
                endpoints.etcd_token().insert(token).clone()
            }
        };
        headers.push(("Authorization", token));
        Ok(headers)
    }

    /// Every event of the workload's keys. Others may write to the store too, so a put of the key after the workload's marks the end.
    fn history(&mut self, deadline: Instant) -> Result<WatchResponse, Failure> {
        let first = format!("{}coordination:", self.endpoints.prefix);
        let (marker, range_end) = (Bytes::from(format!("{first}~")), Bytes::from(format!("{first}~\0")));
        let put = PutRequest { key: marker.clone(), ..PutRequest::default() };
        let header = self.call::<PutResponse>("kv/put", &put, deadline)?.header;
        let end = header.as_ref().map_or(0, |header| header.revision);
        let all = WatchCreateRequest { key: first.into(), range_end, start_revision: 1, ..Default::default() };
        let mut stream = self.watch(&[all], deadline)?;
        let mut events = Vec::new();
        loop {
            let response = stream.next(deadline)?.ok_or_else(timeout)?;
            if response.canceled {
                return Err(Failure::Unknown(format!("the watcher was canceled: {}", response.cancel_reason)));
            }
            for event in response.events {
                match &event.kv {
                    Some(kv) if kv.mod_revision >= end => {
                        return Ok(WatchResponse { header, events, ..WatchResponse::default() });
                    }
                    Some(kv) if kv.key == marker => {}
                    _ => events.push(event),
                }
            }
        }
    }
}

fn timeout() -> Failure {
    Failure::Unknown("no answer in time".to_owned())
}

fn encode(response: &impl Message) -> Reply {
    Reply::Bulk(response.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_errors_of_polder_promise_that_nothing_was_written() {
        let is_refusal = |text: &str, server| matches!(Failure::of(text.to_owned(), server), Failure::Refused(_));
        for error in [Error::NoLeader, Error::LeaderChanged, Error::NoSpace, Error::Stopped] {
            assert!(is_refusal(error.text(), EtcdServer::Polder));
            assert!(!is_refusal(error.text(), EtcdServer::Etcd { first_revision: 1 }));
        }
        assert!(!is_refusal(Error::Timeout.text(), EtcdServer::Polder) && !is_refusal("other", EtcdServer::Polder));
    }
}
