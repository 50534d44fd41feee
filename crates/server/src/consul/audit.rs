//! The audit records of the Consul port: refusals, and the reads and writes that rules select.
//!
//! Rules and records use the registry's logical names, such as `services/web`. The action is the endpoint's name.

use super::call::Call;
use crate::trace::note_key;
use ::audit::{Actor, Category, Event, KEYS_MAX, Outcome, Port};
use ::consul::{Cause, Error, Resource};
use bytes::Bytes;
use layer::Span;

const FORBIDDEN: u16 = 403;

fn shown(resource: &Resource) -> Bytes {
    format!("{}{}", resource.name, if resource.is_prefix { "*" } else { "" }).into()
}

fn category(is_write: bool) -> Category {
    if is_write { Category::Write } else { Category::Read }
}

fn outcome<T>(result: &Result<T, Error>) -> Outcome {
    match result {
        Ok(_) => Outcome::Success,
        Err(error) if error.status == FORBIDDEN => Outcome::Denied,
        Err(error) if error.cause == Cause::OutcomeUnknown => Outcome::Unknown,
        Err(_) => Outcome::Failure,
    }
}

impl Call<'_> {
    /// The names that the call touches, if the audit log or a trace needs them.
    pub fn resources(&self, list: impl FnOnce() -> Vec<Resource>) -> Vec<Resource> {
        let (node, records_keys) = (&self.port.node, self.port.node.config.telemetry.records_keys);
        let resources = if records_keys || node.gateway.audit.is_enabled() { list() } else { Vec::new() };
        if let Some(first) = resources.first().filter(|_| records_keys) {
            note_key(first.name.as_bytes());
        }
        resources
    }

    fn event(&self, is_write: bool, keys: Vec<Bytes>) -> Event {
        let actor = match &self.login {
            Some(login) => gateway::audit::actor(&login.identity, &self.client.address, Port::Consul),
            None => Actor::anonymous(&self.client.address, Port::Consul),
        };
        Event { keys, ..Event::new(actor, category(is_write), self.route.endpoint.name()).in_namespace(self.namespace) }
    }

    /// Records that the call was refused for its credentials or permissions, if it was.
    pub fn audit_refusal(&self, error: &Error, resources: &[Resource]) {
        if error.status == FORBIDDEN && self.port.node.gateway.audit.is_enabled() {
            let event =
                self.event(self.route.endpoint.is_write(), resources.iter().take(KEYS_MAX).map(shown).collect());
            self.port.node.audit(event.with_detail(&error.message).with_outcome(Outcome::Denied));
        }
    }

    fn is_selected(&self, Resource { name, is_prefix, is_write }: &Resource) -> bool {
        let end = if *is_prefix { Span::prefix(name).end } else { Bytes::new() };
        self.port.node.audits_range(self.namespace, *is_write, name.as_bytes(), &end)
    }

    /// Runs `work`, and records it if a rule selects one of its resources or it is refused.
    pub async fn audited<T>(
        &self,
        resources: &[Resource],
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut pending = Vec::new();
        for is_write in [false, true] {
            let selected =
                resources.iter().filter(|resource| resource.is_write == is_write && self.is_selected(resource));
            for keys in selected.map(shown).collect::<Vec<_>>().chunks(KEYS_MAX) {
                let begun = self.port.node.audit_access(self.event(is_write, keys.to_vec()));
                pending.push(begun.map_err(|error| Error::unavailable(error.to_string()))?);
            }
        }
        let result = work.await;
        if let (Err(error), true) = (&result, pending.is_empty()) {
            self.audit_refusal(error, resources);
        }
        pending.into_iter().for_each(|event| event.finish(outcome(&result)));
        result
    }
}
