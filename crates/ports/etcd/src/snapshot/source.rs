//! Where a snapshot is read from.

use super::super::call::{Call, decode};
use super::super::status::internal;
use command::{Auth, Coordinate};
use etcd::etcdserverpb::{AuthStatusResponse, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use prost::Message;
use state::coordination;
use std::time::Duration;
use storage::ReplicaSnapshot;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How often the local replica is checked for having caught up with its leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Serves reads on behalf of the client that requested the snapshot.
pub struct Source {
    call: Call,
    from: Origin,
}

enum Origin {
    /// The replica of this node, as it was at one moment.
    Here(Box<ReplicaSnapshot>),
    /// The leader, request by request: this node has no replica. What is compacted meanwhile cannot be read.
    Leader(Handle),
}

impl Source {
    /// Opens a source that has every key, user and role that was acknowledged before.
    ///
    /// # Errors
    /// The shard has no leader, or the replica cannot be read.
    pub async fn open(call: Call) -> Result<Source, Status> {
        let question = Coordinate::Auth(Auth::Status);
        let reached: AuthStatusResponse = call.ask(question.clone()).await?;
        let leader = Origin::Leader(Handle::current());
        let Some(replica) = call.api.replica() else { return Ok(Source { call, from: leader }) };
        let arrives = async {
            loop {
                let here = coordination::read(&replica.read(), &question).map_err(|e| internal(&e))?;
                if here.map(decode).transpose()?.is_some_and(|here| has_caught_up(&here, &reached)) {
                    return replica.snapshot().map_err(|e| internal(&e));
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let from = match timeout(call.api.node.config.timeouts.request, arrives).await {
            Ok(snapshot) => Origin::Here(Box::new(snapshot?)),
            // The replica lags, perhaps because it is being rebuilt.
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
            Origin::Here(snapshot) => {
                let reply = coordination::read(&**snapshot, &self.call.on_behalf(work)).map_err(|e| internal(&e))?;
                decode(reply.ok_or_else(|| internal(&"only the leader can serve this request"))?)
            }
            Origin::Leader(runtime) => runtime.block_on(self.call.ask(work)),
        }
    }

    /// The leases and how many seconds each was granted, in the order of their unsigned numbers.
    ///
    /// # Errors
    /// As [`Source::ask`].
    pub fn leases(&self) -> Result<Vec<(i64, i64)>, Status> {
        if let Origin::Here(snapshot) = &self.from {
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

/// Whether a replica has reached the state that its leader reported. Users and roles have a revision of their own, which does
/// not rise when authentication is enabled.
fn has_caught_up(here: &AuthStatusResponse, reached: &AuthStatusResponse) -> bool {
    let revision = |status: &AuthStatusResponse| status.header.as_ref().map_or(0, |header| header.revision);
    let of_users = |status: &AuthStatusResponse| (status.auth_revision, status.enabled);
    revision(here) >= revision(reached) && of_users(here) >= of_users(reached)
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
            assert!(!has_caught_up(&behind, &reached), "{behind:?}");
        }
        for there in [reached, status(6, 3, true), status(5, 4, false)] {
            assert!(has_caught_up(&there, &reached), "{there:?}");
        }
    }
}
