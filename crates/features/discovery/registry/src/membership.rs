//! A cluster node's own entry in the catalog. It is on a lease, so a node that dies or is cut off loses its instances and its checks.

use crate::Registry;
use crate::keys::{self, InstanceKey};
use crate::model::{Node, Service};
use layer::{Consistency, Error, Span, Txn};
use prost::Message as _;
use std::time::Duration;

/// The service with an instance for each port of each member. The port's name is the instance's ID and tag.
pub const OWN_SERVICE: &str = "polder";
/// The service with an instance for each member's Consul port.
pub const OWN_SERVICE_CONSUL: &str = "consul";
/// A member's node is named by this and its ID.
pub(crate) const MEMBER_PREFIX: &str = "polder-node-";
const LEASE_TTL: Duration = Duration::from_secs(4);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// What a cluster node announces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The node's ID, which is not 0.
    pub id: u64,
    /// Its IP address or host name.
    pub host: String,
    /// Its ports, by name.
    pub ports: Vec<(String, u16)>,
    /// Metadata of its node, such as the zone.
    pub meta: Vec<(String, String)>,
}

impl Member {
    /// The name of a member's node.
    #[must_use]
    pub fn node_name(id: u64) -> String {
        format!("{MEMBER_PREFIX}{id}")
    }

    /// Its records, in key order.
    fn records(&self) -> Vec<(String, Vec<u8>)> {
        let (name, meta) = (Member::node_name(self.id), self.meta.iter().cloned().collect());
        let node = Node { name: name.clone(), address: self.host.clone(), meta, member: self.id, ..Node::default() };
        let instance = |service: &str, id: String, tags: Vec<String>, port: u16| {
            let path = InstanceKey { node: name.clone(), id: id.clone() }.path();
            let (name, port) = (service.to_owned(), port.into());
            let service = Service { id, name, tags, port, weight_passing: 1, weight_warning: 1, ..Service::default() };
            (path, service.encode_to_vec())
        };
        let mut records = vec![(keys::node(&name), node.encode_to_vec())];
        for (kind, port) in &self.ports {
            records.push(instance(OWN_SERVICE, format!("{OWN_SERVICE}-{kind}"), vec![kind.clone()], *port));
            if kind == OWN_SERVICE_CONSUL {
                records.push(instance(OWN_SERVICE_CONSUL, kind.clone(), Vec::new(), *port));
            }
        }
        records
    }
}

impl Registry {
    /// Keeps a node registered until the future is dropped. `on_error` is told of each failed attempt.
    pub async fn stay_member(&self, member: &Member, on_error: impl Fn(&Error)) {
        assert_ne!(member.id, 0, "0 stands for no member");
        let mut lease = None;
        loop {
            if let Err(error) = self.announce(member, &mut lease).await {
                on_error(&error);
            }
            self.keyspace.transport().sleep(RENEW_INTERVAL).await;
        }
    }

    async fn announce(&self, member: &Member, lease: &mut Option<i64>) -> Result<(), Error> {
        if let Some(held) = *lease {
            // Renewing comes first, so that a slow view does not cost the membership.
            let is_held = self.keyspace.renew(held).await?;
            self.sync(Consistency::Linearizable).await?;
            if is_held && self.view().members().contains(&member.id) {
                return Ok(());
            }
        }
        // A member that cannot see the checks must not be given any.
        self.sync(Consistency::Linearizable).await?;
        let granted = self.keyspace.over_quota().grant(LEASE_TTL).await?;
        let mut txn = Txn::default();
        // Instances of an earlier process that are not replaced expire with its lease.
        for (key, value) in member.records() {
            txn.put_leased(key, value, granted);
        }
        self.keyspace.over_quota().commit(txn).await?;
        *lease = Some(granted);
        Ok(())
    }

    /// Removes a member at once, so that the others take over its checks.
    ///
    /// # Errors
    /// The namespace fails. The member's lease then removes it.
    pub async fn leave(&self, id: u64) -> Result<(), Error> {
        let mut txn = Txn::default();
        txn.delete(Span::prefix(&keys::node(&Member::node_name(id))));
        self.keyspace.commit(txn).await.map(drop)
    }
}
