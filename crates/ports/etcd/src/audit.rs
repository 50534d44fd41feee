//! What the audit log records of etcd calls: the keys of reads and writes, admin commands, and logins.

use super::call::Call;
use super::status::ERRORS;
use audit::{Category, Event, Outcome};
use bytes::Bytes;
use command::{Auth, Coordinate, Right};
use etcd::etcdserverpb::{TxnRequest, request_op::Request};
use host::admission::{Caller, KeyAccess, Refusal};
use tonic::Status;

/// The keys and ranges that a request reads or writes.
pub fn accesses(work: &Coordinate) -> Vec<KeyAccess> {
    let (mut all, zero) = (Vec::new(), Bytes::from_static(b"\0"));
    match work.asked().1 {
        Coordinate::Range { request, .. } => add(&mut all, (true, false), &request.key, &request.range_end),
        Coordinate::Put(put) => add(&mut all, (put.prev_kv, true), &put.key, &Bytes::new()),
        Coordinate::DeleteRange(delete) => add(&mut all, (delete.prev_kv, true), &delete.key, &delete.range_end),
        Coordinate::Txn(txn) => add_txn(&mut all, txn),
        Coordinate::Auth(Auth::Check(Right::Watch { key, range_end })) => add(&mut all, (true, false), key, range_end),
        // These may change any key.
        Coordinate::LeaseRevoke(_) | Coordinate::Compact(_) | Coordinate::Import(_) => {
            add(&mut all, (false, true), &zero, &zero)
        }
        _ => {}
    }
    all
}

fn add(all: &mut Vec<KeyAccess>, (reads, writes): (bool, bool), key: &Bytes, end: &Bytes) {
    all.extend(reads.then(|| KeyAccess::range(false, key.clone(), end.clone())));
    all.extend(writes.then(|| KeyAccess::range(true, key.clone(), end.clone())));
}

/// Both branches count, as for permissions.
fn add_txn(all: &mut Vec<KeyAccess>, txn: &TxnRequest) {
    txn.compare.iter().for_each(|compare| add(all, (true, false), &compare.key, &compare.range_end));
    for request in txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()) {
        match request {
            Request::RequestRange(range) => add(all, (true, false), &range.key, &range.range_end),
            Request::RequestPut(put) => add(all, (put.prev_kv, true), &put.key, &Bytes::new()),
            Request::RequestDeleteRange(delete) => add(all, (delete.prev_kv, true), &delete.key, &delete.range_end),
            Request::RequestTxn(txn) => add_txn(all, txn),
        }
    }
}

/// The users, roles and permissions that a change concerns. Password hashes are left out.
pub fn subjects(change: &Auth) -> Vec<Bytes> {
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let range = |key: &Bytes, end: &Bytes| KeyAccess::range(false, key.clone(), end.clone()).shown();
    match change {
        Auth::UserAdd { name, .. }
        | Auth::UserChangePassword { name, .. }
        | Auth::UserDelete(name)
        | Auth::RoleAdd(name)
        | Auth::RoleDelete(name) => vec![text(name)],
        Auth::UserGrantRole { name, role } | Auth::UserRevokeRole { name, role } => vec![text(name), text(role)],
        Auth::RoleGrantPermission { role, permission } => {
            vec![text(role), text(permission.perm_type().as_str_name()), range(&permission.key, &permission.range_end)]
        }
        Auth::RoleRevokePermission { role, key, range_end } => vec![text(role), range(key, range_end)],
        _ => Vec::new(),
    }
}

impl Call {
    /// Records the login of a namespace's own user.
    pub fn audit_login(&self, name: &str, outcome: Outcome) {
        let actor = self.permit.actor_as(&Caller::NamespaceUser { name: name.to_owned(), revision: 0 });
        self.api.node.audit.record(Event::login(actor, outcome).in_namespace(&self.api.namespace()));
    }

    /// Runs an admin command after its record is written. The caller has been authorised.
    pub async fn audit_command<T>(
        &self,
        subjects: Vec<Bytes>,
        command: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let pending = self.api.node.audit.begin_command(self.permit.event(Category::Admin, subjects)).await;
        let pending = pending.map_err(|error| (ERRORS.of_refusal)(Refusal::Unaudited(error)))?;
        let result = command.await;
        pending.finish(ERRORS.outcome_of(&result));
        result
    }
}
