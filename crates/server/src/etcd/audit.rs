//! The audit records of the etcd port: refusals, admin commands, and the reads and writes that rules select.

use super::call::Call;
use super::permit::User;
use super::status::is_refusal;
use audit::{Actor, Category, Event, KEYS_MAX, Method, Outcome};
use bytes::Bytes;
use command::{Auth, Coordinate, Right};
use etcd::etcdserverpb::{TxnRequest, request_op::Request};
use gateway::audit::AuditUnavailable;
use tonic::{Code, Status};

/// In records, the name of a keyspace's user follows this.
const KEYSPACE_USER_PREFIX: &str = "etcd:";

/// A key or a range that a request reads or writes.
struct Access<'a> {
    is_write: bool,
    key: &'a [u8],
    end: &'a [u8],
}

impl Access<'_> {
    /// For requests that change keys without naming them.
    const EVERYTHING: Access<'static> = Access { is_write: true, key: b"\0", end: b"\0" };

    fn shown(&self) -> Bytes {
        if self.end.is_empty() { self.key.to_vec() } else { [self.key, b" .. ", self.end].concat() }.into()
    }
}

fn accesses(work: &Coordinate) -> Vec<Access<'_>> {
    let mut all = Vec::new();
    match work.asked().1 {
        Coordinate::Range { request, .. } => add(&mut all, (true, false), &request.key, &request.range_end),
        Coordinate::Put(put) => add(&mut all, (put.prev_kv, true), &put.key, b""),
        Coordinate::DeleteRange(delete) => add(&mut all, (delete.prev_kv, true), &delete.key, &delete.range_end),
        Coordinate::Txn(txn) => add_txn(&mut all, txn),
        Coordinate::Auth(Auth::Check(Right::Watch { key, range_end })) => add(&mut all, (true, false), key, range_end),
        Coordinate::LeaseRevoke(_) | Coordinate::Compact(_) => all.push(Access::EVERYTHING),
        _ => {}
    }
    all
}

fn add<'a>(all: &mut Vec<Access<'a>>, (reads, writes): (bool, bool), key: &'a [u8], end: &'a [u8]) {
    all.extend(reads.then_some(Access { is_write: false, key, end }));
    all.extend(writes.then_some(Access { is_write: true, key, end }));
}

/// Both branches count, as for permissions.
fn add_txn<'a>(all: &mut Vec<Access<'a>>, txn: &'a TxnRequest) {
    txn.compare.iter().for_each(|compare| add(all, (true, false), &compare.key, &compare.range_end));
    for request in txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()) {
        match request {
            Request::RequestRange(range) => add(all, (true, false), &range.key, &range.range_end),
            Request::RequestPut(put) => add(all, (put.prev_kv, true), &put.key, b""),
            Request::RequestDeleteRange(delete) => add(all, (delete.prev_kv, true), &delete.key, &delete.range_end),
            Request::RequestTxn(txn) => add_txn(all, txn),
        }
    }
}

/// The users, roles and permissions that a change concerns. Password hashes are left out.
pub fn subjects(change: &Auth) -> Vec<Bytes> {
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let range = |key, end| Access { is_write: false, key, end }.shown();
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

fn outcome<T>(result: &Result<T, Status>) -> Outcome {
    match result {
        Ok(_) => Outcome::Success,
        Err(status) if is_refusal(status) => Outcome::Denied,
        Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => Outcome::Unknown,
        Err(_) => Outcome::Failure,
    }
}

fn unavailable(error: AuditUnavailable) -> Status {
    Status::unavailable(format!("Polder: {error}"))
}

impl Call {
    fn actor(&self) -> Actor {
        match &self.user {
            User::Unverified => Actor::anonymous(&self.client.address, self.client.port),
            User::Keyspace { name, .. } => self.keyspace_actor(name),
            User::Cluster(user) => gateway::audit::actor(&user.identity, &self.client.address, self.client.port),
        }
    }

    fn keyspace_actor(&self, name: &str) -> Actor {
        let user = format!("{KEYSPACE_USER_PREFIX}{name}").into();
        Actor { user, method: Method::Password, ..Actor::anonymous(&self.client.address, self.client.port) }
    }

    /// The action is the gRPC method without its package, such as `KV/Put`.
    pub fn event(&self, category: Category, keys: Vec<Bytes>) -> Event {
        let action = self.method.rsplit('.').next().unwrap_or_default();
        Event { keys, ..Event::new(self.actor(), category, action).in_namespace(&self.api.namespace()) }
    }

    /// Records the login of a keyspace's user.
    pub fn audit_login(&self, name: &str, outcome: Outcome) {
        self.api.node.audit(Event::login(self.keyspace_actor(name), outcome).in_namespace(&self.api.namespace()));
    }

    /// Records that the call, or some work of it, was refused for its credentials or permissions.
    pub fn audit_refusal(&self, status: &Status, work: Option<&Coordinate>) {
        if self.api.node.gateway.audit.is_enabled() && is_refusal(status) {
            let accesses = work.map(accesses).unwrap_or_default();
            let category = match accesses.iter().map(|access| access.is_write).max() {
                Some(true) => Category::Write,
                Some(false) => Category::Read,
                None => self.need.category(),
            };
            let event = self.event(category, accesses.iter().take(KEYS_MAX).map(Access::shown).collect());
            let detail = Bytes::copy_from_slice(status.message().as_bytes());
            self.api.node.audit(Event { detail, ..event.with_outcome(Outcome::Denied) });
        }
    }

    /// Runs an admin command after its record is written. The caller has been authorised.
    pub async fn audit_command<T>(
        &self,
        subjects: Vec<Bytes>,
        command: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let pending = self.api.node.audit_command(self.event(Category::Admin, subjects)).await.map_err(unavailable)?;
        let result = command.await;
        pending.finish(outcome(&result));
        result
    }

    /// Awaits the answer to `work`, and records it if a rule selects it or it is refused.
    pub async fn audit_access<T>(
        &self,
        work: &Coordinate,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let (node, accesses, mut pending) = (&*self.api.node, accesses(work), Vec::new());
        let namespace = self.api.namespace();
        for (is_write, category) in [(false, Category::Read), (true, Category::Write)] {
            let is_selected = |access: &&Access<'_>| {
                access.is_write == is_write && node.audits_range(&namespace, is_write, access.key, access.end)
            };
            let selected: Vec<_> = accesses.iter().filter(is_selected).map(Access::shown).collect();
            for keys in selected.chunks(KEYS_MAX) {
                pending.push(node.audit_access(self.event(category, keys.to_vec())).map_err(unavailable)?);
            }
        }
        let result = answer.await;
        if let (Err(status), true) = (&result, pending.is_empty()) {
            self.audit_refusal(status, Some(work));
        }
        pending.into_iter().for_each(|event| event.finish(outcome(&result)));
        result
    }
}

impl super::permit::Need {
    fn category(self) -> Category {
        match self {
            Self::Nothing | Self::Login | Self::Data => Category::Read,
            Self::Write => Category::Write,
            Self::Root => Category::Admin,
        }
    }
}
