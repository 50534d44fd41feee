//! Filter leases, as their grantor tracks them. A lease lets a publisher's node leave the grantor out of the messages for which it
//! knows no subscriber there.

use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long a lease lasts for its holder, from the request on. It is part of the peer protocol.
pub const LEASE: Duration = Duration::from_secs(1);
/// How often a node that keeps publishing renews its leases. With longer round trips it holds none.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a lease lasts for its grantor, from the grant on. The clocks' rates may differ by a tenth.
const GRANT: Duration = Duration::from_millis(1_100);

const _: () = assert!(RENEWAL_INTERVAL.as_millis() < LEASE.as_millis() && LEASE.as_millis() < GRANT.as_millis());

/// When the filter leases end that this node has granted.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// Any peer may hold a lease of this node's previous process until then.
    inherited_until: Mono,
    until: BTreeMap<NodeId, Mono>,
}

impl Grants {
    pub(super) fn new(started: Mono) -> Grants {
        Grants { inherited_until: started + GRANT, until: BTreeMap::new() }
    }

    pub(super) fn grant(&mut self, holder: NodeId, now: Mono) {
        self.until.retain(|_, until| *until > now);
        let until = self.until.entry(holder).or_default();
        *until = (now + GRANT).max(*until);
    }

    pub(super) fn any_valid(&self, now: Mono) -> bool {
        self.until.values().chain([&self.inherited_until]).any(|until| now < *until)
    }

    /// The time from which none of `peers` holds one of these leases.
    #[must_use]
    pub fn expiry(&self, peers: impl IntoIterator<Item = NodeId>) -> Mono {
        let until = |peer| self.until.get(&peer).copied().unwrap_or(self.inherited_until);
        peers.into_iter().map(until).max().unwrap_or_default()
    }
}
