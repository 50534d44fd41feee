//! One client: it routes requests over its connections, follows `MOVED`, reconnects, and times requests out.

use crate::error::{ConnectError, Error};
use crate::keys::{Keys, fresh_rng};
use crate::link::{Dialer, Link};
use crate::request::{Completion, Operation, Request, RequestError};
use crate::routes::Routes;
use futures_util::future::BoxFuture;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use stdx::Rng;
use tokio::time::Sleep;

/// Nodes that disagree about a leader send a request in circles.
const REDIRECTS_MAX: u8 = 5;
/// The pause between a failed attempt to connect to a node and the next, so that a dead node is not dialled in a busy loop.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// What all clients of one namespace share.
pub(crate) struct Cluster {
    pub dialer: Arc<Dialer>,
    pub keys: Arc<Keys>,
    pub routes: Routes,
}

enum Connection {
    Closed { retry_at: Option<Instant> },
    Opening { link: BoxFuture<'static, Result<Box<dyn Link>, ConnectError>>, queued: Vec<Request> },
    Open(Box<dyn Link>),
}

/// Every request that is sent ends exactly once in [`Client::receive`].
pub(crate) struct Client {
    cluster: Arc<Cluster>,
    /// Selects the seed. It rises when the seed fails, which moves the client to the next one.
    number: usize,
    /// By node.
    connections: Vec<Connection>,
    in_flight: u64,
    timeout: Duration,
    /// Fires no later than the first request can time out. It is not moved for each request.
    timer: Pin<Box<Sleep>>,
    key_name: Vec<u8>,
    rng: Rng,
}

impl Client {
    /// Connects on first use.
    pub fn new(cluster: Arc<Cluster>, number: usize, timeout: Duration) -> Client {
        let (timer, rng) = (Box::pin(tokio::time::sleep(timeout)), fresh_rng());
        Client { cluster, number, connections: Vec::new(), in_flight: 0, timeout, timer, key_name: Vec::new(), rng }
    }

    /// Connects to a node ahead of its first request.
    pub async fn connect(&mut self, node: usize) -> Result<(), Error> {
        let endpoint = self.cluster.routes.endpoint(node);
        let link = self.cluster.dialer.open(&endpoint).await.map_err(|error| Error::Connect(endpoint, error))?;
        *connection(&mut self.connections, node) = Connection::Open(link);
        Ok(())
    }

    pub fn in_flight(&self) -> u64 {
        self.in_flight
    }

    /// Queues a request, which [`Client::receive`] sends.
    pub fn send(&mut self, request: Request) {
        if request.operation == Operation::Write {
            self.cluster.keys.mark_written(request.key);
        }
        self.in_flight += 1;
        self.route(request);
    }

    /// Waits until requests have ended, and appends them to the empty `completions`. It is cancel safe.
    pub async fn receive(&mut self, completions: &mut Vec<Completion>) {
        poll_fn(|context| self.poll(context, completions)).await;
        self.in_flight -= completions.len() as u64;
    }

