//! The Redis servers and tools that follow a namespace through this node, for `INFO replication`.

use cluster::NamespaceId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use stdx::Mono;

/// A client that gets a replication stream.
#[derive(Clone, Debug)]
pub struct ExternalReplica {
    /// The namespace that it follows.
    pub namespace: NamespaceId,
    /// Its address, or the host that it has announced.
    pub host: String,
    /// The port that it has announced, or 0.
    pub port: u16,
    /// `None` until it has loaded its snapshot.
    pub acknowledged: Option<Acknowledged>,
}

/// A replica's latest acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    offset: u64,
    at: Mono,
    /// The replica has every write that was acknowledged by then.
    current_at: Mono,
}

/// By client ID.
#[derive(Debug, Default)]
pub struct ExternalReplicas(Mutex<BTreeMap<u64, ExternalReplica>>);

/// Removes a replica from the list when it is dropped.
pub struct Listing<'a>(&'a ExternalReplicas, u64);

impl Drop for Listing<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl ExternalReplicas {
    /// Lists a client.
    pub fn list(&self, client: u64, replica: ExternalReplica) -> Listing<'_> {
        self.0.lock().insert(client, replica);
        Listing(self, client)
    }

    /// Notes that a client has acknowledged `offset`, and with it every write up to `current_at`.
    pub fn acknowledge(&self, client: u64, offset: u64, at: Mono, current_at: Mono) {
        if let Some(replica) = self.0.lock().get_mut(&client) {
            replica.acknowledged = Some(Acknowledged { offset, at, current_at });
        }
    }

    /// The value of a `slaveN` field for each replica of a namespace.
    pub(crate) fn describe(&self, namespace: NamespaceId, now: Mono) -> Vec<String> {
        let describe = |ExternalReplica { host, port, acknowledged, .. }: &ExternalReplica| {
            let state = acknowledged.map_or(
                "send_bulk,offset=0,lag=0".to_owned(),
                |Acknowledged { offset, at, current_at }| {
                    let (lag, behind_ms) = (now.since(at).as_secs(), now.since(current_at).as_millis());
                    format!("online,offset={offset},lag={lag},behind_ms={behind_ms}")
                },
            );
            format!("ip={},port={port},state={state},type=external", stdx::escape(host).with_separators(&[',']))
        };
        self.0.lock().values().filter(|replica| replica.namespace == namespace).map(describe).collect()
    }
}
