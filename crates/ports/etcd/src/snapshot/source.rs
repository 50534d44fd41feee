//! Where a snapshot is read from.

use super::super::call::{Call, decode};
use super::super::status::{internal, of};
use command::{Auth, Coordinate};
use etcd::Error;
use etcd::etcdserverpb::{AuthStatusResponse, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use prost::Message;
use state::coordination;
use std::time::Duration;
use storage::ReplicaSnapshot;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How often it is looked whether the replica here has come as far as its leader.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Answers requests that read, for the client who wants the snapshot.
pub struct Source {
    call: Call,
    from: From,
}

enum From {
    /// The replica of this node, as it was at one moment.
    Here(Box<ReplicaSnapshot>),
    /// The leader, request by request: this node has no replica. What is compacted meanwhile cannot be read.
    Leader(Handle),
}

impl Source {
    /// One that holds every key, user and role that was acknowledged before.
    ///
    /// # Errors
    /// Nobody serves, or the replica cannot be read.
    pub async fn open(call: Call) -> Result<Source, Status> {
        let question = Coordinate::Auth(Auth::Status);
        let reached: AuthStatusResponse = call.ask(question.clone()).await?;
        let leader = From::Leader(Handle::current());
        let Some(replica) = call.api.replica() else { return Ok(Source { call, from: leader }) };
        let arrives = async {
            loop {
                let here = coordination::read(&replica.read(), &question).map_err(|e| internal(&e))?;
                if here.map(decode).transpose()?.is_some_and(|here| has_come(&here, &reached)) {
                    return replica.snapshot().map_err(|e| internal(&e));
                }
                sleep(LOOK_INTERVAL).await;
            }
        };
        let from = match timeout(call.api.node.config.timeouts.request, arrives).await {
            Ok(snapshot) => From::Here(Box::new(snapshot?)),
            // It is being rebuilt, perhaps.
            Err(_) => leader,
        };
        Ok(Source { call, from })
    }

    /// The answer to a request that changes nothing.
    ///
    /// # Errors
    /// etcd's.
    pub fn ask<T: Message + Default>(&self, work: Coordinate) -> Result<T, Status> {
        match &self.from {
            From::Here(snapshot) => {
                let reply = coordination::read(&**snapshot, &self.call.on_behalf(work)).map_err(|e| internal(&e))?;
                decode(reply.ok_or_else(|| internal(&"only the leader can serve this request"))?)
            }
            From::Leader(runtime) => runtime.block_on(self.call.ask(work)),
        }
    }

    /// The leases and how many seconds each was granted, in the order of their unsigned numbers.
    ///
    /// # Errors
    /// As [`Source::ask`].
    pub fn leases(&self) -> Result<Vec<(i64, i64)>, Status> {
        if let From::Here(snapshot) = &self.from {
            return coordination::leases(&**snapshot).map_err(|e| internal(&e));
        }
        let all: LeaseLeasesResponse = self.ask(Coordinate::LeaseLeases)?;
        let granted = |id| {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let lease: LeaseTimeToLiveResponse = self.ask(Coordinate::LeaseTimeToLive(request))?;
            Ok((id, lease.granted_ttl))
        };
        all.leases.into_iter().map(|lease| granted(lease.id)).collect()
    }
}

/// Whether a replica has come as far as its leader had. Users and roles have a revision of their own, which does not rise when they begin to
/// matter.
fn has_come(here: &AuthStatusResponse, reached: &AuthStatusResponse) -> bool {
    let revision = |status: &AuthStatusResponse| status.header.as_ref().map_or(0, |header| header.revision);
    let of_users = |status: &AuthStatusResponse| (status.auth_revision, status.enabled);
    revision(here) >= revision(reached) && of_users(here) >= of_users(reached)
}

/// What a client is told when a snapshot was given up.
pub fn given_up() -> Status {
    of(Error::RequestCanceled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::ResponseHeader;

    #[test]
    fn a_replica_that_lacks_a_user_has_not_come_as_far() {
        let status = |revision, auth_revision, enabled| {
            let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
            AuthStatusResponse { header, enabled, auth_revision }
        };
        let reached = status(5, 3, true);
        for behind in [status(4, 3, true), status(5, 2, true), status(9, 2, true), status(5, 3, false)] {
            assert!(!has_come(&behind, &reached), "{behind:?}");
        }
        for there in [reached, status(6, 3, true), status(5, 4, false)] {
            assert!(has_come(&there, &reached), "{there:?}");
        }
    }
}
