//! Methods: each is one function, served over gRPC and as JSON.
//!
//! There are two kinds. A unary method turns one request into one answer. All others turn a stream of requests into a stream of answers: on the
//! wire a single request is a stream of one.
//!
//! Most calls are for unary methods over gRPC, and small. They are found by name and served by `unary`; everything else
//! goes through a router, which costs more than such a call.

use super::call::{Call, Head};
use super::codec::{self, Chunks, MethodResponse};
use super::consistency::Client;

use super::intake::{Intake, IntakeBudget};
use super::meter::Handling;
use super::port::Port;
use super::status::{internal, of};
use super::unary::{self, Outgoing};
use super::{json, websocket};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use bytes::Bytes;
use etcd::Error;
use futures_util::{FutureExt as _, stream};
use host::admission::Need;
use host::backlog::{Backlog, Charged};
use host::net::Guard;
use host::trace::Scope;
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use prost::Message;

use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

/// The path prefixes of the JSON form, which differ among client versions.
const VERSIONS: [&str; 3] = ["v3", "v3beta", "v3alpha"];

/// Requests of a client, as they come.
pub type Requests<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
/// Answers to a client, which are made as it reads them. Like the calls of the connection they share its task.
pub type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers that another task makes. That one waits while the client does not read.
pub fn from_task<T: Send + 'static>(answers: Receiver<Result<T, Status>>) -> Answers<T> {
    Box::pin(ReceiverStream::new(answers))
}

/// The request type of a method.
pub trait MethodRequest: Message + Default + DeserializeOwned + 'static {}
impl<T: Message + Default + DeserializeOwned + 'static> MethodRequest for T {}

/// Why the requests of a stream ended, if they could not be read.
type Broken = Arc<OnceLock<Box<Status>>>;

/// The metadata of a request that went through the router.
fn routed_head(port: &Arc<Port>, http: &Request) -> Result<Head, Status> {
    Head::new(port, &Client::of(http.extensions()), http.headers())
}

/// The requests of a stream over gRPC.
fn grpc_requests<Q: MethodRequest>(intake: Intake<Body>) -> Requests<Q> {
    Box::pin(stream::try_unfold(intake, |mut intake| async move {
        let Some(message) = intake.message().await? else { return Ok(None) };
        // Fields are copied, so that a watcher's key does not keep the receive buffer alive.
        Ok(Some((Q::decode(&message[..]).map_err(|e| internal(&e))?, intake)))
    }))
}

/// The requests of a stream in the messages of a WebSocket.
fn socket_requests<Q: MethodRequest>(messages: Requests<Bytes>, budget: Arc<IntakeBudget>) -> Requests<Q> {
    let parsed =
        messages.map(move |message| json::requests::<Q>(&message?, &budget).map(|all| stream::iter(all).map(Ok)));
    Box::pin(futures_util::TryStreamExt::try_flatten(parsed))
}

/// Ends the requests after one that cannot be read, and notes why.
fn until_broken<Q: MethodRequest>(mut requests: Requests<Q>, broken: Broken) -> Requests<Q> {
    Box::pin(stream::poll_fn(move |cx| {
        let next = if broken.get().is_some() { None } else { ready!(requests.as_mut().poll_next(cx)) };
        if let Some(Err(status)) = &next {
            broken.get_or_init(|| Box::new(status.clone()));
        }
        Poll::Ready(next)
    }))
}

