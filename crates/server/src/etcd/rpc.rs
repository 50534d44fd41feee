//! Methods: each is one function, served over gRPC and as JSON.
//!
//! There are two kinds. A unary method turns one request into one answer. All others turn a stream of requests into a stream of answers: on the
//! wire a single request is a stream of one.
//!
//! Most calls are for unary methods over gRPC, and small. They are found by name and served by `unary`; everything else
//! goes through a router, and over gRPC through tonic, which cost more than such a call.

use super::call::Call;
use super::codec::Frugal;
use super::header::Headed;
use super::json;
use super::port::Port;
use super::unary::{self, MESSAGE_BYTES_MAX, Outgoing};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use hyper::body::Incoming;
use hyper_util::service::TowerToHyperService;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Status};

/// The same as `MESSAGE_BYTES_MAX` in JSON, where bytes are base64.
const BODY_BYTES_MAX: usize = 3 << 20;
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
pub trait Tells: Message + Headed + Serialize + 'static {}
impl<T: Message + Headed + Serialize + 'static> Tells for T {}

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
type Unary = Box<dyn Fn(Request<Incoming>) -> Answering + Send + Sync>;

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
    pub fn unary<Q: Asks, A: Tells, Fut>(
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
            let (begun, counted) = (call.map(|call| (call.api.clone(), method(call, request))), counted.clone());
            async move {
                let (api, answer) = begun.inspect_err(|status| counted.count(status.code()))?;
                let mut answer = answer.await;
                if let Ok(answer) = &mut answer {
                    api.complete(answer);
                }
                counted.count(answer.as_ref().map_or_else(Status::code, |_| Code::Ok));
                answer
            }
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request<Incoming>| -> Answering {
            let (run, call) = (of_grpc.clone(), Call::new(&port, http.headers()));
            Box::pin(async move { Ok(unary::serve(http, move |request| run(call, request)).await) })
        };
        self.unary.insert(name, Box::new(grpc));
        let port = self.port.clone();
        let json = move |headers: HeaderMap, body: Bytes| {
            let (run, call) = (run.clone(), Call::new(&port, &headers));
            async move {
                let request = match json::request::<Q>(&body) {
                    Ok(request) => request,
                    Err(status) => return json::refusal(&status),
                };
                match run(call, request).await {
                    Ok(answer) => json::answer(&answer),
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
        let run = move |call: Result<Call, Status>, requests: Requests<Q>| {
            let (begun, counted) = (call.map(|call| (call.api.clone(), method(call, requests))), counted.clone());
            async move {
                let (api, answers) = begun.inspect_err(|status| counted.count(status.code()))?;
                let answers = answers.await;
                counted.count(answers.as_ref().map_or_else(Status::code, |_| Code::Ok));
                let complete = move |answer: Result<A, Status>| {
                    answer.map(|mut answer| {
                        api.complete(&mut answer);
                        answer
                    })
                };
                answers.map(|answers| answers.map(complete))
            }
        };
        let (of_grpc, port) = (run.clone(), self.port.clone());
        let grpc = move |http: Request| {
            let (run, call) = (of_grpc.clone(), Call::new(&port, http.headers()));
            async move {
                let handler = Handler(move |request: tonic::Request<tonic::Streaming<Q>>| {
                    let answers = run(call.clone(), Box::pin(request.into_inner()));
                    async move { answers.await.map(tonic::Response::new) }
                });
                Grpc::new(Frugal::<A, Q>::default())
                    .max_decoding_message_size(MESSAGE_BYTES_MAX)
                    .streaming(handler, http)
                    .await
                    .map(Body::new)
            }
        };
        self.router = self.router.route(&format!("/{name}"), post(grpc));
        let port = self.port.clone();
        let json = move |headers: HeaderMap, body: Bytes| {
            let (run, call) = (run.clone(), Call::new(&port, &headers));
            async move {
                let requests: Requests<Q> = match json::requests::<Q>(&body) {
                    Ok(requests) => Box::pin(tokio_stream::iter(requests.into_iter().map(Ok))),
                    Err(status) => return json::refusal(&status),
                };
                match run(call, requests).await {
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
        let router = self.router.layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).fallback(unknown);
        Service { unary: Arc::new(self.unary), others: TowerToHyperService::new(router.merge(plain)) }
    }
}

/// Takes the requests of connections.
#[derive(Clone)]
pub struct Service {
    unary: Arc<HashMap<&'static str, Unary>>,
    others: TowerToHyperService<Router>,
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<Outgoing>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, http: Request<Incoming>) -> Answering {
        let method = http.uri().path().strip_prefix('/').and_then(|name| self.unary.get(name));
        match method {
            Some(method) if http.method() == Method::POST => method(http),
            _ => {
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
