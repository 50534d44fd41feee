//! The permissions and audit records of one request, under the logical name `sessions/USER`.

use super::Context;
use crate::admin::{data, recording};
use crate::layers;
use crate::node::PendingEvent;
use api::{Error, ErrorCode};
use audit::{Category, Event, Outcome};
use layer::{Permissions, Span};
use parking_lot::Mutex;
use sessions::{Access, Authorizer, Scope};

pub struct Guard<'a> {
    cx: Context<'a>,
    pub namespace: String,
    pub permissions: Permissions,
    /// The accesses that an audit rule selects. Each is recorded once, however often the operation retries.
    pending: Mutex<Vec<(String, Access, PendingEvent)>>,
}

impl<'a> Guard<'a> {
    /// Refuses a caller who may use nothing in the namespace, without revealing whether it exists.
    pub fn admit(cx: Context<'a>, namespace: &str) -> Result<Guard<'a>, Error> {
        let permissions = layers::permissions(cx.node, cx.caller.user.as_deref(), namespace);
        let admitted = data::check_etcd_audience(cx.node, cx.caller, cx.head).and_then(|()| {
            let denied = || Error::new(ErrorCode::PermissionDenied, "the user is granted no keys of this namespace");
            if permissions.is_empty() { Err(denied()) } else { Ok(()) }
        });
        admitted.inspect_err(|_| recording::denied(cx.node, cx.caller, Some(cx.operation)))?;
        Ok(Guard { cx, namespace: namespace.to_owned(), permissions, pending: Mutex::default() })
    }

    /// Records the selected accesses.
    pub fn finish(self, outcome: Outcome) {
        self.pending.into_inner().into_iter().for_each(|(_, _, event)| event.finish(outcome));
    }

    fn event(&self, scope: Scope<'_>, access: Access) -> Event {
        let category = if access == Access::Write { Category::Write } else { Category::Read };
        let key = scope.name() + if scope == Scope::All { "*" } else { "" };
        let event = Event { category, ..recording::event(self.cx.caller, Some(self.cx.operation)) };
        event.in_namespace(&self.namespace).with_key(key)
    }

    fn audit(&self, scope: Scope<'_>, access: Access) -> Result<(), layer::Error> {
        let (node, name) = (self.cx.node, scope.name());
        let span = if scope == Scope::All { Span::prefix(&name) } else { Span::key(name.clone()) };
        let mut pending = self.pending.lock();
        if node.audits_range(&self.namespace, access == Access::Write, &span.start, &span.end)
            && !pending.iter().any(|(other, how, _)| (other, *how) == (&name, access))
        {
            let event = node.audit_access(self.event(scope, access));
            pending.push((name, access, event.map_err(|error| layer::Error::Unavailable(error.to_string()))?));
        }
        Ok(())
    }
}

impl Authorizer for Guard<'_> {
    fn authorize(&self, scope: Scope<'_>, access: Access) -> Result<(), sessions::Error> {
        let node = self.cx.node;
        let record_denial = |_: &sessions::Error| node.audit(self.event(scope, access).with_outcome(Outcome::Denied));
        self.permissions.authorize(scope, access).inspect_err(record_denial)?;
        if node.gateway.audit.is_enabled() {
            self.audit(scope, access)?;
        }
        Ok(())
    }
}
