//! The table of what features add to the admin port: handlers of operations, pages, metrics and doctor checks.
//!
//! Invariant: an operation has one handler. The port checks the caller's rights and writes the audit record, so no handler can omit them.

use super::access::Caller;
use super::json;
use api::{Error, Finding, Operation, parse_body};
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::Registry;

/// A request whose caller has the rights that its operation needs.
pub struct Request {
    /// The operation that its method and path select.
    pub operation: Operation,
    /// Its sender.
    pub caller: Caller,
    /// Its URI and headers.
    pub head: axum::http::Request<()>,
    /// The name or number in its path; empty if the path has none.
    pub name: String,
    /// Its JSON body; empty if the operation takes none, or streams it.
    pub body: Vec<u8>,
}

impl Request {
    /// The namespaces that it may see and change.
    pub fn scope(&self) -> super::Scope {
        self.caller.scope(self.operation)
    }

    /// Decodes the body. The error names the field that is wrong.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        parse_body(&self.body)
    }
}

type Handler<T> = Box<dyn Fn(Arc<Request>) -> BoxFuture<'static, Result<T, Error>> + Send + Sync>;
type StreamHandler = Box<dyn Fn(Request, Body) -> BoxFuture<'static, Result<Response, Error>> + Send + Sync>;
type Collector = Box<dyn Fn(&mut Registry) + Send + Sync>;
type Check = Box<dyn Fn() -> BoxFuture<'static, Vec<Finding>> + Send + Sync>;

/// How an operation is served.
pub enum Route {
    /// The port reads the body, and runs the handler within an audit record.
    Buffered {
        /// Runs before the audit record is opened.
        precondition: Option<Handler<()>>,
        /// Carries the operation out.
        handler: Handler<Response>,
    },
    /// The handler reads the body, and must then check the caller again. Only for operations without an audit record.
    Streamed(StreamHandler),
}

/// See the module.
#[derive(Default)]
pub struct Routes {
    by_operation: BTreeMap<usize, Route>,
    /// The paths outside `/api`. Each needs the rights of the operation that [`super::access::operation_of`] gives it.
    pub pages: Router,
    collectors: Vec<Collector>,
    checks: Vec<Check>,
}

impl Routes {
    /// Registers functions that each get a clone of `state`.
    pub fn with<S: Clone + Send + Sync + 'static>(&mut self, state: &S) -> RoutesWith<'_, S> {
        RoutesWith { routes: self, state: state.clone() }
    }

    /// The route of an operation, if a feature has registered one.
    pub fn get(&self, operation: Operation) -> Option<&Route> {
        self.by_operation.get(&(operation as usize))
    }

    /// Adds the current values of the features' metrics.
    pub fn collect(&self, metrics: &mut Registry) {
        self.collectors.iter().for_each(|collect| collect(metrics));
    }

    /// Runs all doctor checks at once. The findings keep the order in which their checks were registered.
    pub async fn findings(&self) -> Vec<Finding> {
        join_all(self.checks.iter().map(|check| check())).await.into_iter().flatten().collect()
    }

    fn add(&mut self, operation: Operation, route: Route) {
        let replaced = self.by_operation.insert(operation as usize, route);
        assert!(replaced.is_none(), "{operation:?} has two handlers");
    }
}

/// Adds to [`Routes`] on behalf of one feature.
pub struct RoutesWith<'a, S> {
    routes: &'a mut Routes,
    state: S,
}

impl<S: Clone + Send + Sync + 'static> RoutesWith<'_, S> {
    /// Serves an operation whose answer is a JSON body.
    pub fn json<T, F>(&mut self, operation: Operation, handler: impl Fn(S, Arc<Request>) -> F + Send + Sync + 'static)
    where
        T: Serialize,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.response(operation, move |state, request| handler(state, request).map_ok(|body| json(&body)));
    }

    /// Serves an operation whose answer has no body.
    pub fn empty<F>(&mut self, operation: Operation, handler: impl Fn(S, Arc<Request>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        self.response(operation, move |state, request| handler(state, request).map_ok(|()| Response::default()));
    }

    /// Serves an operation that builds its own response. The port sets the status.
    pub fn response<F>(&mut self, operation: Operation, handler: impl Fn(S, Arc<Request>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<Response, Error>> + Send + 'static,
    {
        let handler = self.boxed(handler);
        self.routes.add(operation, Route::Buffered { precondition: None, handler });
    }

    /// Adds a check to a registered operation that is open to everybody, so that its refusals cost no audit record.
    pub fn require<F>(&mut self, operation: Operation, check: impl Fn(S, Arc<Request>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let check = self.boxed(check);
        match self.routes.by_operation.get_mut(&(operation as usize)) {
            Some(Route::Buffered { precondition, .. }) => *precondition = Some(check),
            _ => panic!("{operation:?} needs a handler before its precondition"),
        }
    }

    /// Serves an operation that reads its own body. See [`Route::Streamed`].
    pub fn streamed<F>(&mut self, operation: Operation, handler: impl Fn(S, Request, Body) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<Response, Error>> + Send + 'static,
    {
        assert!(operation.continues_restore(), "{operation:?} would lack its audit record");
        let state = self.state.clone();
        let handler = move |request, body| handler(state.clone(), request, body).boxed();
        self.routes.add(operation, Route::Streamed(Box::new(handler)));
    }

    /// Adds paths outside `/api`.
    pub fn pages(&mut self, pages: Router<S>) {
        self.routes.pages = std::mem::take(&mut self.routes.pages).merge(pages.with_state(self.state.clone()));
    }

    /// Adds metrics. The collector must not wait; one that does is a [`telemetry::Collector`] in the node's meters.
    pub fn metrics(&mut self, collect: impl Fn(&S, &mut Registry) + Send + Sync + 'static) {
        let state = self.state.clone();
        self.routes.collectors.push(Box::new(move |metrics| collect(&state, metrics)));
    }

    /// Adds checks of `polder doctor`.
    pub fn doctor<F>(&mut self, check: impl Fn(S) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Vec<Finding>> + Send + 'static,
    {
        let state = self.state.clone();
        self.routes.checks.push(Box::new(move || check(state.clone()).boxed()));
    }

    fn boxed<T, F>(&self, handler: impl Fn(S, Arc<Request>) -> F + Send + Sync + 'static) -> Handler<T>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let state = self.state.clone();
        Box::new(move |request| handler(state.clone(), request).boxed())
    }
}
