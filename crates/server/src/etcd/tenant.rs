//! Quotas, fair shares and metering of etcd calls.

use super::call::Call;
use super::permit::{Need, User};
use crate::clock;
use crate::payer::Charge;
use command::{Coordinate, Reply};
use std::sync::Arc;
use stdx::{Mono, ShardId};
use tenancy::{Class, Refusal, Tally, WAIT_SAMPLE_BYTES_MAX};
use tonic::Status;

/// Methods that keep or release a lease or a lock. Other clients wait for them, so they are never delayed or refused.
const UNLIMITED: [&str; 4] = ["/LeaseKeepAlive", "/LeaseRevoke", "/Unlock", "/Resign"];

/// A request to the keyspace whose cost is not charged yet.
pub struct Pending {
    began: Mono,
    bytes: usize,
    is_write: bool,
    is_quick: bool,
}

fn status_of(refusal: Refusal) -> Status {
    let mut status = Status::resource_exhausted(format!("Polder: {refusal}"));
    status.metadata_mut().insert("grpc-retry-pushback-ms", refusal.retry_after_ms().into());
    // The source keeps it out of the server's error rate.
    status.set_source(Arc::new(refusal));
    status
}

impl Pending {
    pub fn of(work: &Coordinate) -> Pending {
        let (bytes, is_write) = (work.size_bytes(), !work.is_read());
        let is_quick = is_write && bytes <= WAIT_SAMPLE_BYTES_MAX && !work.walks();
        Pending { began: clock::now(), bytes, is_write, is_quick }
    }
}

impl Call {
    /// Counts a call on data for its tenant, and waits until it may run.
    pub(super) async fn admit_tenant(&mut self) -> Result<(), Status> {
        let node = &*self.api.node;
        if !matches!(self.need, Need::Data | Need::Write) || self.api.shard == ShardId::SYSTEM {
            return Ok(());
        }
        let Some(namespace) = node.shared.table().map.namespace_of(self.api.shard) else { return Ok(()) };
        let user = if let User::Cluster(user) = &self.user { Some(&user.identity.name[..]) } else { None };
        let class = if self.need == Need::Write { Class::Write(0) } else { Class::Read };
        let class = Some(class).filter(|_| !UNLIMITED.iter().any(|name| self.method.ends_with(name)));
        let admitted = self.client.payer.admit(node, Charge { namespace, user, class }).await;
        self.account = Some(admitted.map_err(|refusal| status_of(*refusal))?);
        Ok(())
    }

    /// Charges a request that the keyspace has answered.
    pub(super) fn charge(&self, Pending { began, bytes, is_write, is_quick }: Pending, reply: &Reply) {
        let (Some(account), node) = (&self.account, &self.api.node) else { return };
        let (tenants, now, mut tally) = (&node.gateway.tenants, clock::now(), Tally::default());
        tally.add_shard_request(is_write, bytes);
        if is_quick && reply.size_bytes() <= WAIT_SAMPLE_BYTES_MAX {
            account.sample_latency(&mut tally, began, now);
        }
        if tenants.has_zones() {
            let crossings = |is_write| gateway::zone_crossings(&node.shared.table(), node.id, self.api.shard, is_write);
            tally.usage.bytes_between_zones =
                bytes as u64 * crossings(is_write) + reply.size_bytes() as u64 * crossings(false);
        }
        account.record(&tally, now);
    }
}