/// The answers of a stream as its client gets them. An error ends them, and so do a revocation, a request that cannot be read
/// and, for a client that asked for one, the loss of the leader.
fn response_stream<A: MethodResponse>(
    mut answers: Answers<A>,
    call: &Call,
    broken: Broken,
    handling: Handling,
) -> impl Stream<Item = Result<A, Status>> + Send + use<A> {
    let (api, mut handling) = (call.api.clone(), Some(handling));
    let mut revocation = call.revocation(true).map(Box::pin);
    let mut leader_lost = call.needs_leader.then(|| Box::pin(api.clone().leader_lost()));
    stream::poll_fn(move |cx| {
        if handling.is_none() {
            return Poll::Ready(None);
        }
        // Requests are read while responses are polled, so a broken request needs no wake-up.
        let polled = match revocation.as_mut().map(|revocation| revocation.as_mut().poll(cx)) {
            Some(Poll::Ready(status)) => Poll::Ready(Some(Err(status))),
            _ => answers.as_mut().poll_next(cx),
        };
        let mut next = match (polled, broken.get()) {
            (Poll::Pending | Poll::Ready(None), Some(status)) => Some(Err(Status::clone(status))),
            (Poll::Pending, None) if leader_lost.as_mut().is_some_and(|lost| lost.as_mut().poll(cx).is_ready()) => {
                Some(Err(of(Error::NoLeader)))
            }
            (next, _) => ready!(next),
        };
        if let Some(Ok(answer)) = &mut next {
            api.complete(answer);
        } else if let Some(handling) = handling.take() {
            handling.end(next.as_ref().and_then(|last| last.as_ref().err()));
        }
        Poll::Ready(next)
    })
}

