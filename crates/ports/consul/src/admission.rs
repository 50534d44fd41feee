//! Consul's endpoints, errors and resources in the terms of admission.
//!
//! Audit rules and records use the registry's logical names, such as `services/web`.

use super::call::{Answer, Call};
use ::consul::{Cause, Endpoint, Error, Resource};
use audit::Outcome;
use gateway::{ErrorKind, Protocol};
use host::admission::{Completion, Errors, Form, KeyAccess, Operation, Refusal};
use host::trace::note_key;
use hyper::StatusCode;

/// The port's errors.
pub const ERRORS: Errors<Error> = Errors { of_refusal, outcome, message: |error| &error.message };

pub fn operation(endpoint: Endpoint) -> Operation {
    let (method, route) = endpoint.method_and_route();
    let operation = Operation::new(Protocol::Consul, endpoint as usize, endpoint.name(), Form::Http(method, route));
    operation.writing(endpoint.is_write())
}

pub fn of_refusal(refusal: Refusal<'_>) -> Error {
    match refusal {
        Refusal::Unauthenticated => Error::denied("Permission denied: send an API token as X-Consul-Token"),
        Refusal::Denied(namespace) => {
            Error::denied(format!("Permission denied: the user has no access to namespace {namespace:?}"))
        }
        Refusal::Throttled(refusal) => Error::throttled(refusal.to_string(), refusal.retry_after_ms().div_ceil(1000)),
        Refusal::Unaudited(error) => Error::unavailable(error.to_string()),
    }
}

fn outcome(error: &Error) -> Outcome {
    match error.cause {
        _ if error.status == StatusCode::FORBIDDEN => Outcome::Denied,
        Cause::OutcomeUnknown => Outcome::Unknown,
        _ => Outcome::Failure,
    }
}

/// How a request has ended. `cause` is that of its error.
pub fn completion(Answer { response, .. }: &Answer, cause: Option<Cause>) -> Completion {
    Completion {
        error: cause.map(|cause| if cause == Cause::Client { ErrorKind::Client } else { ErrorKind::Server }),
        code: cause.and_then(|_| StatusCode::from_u16(response.status).ok()?.canonical_reason()),
        status: Some(response.status),
        bytes: response.body.len(),
    }
}

impl Call<'_> {
    /// The names that the call touches, if the audit log or a trace needs them.
    pub fn accesses(&self, list: impl FnOnce() -> Vec<Resource>) -> Vec<KeyAccess> {
        let (node, records_keys) = (&self.port.node, self.port.node.config.telemetry.records_keys);
        let resources = if records_keys || node.gateway.audit.is_enabled() { list() } else { Vec::new() };
        if let Some(first) = resources.first().filter(|_| records_keys) {
            note_key(first.name.as_bytes());
        }
        resources
            .iter()
            .map(|resource| KeyAccess::named(resource.is_write, &resource.name, resource.is_prefix))
            .collect()
    }
}
