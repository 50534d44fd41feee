//! Methods: each is one function, served over gRPC and as JSON.
//!
//! There are two kinds. A unary method turns one request into one answer. All others turn a stream of requests into a stream of answers: on the
//! wire a single request is a stream of one.
//!
//! Most calls are for unary methods over gRPC, and small. They are found by name and served by `unary`; everything else
//! goes through a router, and over gRPC through tonic, which cost more than such a call.

use super::call::{Api, Call};
use super::codec::{Encode, Frugal};
use super::consistency::Client;
use super::header::Headed;
use super::intake::Intake;
use super::json;
use super::meter::Handling;
use super::port::Port;
use super::status::internal;
use super::unary::{self, Outgoing};
use crate::net::Guard;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Method;
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use futures_util::stream;
use hyper::body::Incoming;
use hyper_util::service::TowerToHyperService;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;
use tonic::server::{Grpc, StreamingService};

/// Where the JSON form is found: under the names that clients of different ages use.
const VERSIONS: [&str; 3] = ["v3", "v3beta", "v3alpha"];

/// Requests of a client, as they come.
pub type Requests<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
/// Answers to a client, which are made as it reads them. Like the calls of the connection they share its task.
pub type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers that another task makes. That one waits while the client does not read.
pub fn from_task<T: Send + 'static>(answers: Receiver<Result<T, Status>>) -> Answers<T> {
    Box::pin(ReceiverStream::new(answers))
}

/// What a request is.
pub trait Asks: Message + Default + DeserializeOwned + 'static {}
impl<T: Message + Default + DeserializeOwned + 'static> Asks for T {}
/// What an answer is.
pub trait Tells: Encode + Headed + Serialize + Send + 'static {}
impl<T: Encode + Headed + Serialize + Send + 'static> Tells for T {}

/// Why the requests of a stream ended, if they could not be read.
type Broken = Arc<OnceLock<Box<Status>>>;

/// The requests of a stream over gRPC. They are not left to tonic, which would keep room for the largest one that was announced for as long as the stream lasts.
fn requests<Q: Asks>(intake: Intake<Body>, broken: Broken) -> Requests<Q> {
    Box::pin(stream::unfold(Some((intake, broken)), |open| async move {
        let (mut intake, broken) = open?;
        // Fields are copied: a watcher's key is not to keep in memory what came with it.
        let decode = |message: bytes::Bytes| Q::decode(&message[..]).map_err(|e| internal(&e));
        match intake.message().await.transpose()?.and_then(decode) {
            Ok(request) => Some((Ok(request), Some((intake, broken)))),
            Err(status) => {
                broken.get_or_init(|| Box::new(status.clone()));
                Some((Err(status), None))
            }
        }
    }))
}