/// Runs a method until it answers, or the call is revoked. It may wait for a lock, or for its client's request.
///
/// The caller pins the method: a future that is passed by value is stored twice, and copied with every request.
async fn unless_revoked<T>(
    call: &Call,
    is_stream: bool,
    method: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, Status> {
    let Some(revocation) = call.revocation(is_stream).map(Box::pin) else { return method.await };
    tokio::select! {
        biased;
        status = revocation => Err(status),
        answer = method => answer,
    }
}

/// An answer that is being made.
type Answering = Pin<Box<dyn Future<Output = Result<Response<Outgoing>, Infallible>> + Send>>;
/// A unary method as it is called over gRPC.
type Unary = Box<dyn Fn(Request<Incoming>, &Arc<Client>) -> Answering + Send + Sync>;

/// A JSON response that is being made, or the error to send instead.
type JsonAnswering = Pin<Box<dyn Future<Output = Result<Response, Status>> + Send>>;
/// A method in its JSON form.
type JsonMethod = Arc<dyn Fn(Result<Head, Status>, JsonBody) -> JsonAnswering + Send + Sync>;

/// Where the JSON of a call's requests comes from.
enum JsonBody {
    Posted(Intake<Body>),
    Socket(Requests<Bytes>),
}

impl JsonBody {
    /// The JSON of a call with one request.
    async fn first(self) -> Result<Bytes, Status> {
        match self {
            JsonBody::Posted(intake) => intake.json_body().await.map(Bytes::from),
            JsonBody::Socket(mut messages) => messages.next().await.unwrap_or_else(|| Err(of(Error::RequestCanceled))),
        }
    }
}

/// The body of a JSON response as lines, each of which ends with a line break.
fn body_lines(response: JsonAnswering) -> Chunks {
    let body = response
        .map(|response| response.unwrap_or_else(|status| json::refusal(&status)).into_body().into_data_stream());
    let mut is_open = false;
    let chunks = body.flatten_stream().map(Some).chain(tokio_stream::once(None)).filter_map(move |chunk| match chunk {
        Some(chunk) => {
            is_open = chunk.as_ref().is_ok_and(|chunk| !chunk.ends_with(b"\n"));
            Some(chunk.map_err(|error| Status::from_error(error.into_inner())))
        }
        None => is_open.then(|| Ok(Bytes::from_static(b"\n"))),
    });
    Box::pin(chunks)
}

/// The methods served so far.
pub struct Methods {
    port: Arc<Port>,
    unary: HashMap<&'static str, Unary>,
    router: Router,
}

impl Methods {
    /// An empty table.
    pub fn new(port: Arc<Port>) -> Methods {
        Methods { port, unary: HashMap::new(), router: Router::new() }
    }

    /// Adds a method with its name, `package.Service/Method`, and its paths below the version in JSON.
    pub fn unary<Q: MethodRequest, A: MethodResponse, Fut>(
        mut self,
        name: &'static str,
        paths: &[&str],
        need: Need,
        method: impl Fn(Call, Q) -> Fut + Clone + Send + Sync + 'static,
    ) -> Methods
    where
        Fut: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let (counted, node) = (self.port.meter.add(name, need, "unary"), self.port.node.clone());
        // Both forms run this.
        let run = move |head: Result<Head, Status>, request: Q| {
            let (handling, method) = (Handling::begin(&node, &counted, &head), method.clone());
            Scope::run(async move {
                let run = async {
                    let call = head?.admit(&handling.request).await?;
                    let mut answer = unless_revoked(&call, false, pin!(method(call.clone(), request))).await?;
                    call.api.complete(&mut answer);
                    Ok(answer)
                };
                let answer: Result<A, Status> = run.await;
                handling.end(answer.as_ref().err());
                answer
            })
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request<Incoming>, client: &Arc<Client>| -> Answering {
            let (run, head, budget) = (of_grpc.clone(), Head::new(&port, client, http.headers()), port.budget.clone());
            let reporter = head.as_ref().ok().and_then(Head::reporter);
            Box::pin(async move {
                Ok(reported(unary::serve(http, budget, move |request| run(head, request)).await, reporter))
            })
        };
        self.unary.insert(name, Box::new(grpc));
        let budget = self.port.budget.clone();
        let json: JsonMethod = Arc::new(move |head, body| {
            let (run, budget) = (run.clone(), budget.clone());
            Box::pin(async move {
                let reporter = head.as_ref().ok().and_then(Head::reporter);
                let request = json::request::<Q>(&body.first().await?, &budget)?;
                Ok(reported(json::answer(run(head, request).await?, &budget), reporter))
            })
        });
        self.json(paths, json)
    }

    /// Adds a method that takes or gives a stream.
    pub fn stream<Q: MethodRequest, A: MethodResponse, Fut>(
        mut self,
        name: &'static str,
        paths: &[&str],
        need: Need,
        method: impl Fn(Call, Requests<Q>) -> Fut + Clone + Send + Sync + 'static,
    ) -> Methods
    where
        Fut: Future<Output = Result<Answers<A>, Status>> + Send + 'static,
    {
        let (counted, node) = (self.port.meter.add(name, need, "bidi_stream"), self.port.node.clone());
        let run = move |head: Result<Head, Status>, requests: Requests<Q>| {
            let (handling, broken) = (Handling::begin(&node, &counted, &head), Broken::default());
            let (requests, method) = (until_broken(requests, broken.clone()), method.clone());
            async move {
                let begin = async {
                    let call = head?.admit(&handling.request).await?;
                    let answers = unless_revoked(&call, true, pin!(method(call.clone(), requests))).await?;
                    Ok((answers, call))
                };
                match begin.await {
                    Ok((answers, call)) => Ok(response_stream(answers, &call, broken, handling)),
                    Err(status) => {
                        handling.end(Some(&status));
                        Err(status)
                    }
                }
            }
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request| {
            let head = routed_head(&port, &http);
            let answers = Intake::of_grpc(http, port.budget.clone()).map(|intake| of_grpc(head, grpc_requests(intake)));
            async move {
                let body = async { Ok(Outgoing::Chunks(codec::frames(answers?.await?))) };
                unary::respond(body.await).map(Body::new)
            }
        };
        self.router = self.router.route(&format!("/{name}"), post(grpc));
        let budget = self.port.budget.clone();
        let json: JsonMethod = Arc::new(move |head, body| {
            let (run, budget) = (run.clone(), budget.clone());
            Box::pin(async move {
                let requests: Requests<Q> = match body {
                    JsonBody::Posted(intake) => {
                        let requests = json::requests::<Q>(&intake.json_body().await?, &budget)?;
                        Box::pin(tokio_stream::iter(requests.into_iter().map(Ok)))
                    }
                    JsonBody::Socket(messages) => socket_requests(messages, budget),
                };
                Ok(json::streamed(json::lines(run(head, requests).await?)))
            })
        });
        self.json(paths, json)
    }

    /// Serves a method's JSON form by POST, and by GET as a WebSocket.
    fn json(mut self, paths: &[&str], method: JsonMethod) -> Methods {
        let (port, of_post) = (self.port.clone(), method.clone());
        let by_post = move |http: Request| {
            let head = routed_head(&port, &http);
            let response = of_post(head, JsonBody::Posted(Intake::new(http.into_body(), port.budget.clone())));
            async move { response.await.unwrap_or_else(|status| json::refusal(&status)) }
        };
        let port = self.port.clone();
        let by_socket = move |http: Request| {
            std::future::ready(websocket::upgrade(http, port.budget.json_bytes_max(), |http, messages| {
                body_lines(method(routed_head(&port, http), JsonBody::Socket(messages)))
            }))
        };
        let route = post(by_post).get(by_socket);
        for (version, path) in VERSIONS.iter().flat_map(|v| paths.iter().map(move |p| (v, p))) {
            self.router = self.router.route(&format!("/{version}/{path}"), route.clone());
        }
        self
    }

    /// Adds the plain HTTP routes, and a fallback that answers unknown gRPC methods.
    pub fn into_routes(self, plain: Router) -> Routes {
        let router = self.router.fallback(unknown);
        let guard = Guard::new(&self.port.node.config);
        Routes { guard, unary: Arc::new(self.unary), others: TowerToHyperService::new(router.merge(plain)) }
    }
}

/// Everything that the port serves.
#[derive(Clone)]
pub struct Routes {
    guard: Guard,
    unary: Arc<HashMap<&'static str, Unary>>,
    others: TowerToHyperService<Router>,
}

/// Takes the requests of one connection.
#[derive(Clone)]
pub struct Service {
    client: Arc<Client>,
    routes: Routes,
    backlog: Arc<Backlog>,
}

impl Service {
    pub fn new(routes: Routes, client: Client, backlog: Arc<Backlog>) -> Service {
        Service { client: Arc::new(client), routes, backlog }
    }

    /// What serves the connection from here on, if it has become a WebSocket.
    pub fn take_upgraded(&self) -> Option<impl Future<Output = ()> + use<>> {
        self.client.upgraded.lock().take()
    }
}

/// Says in a response what served the call, if the client has asked.
fn reported<B>(mut response: Response<B>, reporter: Option<Head>) -> Response<B> {
    reporter.iter().for_each(|head| head.report(response.headers_mut()));
    response
}

/// A response that is being made. Its body counts in the connection's backlog.
pub struct Responding(Answering, Arc<Backlog>);

impl Future for Responding {
    type Output = Result<Response<Charged<Outgoing>>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok(response) = ready!(self.0.as_mut().poll(cx));
        let kind = response.body().kind();
        Poll::Ready(Ok(response.map(|body| Charged::new(body, self.1.clone(), kind))))
    }
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<Charged<Outgoing>>;
    type Error = Infallible;
    type Future = Responding;

    fn call(&self, http: Request<Incoming>) -> Responding {
        Responding(self.route(http), self.backlog.clone())
    }
}

impl Service {
    fn route(&self, mut http: Request<Incoming>) -> Answering {
        if let Err(refusal) = self.routes.guard.check(&http) {
            let response = json::refusal(&Status::permission_denied(refusal.to_string()));
            return Box::pin(std::future::ready(Ok(response.map(Outgoing::Other))));
        }
        let method = http.uri().path().strip_prefix('/').and_then(|name| self.routes.unary.get(name));
        match method {
            Some(method) if http.method() == Method::POST => method(http, &self.client),
            _ => {
                http.extensions_mut().insert(self.client.clone());
                if http.uri().path().starts_with("/v3") {
                    json::adopt_metadata(http.headers_mut());
                }
                let answer = self.routes.others.call(http);
                Box::pin(async move { answer.await.map(|response| response.map(Outgoing::Other)) })
            }
        }
    }
}

async fn unknown(http: Request) -> Response {
    let is_grpc = http.headers().get("content-type").is_some_and(|t| t.as_bytes().starts_with(b"application/grpc"));
    if is_grpc {
        let service = http.uri().path().trim_start_matches('/').split('/').next().unwrap_or_default();
        return Status::unimplemented(format!("unknown service {service}")).into_http();
    }
    (StatusCode::NOT_FOUND, Body::from("Not Found\n")).into_response()
}