    fn route(&mut self, request: Request) {
        let Cluster { keys, routes, .. } = &*self.cluster;
        keys.name(request.key, &mut self.key_name);
        let node = routes.leader(&self.key_name).unwrap_or_else(|| routes.seed(self.number));
        match connection(&mut self.connections, node) {
            Connection::Open(link) => link.send(request, &self.key_name, keys.value(&mut self.rng)),
            Connection::Opening { queued, .. } => queued.push(request),
            Connection::Closed { retry_at } => {
                let (cluster, retry_at) = (self.cluster.clone(), *retry_at);
                let link = Box::pin(async move {
                    if let Some(time) = retry_at {
                        tokio::time::sleep_until(time.into()).await;
                    }
                    cluster.dialer.open(&cluster.routes.endpoint(node)).await
                });
                self.connections[node] = Connection::Opening { link, queued: vec![request] };
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        loop {
            let mut to_route = Vec::new();
            for node in 0..self.connections.len() {
                self.poll_node(node, context, completions, &mut to_route);
            }
            let is_settled = to_route.is_empty();
            to_route.into_iter().for_each(|request| self.route(request));
            // Replies come first, so that a generator that was descheduled does not blame the server.
            if self.timer.as_mut().poll(context).is_ready() {
                self.expire(completions);
            } else if completions.is_empty() && is_settled {
                return Poll::Pending;
            }
            if !completions.is_empty() {
                return Poll::Ready(());
            }
        }
    }

    /// `to_route` gets the requests that were redirected, or whose connection has opened.
    fn poll_node(
        &mut self,
        node: usize,
        context: &mut Context<'_>,
        completions: &mut Vec<Completion>,
        to_route: &mut Vec<Request>,
    ) {
        match &mut self.connections[node] {
            Connection::Closed { .. } => {}
            Connection::Opening { link, queued } => match link.as_mut().poll(context) {
                Poll::Pending => {}
                Poll::Ready(Ok(link)) => {
                    to_route.append(queued);
                    self.connections[node] = Connection::Open(link);
                }
                Poll::Ready(Err(error)) => {
                    let is_transient = !matches!(error, ConnectError::CleartextLogin);
                    let error = RequestError::new(RequestError::CANNOT_CONNECT, &error.to_string(), is_transient);
                    self.close(node, &error, completions);
                }
            },
            Connection::Open(link) => {
                let first = completions.len();
                let result = link.poll(context, completions);
                let redirected = completions.extract_if(first.., |(request, result)| {
                    let error = result.as_ref().err().filter(|_| request.redirects < REDIRECTS_MAX);
                    error.and_then(|error| self.cluster.routes.follow(node, &error.message)).is_some()
                });
                to_route.extend(redirected.map(|(request, _)| Request { redirects: request.redirects + 1, ..request }));
                if let Err(error) = result {
                    self.close(node, &error, completions);
                }
            }
        }
    }

    /// Fails the requests that have timed out, and sets the timer for the next one.
    fn expire(&mut self, completions: &mut Vec<Completion>) {
        let (now, timeout) = (Instant::now(), self.timeout);
        let error = RequestError::new(RequestError::TIMEOUT, &format!("no reply within {timeout:?}"), true);
        let mut next = now + timeout;
        for node in 0..self.connections.len() {
            let before = completions.len();
            let oldest = match &mut self.connections[node] {
                Connection::Closed { .. } => None,
                // The dialer has a timeout of its own.
                Connection::Opening { queued, .. } => {
                    let expired = queued.extract_if(.., |request| request.sent + timeout <= now);
                    completions.extend(expired.map(|request| (request, Err(error.clone()))));
                    queued.iter().map(|request| request.sent).min()
                }
                Connection::Open(link) => link.oldest(),
            };
            if completions.len() > before {
                self.avoid(node);
            }
            match oldest.map(|sent| sent + timeout) {
                Some(deadline) if deadline <= now => self.close(node, &error, completions),
                Some(deadline) => next = next.min(deadline),
                None => {}
            }
        }
        self.timer.as_mut().reset(next.into());
    }

    /// Closes a connection, and fails its requests.
    fn close(&mut self, node: usize, error: &RequestError, completions: &mut Vec<Completion>) {
        let has_opened = matches!(self.connections[node], Connection::Open(_));
        let closed = Connection::Closed { retry_at: (!has_opened).then(|| Instant::now() + RECONNECT_PAUSE) };
        let requests = match std::mem::replace(&mut self.connections[node], closed) {
            Connection::Closed { .. } => Vec::new(),
            Connection::Opening { queued, .. } => queued,
            Connection::Open(link) => link.close(),
        };
        let routes = &self.cluster.routes;
        let error = RequestError { message: format!("{}: {}", routes.endpoint(node), error.message), ..error.clone() };
        if has_opened && error.kind == RequestError::TIMEOUT {
            let writes = requests.iter().filter(|request| request.operation == Operation::Write).count();
            self.cluster.keys.note_timed_out_writes(writes as u64);
        }
        completions.extend(requests.into_iter().map(|request| (request, Err(error.clone()))));
        self.avoid(node);
    }

    /// Looks for another way around a node that has failed: a new slot map, or the next seed.
    fn avoid(&mut self, node: usize) {
        let routes = &self.cluster.routes;
        routes.mark_stale();
        self.number += usize::from(node == routes.seed(self.number));
    }
}

fn connection(connections: &mut Vec<Connection>, node: usize) -> &mut Connection {
    if connections.len() <= node {
        connections.resize_with(node + 1, || Connection::Closed { retry_at: None });
    }
    &mut connections[node]
}