/// The answers of a stream as its client gets them. An error ends them, and so does a request that cannot be read.
fn told<A: Tells>(
    mut answers: Answers<A>,
    api: Arc<Api>,
    broken: Broken,
    handling: Handling,
) -> impl Stream<Item = Result<A, Status>> + Send {
    let mut handling = Some(handling);
    stream::poll_fn(move |cx| {
        if handling.is_none() {
            return Poll::Ready(None);
        }
        // Requests are read while answers are made: nobody has to be woken for one that is broken.
        let mut next = match (answers.as_mut().poll_next(cx), broken.get()) {
            (Poll::Pending | Poll::Ready(None), Some(status)) => Some(Err(Status::clone(status))),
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

/// A function as tonic calls it.
struct Handler<F>(F);

impl<F, Fut, Q, A, S> StreamingService<Q> for Handler<F>
where
    F: FnMut(tonic::Request<tonic::Streaming<Q>>) -> Fut,
    Fut: Future<Output = Result<tonic::Response<S>, Status>>,
    S: Stream<Item = Result<A, Status>>,
{
    type Response = A;
    type ResponseStream = S;
    type Future = Fut;

    fn call(&mut self, request: tonic::Request<tonic::Streaming<Q>>) -> Fut {
        (self.0)(request)
    }
}

/// An answer that is being made.
type Answering = Pin<Box<dyn Future<Output = Result<Response<Outgoing>, Infallible>> + Send>>;
/// A unary method as it is called over gRPC.
type Unary = Box<dyn Fn(Request<Incoming>, &Arc<Client>) -> Answering + Send + Sync>;

/// The methods served so far.
pub struct Methods {
    port: Arc<Port>,
    unary: HashMap<&'static str, Unary>,
    router: Router,
}

impl Methods {
    /// None.
    pub fn new(port: Arc<Port>) -> Methods {
        Methods { port, unary: HashMap::new(), router: Router::new() }
    }

    /// Adds a method with its name, `package.Service/Method`, and its paths below the version in JSON.
    pub fn unary<Q: Asks, A: Tells + Message, Fut>(
        mut self,
        name: &'static str,
        paths: &[&str],
        method: impl Fn(Call, Q) -> Fut + Clone + Send + Sync + 'static,
    ) -> Methods
    where
        Fut: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let counted = self.port.meter.method(name, "unary");
        // Both forms run this.
        let run = move |call: Result<Call, Status>, request: Q| {
            let handling = Handling::begin(&counted);
            let begun = call.map(|call| (call.api.clone(), method(call, request)));
            async move {
                let answer = match begun {
                    Ok((api, answer)) => answer.await.map(|mut answer| {
                        api.complete(&mut answer);
                        answer
                    }),
                    Err(status) => Err(status),
                };
                handling.end(answer.as_ref().err());
                answer
            }
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request<Incoming>, client: &Arc<Client>| -> Answering {
            let (run, call, room) = (of_grpc.clone(), Call::new(&port, client, http.headers()), port.room.clone());
            let reporter = call.as_ref().ok().and_then(Call::reporter);
            Box::pin(async move {
                Ok(reported(unary::serve(http, room, move |request| run(call, request)).await, reporter))
            })
        };
        self.unary.insert(name, Box::new(grpc));
        let port = self.port.clone();
        let json = move |http: Request| {
            let (run, call) = (run.clone(), Call::new(&port, &Client::of(http.extensions()), http.headers()));
            let intake = Intake::new(http.into_body(), port.room.clone());
            async move {
                let reporter = call.as_ref().ok().and_then(Call::reporter);
                let request = match intake.whole().await.and_then(|body| json::request::<Q>(&body)) {
                    Ok(request) => request,
                    Err(status) => return json::refusal(&status),
                };
                match run(call, request).await {
                    Ok(answer) => reported(json::answer(&answer), reporter),
                    Err(status) => json::refusal(&status),
                }
            }
        };
        self.json(paths, &post(json))
    }

    /// Adds a method that takes or gives a stream.
    pub fn stream<Q: Asks, A: Tells, Fut>(
        mut self,
        name: &'static str,
        paths: &[&str],
        method: impl Fn(Call, Requests<Q>) -> Fut + Clone + Send + Sync + 'static,
    ) -> Methods
    where
        Fut: Future<Output = Result<Answers<A>, Status>> + Send + 'static,
    {
        let counted = self.port.meter.method(name, "bidi_stream");
        let run = move |call: Result<Call, Status>, requests: Requests<Q>, broken: Broken| {
            let handling = Handling::begin(&counted);
            let begun = call.map(|call| (call.api.clone(), method(call, requests)));
            async move {
                let refused = match begun {
                    Ok((api, answers)) => match answers.await {
                        Ok(answers) => return Ok(told(answers, api, broken, handling)),
                        Err(status) => status,
                    },
                    Err(status) => status,
                };
                handling.end(Some(&refused));
                Err(refused)
            }
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request| {
            let (run, call, broken) =
                (of_grpc.clone(), Call::new(&port, &Client::of(http.extensions()), http.headers()), Broken::default());
            let (head, body) = http.into_parts();
            let requests = requests(Intake::new(body, port.room.clone()), broken.clone());
            let mut begin = Some(move || run(call, requests, broken));
            let handler = Handler(move |_: tonic::Request<tonic::Streaming<Q>>| {
                let answers = begin.take().expect("tonic calls the handler of a call once")();
                async move { answers.await.map(tonic::Response::new) }
            });
            let http = Request::from_parts(head, Body::empty());
            async move { Grpc::new(Frugal::<A, Q>::default()).streaming(handler, http).await.map(Body::new) }
        };
        self.router = self.router.route(&format!("/{name}"), post(grpc));
        let port = self.port.clone();
        let json = move |http: Request| {
            let (run, call) = (run.clone(), Call::new(&port, &Client::of(http.extensions()), http.headers()));
            let intake = Intake::new(http.into_body(), port.room.clone());
            async move {
                let requests: Requests<Q> = match intake.whole().await.and_then(|body| json::requests::<Q>(&body)) {
                    Ok(requests) => Box::pin(tokio_stream::iter(requests.into_iter().map(Ok))),
                    Err(status) => return json::refusal(&status),
                };
                match run(call, requests, Broken::default()).await {
                    Ok(answers) => json::lines(Body::from_stream(answers.map(json::line))),
                    Err(status) => json::refusal(&status),
                }
            }
        };
        self.json(paths, &post(json))
    }

    fn json(mut self, paths: &[&str], method: &MethodRouter) -> Methods {
        for (version, path) in VERSIONS.iter().flat_map(|v| paths.iter().map(move |p| (v, p))) {
            self.router = self.router.route(&format!("/{version}/{path}"), method.clone());
        }
        self
    }

    /// All of them and what else is served, with an answer to gRPC for what is none.
    pub fn into_service(self, plain: Router) -> Service {
        let router = self.router.fallback(unknown);
        let guard = Guard::new(&self.port.node.config);
        Service {
            client: Arc::default(),
            guard,
            unary: Arc::new(self.unary),
            others: TowerToHyperService::new(router.merge(plain)),
        }
    }
}

/// Takes the requests of connections.
#[derive(Clone)]
pub struct Service {
    client: Arc<Client>,
    guard: Guard,
    unary: Arc<HashMap<&'static str, Unary>>,
    others: TowerToHyperService<Router>,
}

impl Service {
    /// The service of a new connection. On a namespace's own port it serves only that keyspace.
    pub fn connect(&self, keyspace: Option<String>) -> Service {
        Service { client: Arc::new(Client { keyspace, ..Client::default() }), ..self.clone() }
    }
}

/// Says in a response what served the call, if the client has asked.
fn reported<B>(mut response: Response<B>, reporter: Option<Call>) -> Response<B> {
    reporter.iter().for_each(|call| call.report(response.headers_mut()));
    response
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<Outgoing>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, mut http: Request<Incoming>) -> Answering {
        if let Err(refusal) = self.guard.check(&http) {
            let response = json::refusal(&Status::permission_denied(refusal.to_string()));
            return Box::pin(std::future::ready(Ok(response.map(Outgoing::Other))));
        }
        let method = http.uri().path().strip_prefix('/').and_then(|name| self.unary.get(name));
        match method {
            Some(method) if http.method() == Method::POST => method(http, &self.client),
            _ => {
                http.extensions_mut().insert(self.client.clone());
                let answer = self.others.call(http);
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
    let mut response = Response::new(Body::from("Not Found\n"));
    *response.status_mut() = axum::http::StatusCode::NOT_FOUND;
    response
}
