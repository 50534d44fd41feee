//! What a data directory says of its node besides logs and engine (crates/host/host/src/datadir).

use cluster::{ClusterMap, ClusterVersion};
use std::sync::Arc;

/// The identity of a data directory that belongs to a cluster. An empty one has none.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster map with which the node begins; its engine holds later ones.
    pub first: Arc<ClusterMap>,
    /// The version of the map with which the directory joined; 0 for a founder's.
    pub joined: u64,
    /// Whatever program runs here has to know this level.
    pub level: ClusterVersion,
    /// The highest level known to the program that ran last.
    pub ran: ClusterVersion,
}

impl Identity {
    /// The directory of a founder, whose program knows levels up to `ran`.
    pub fn of_founder(map: Arc<ClusterMap>, ran: ClusterVersion) -> Identity {
        Identity { joined: 0, level: map.cluster_version, ran, first: map }
    }

    /// The directory of a node that was given this map when it was let in.
    pub fn of_newcomer(map: Arc<ClusterMap>, ran: ClusterVersion) -> Identity {
        Identity { joined: map.version, level: map.required(), ran, first: map }
    }
}
