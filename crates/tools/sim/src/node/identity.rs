//! The identity in a node's data directory, as in crates/host/src/datadir.

use cluster::{ClusterMap, ClusterVersion};
use std::sync::Arc;

/// The identity of a data directory that belongs to a cluster. An empty one has none.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster map with which the node begins; its engine holds later ones.
    pub first: Arc<ClusterMap>,
    /// The version of the map with which the directory joined; 0 for an initial member.
    pub joined: u64,
    /// The cluster version that a release must support to run on the directory.
    pub cluster_version: ClusterVersion,
    /// The highest cluster version that the previous process supported.
    pub ran: ClusterVersion,
}

impl Identity {
    /// The directory of an initial member, whose release supports cluster versions up to `ran`.
    pub fn of_initial_member(map: Arc<ClusterMap>, ran: ClusterVersion) -> Identity {
        Identity { joined: 0, cluster_version: map.cluster_version, ran, first: map }
    }

    /// The directory of a node that got this map when it was admitted.
    pub fn of_newcomer(map: Arc<ClusterMap>, ran: ClusterVersion) -> Identity {
        Identity { joined: map.version, cluster_version: map.required(), ran, first: map }
    }
}
