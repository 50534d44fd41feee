//! The metrics and the trace of a request.

use super::Port;
use super::call::Answer;
use crate::clock;
use crate::registry::{Hosted, OPERATIONS_MAX};
use crate::trace::{CANCELLED, Details, Operation, Sampling, Scope, TraceContext};
use ::consul::{Cause, Endpoint, Error};
use gateway::{ErrorKind, UNKNOWN_COMMAND};
use hyper::{HeaderMap, StatusCode};
use std::sync::Arc;
use stdx::Mono;

/// The commands in the request metrics: every endpoint, and one for unknown paths.
pub const COMMANDS: usize = Endpoint::COUNT + 1;
const _: () = assert!(COMMANDS <= OPERATIONS_MAX);

/// A request in progress. It is reported when dropped, so one whose client gave up counts too.
pub struct Observation<'a> {
    port: &'a Port,
    start: Mono,
    sampling: Sampling,
    pub endpoint: Option<Endpoint>,
    pub hosted: Option<Arc<Hosted>>,
    /// It waits at its client's wish, so its duration says nothing about the node.
    pub may_wait: bool,
    /// `None` until it is answered.
    status: Option<u16>,
    cause: Option<Cause>,
}

impl<'a> Observation<'a> {
    pub fn begin(port: &'a Port, headers: &HeaderMap) -> Observation<'a> {
        let (tracer, start) = (&port.node.tracer, clock::now());
        let sampling = tracer.decide(TraceContext::from_headers(headers), tracer.draw(), start);
        Observation { port, start, sampling, endpoint: None, hosted: None, may_wait: false, status: None, cause: None }
    }

    pub fn end(mut self, answer: &Result<Answer, Error>) {
        self.status = Some(answer.as_ref().map_or_else(|error| error.status, |answer| answer.response.status));
        self.cause = answer.as_ref().err().map(|error| error.cause);
    }

    fn count(&self, end: Mono) {
        let scope = self.hosted.as_ref().map_or(&self.port.requests, |hosted| &hosted.consul_requests);
        let Some(scope) = scope else { return };
        let name = || self.endpoint.map_or(UNKNOWN_COMMAND, Endpoint::name).to_owned();
        let command = (self.endpoint.map_or(Endpoint::COUNT, |endpoint| endpoint as usize), name);
        scope.record(command, if self.may_wait { 0 } else { end.since(self.start).as_nanos() as u64 }, 1);
        if let Some(cause) = self.cause {
            scope.record_error(command, if cause == Cause::Client { ErrorKind::Client } else { ErrorKind::Server });
        }
    }

    fn details(&self, endpoint: Endpoint) -> Details {
        let Scope { legs, key } = Scope::take();
        let error = match self.status {
            None => Some(CANCELLED),
            Some(status) => self.cause.and_then(|_| StatusCode::from_u16(status).ok()?.canonical_reason()),
        };
        Details {
            operation: Operation::Consul { endpoint, status: self.status },
            namespace: self.hosted.as_ref().map(|hosted| hosted.name.clone()).unwrap_or_default(),
            error,
            query_text: key.map(|key| format!("{} {key}", endpoint.name())),
            legs,
        }
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let end = clock::now();
        self.count(end);
        if let Some(endpoint) = self.endpoint {
            self.port.node.tracer.finish(self.sampling, self.start, end, self.may_wait, || self.details(endpoint));
        }
    }
}
