//! An etcd cluster, reached through its JSON gateway. A run's keys share a prefix.

use super::{Shard, Symptom, Target, key_prefix, soon};
use crate::client::{Etcd, EtcdServer};
use crate::{Cleartext, Endpoints, Node, Subject};
use api::Layout;
use api::http::Transport;
use etcd::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, StatusRequest};
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// See the module.
#[derive(Debug)]
pub struct EtcdCluster {
    version: String,
    endpoints: Arc<Endpoints>,
    shards: [Shard; 1],
}

impl EtcdCluster {
    /// The members with these client addresses. `run` makes the keys unique.
    ///
    /// # Errors
    /// One does not answer, refuses the login, or belongs to another cluster than the first.
    pub fn discover(
        addresses: &[String],
        transport: &Transport,
        cleartext: Cleartext,
        run: &str,
    ) -> Result<EtcdCluster, String> {
        let prefix = key_prefix(run);
        let endpoints = |first_revision| {
            let node = |(at, id): (&String, u64)| Node { id, name: at.clone(), etcd: at.clone(), ..Node::default() };
            let mut endpoints = Endpoints::new(addresses.iter().zip(1..).map(node).collect(), &prefix);
            (endpoints.transport, endpoints.etcd_server) = (transport.clone(), EtcdServer::Etcd { first_revision });
            endpoints.cleartext = cleartext;
            Arc::new(endpoints)
        };
        let (early, mut headers) = (endpoints(1), Vec::new());
        for (node, address) in addresses.iter().enumerate() {
            let response = read(&early, node, soon()).map_err(|why| format!("{address} cannot be asked: {why}"))?;
            headers.push(response.header.unwrap_or_default());
        }
        let first = headers.first().ok_or("no member of etcd is named")?;
        if let Some(other) = headers.iter().position(|header| header.cluster_id != first.cluster_id) {
            return Err(format!("{} and {} belong to different clusters", addresses[0], addresses[other]));
        }
        let version = status(&early, 0).and_then(|status| Some(status["version"].as_str()?.to_owned()));
        let shards = [Shard::whole("etcd", Layout::Coordination, &prefix)];
        Ok(EtcdCluster { version: version.unwrap_or_default(), endpoints: endpoints(first.revision + 1), shards })
    }
}

/// A linearizable read, which only a member with a leader and a majority answers.
fn read(endpoints: &Arc<Endpoints>, node: usize, deadline: Instant) -> Result<RangeResponse, String> {
    let request = RangeRequest { key: endpoints.prefix.clone().into(), ..RangeRequest::default() };
    Etcd::new(Arc::clone(endpoints), node).call("kv/range", &request, deadline).map_err(|why| why.to_string())
}

/// Untyped, because its fields differ between releases.
fn status(endpoints: &Arc<Endpoints>, node: usize) -> Option<Value> {
    Etcd::new(Arc::clone(endpoints), node).call("maintenance/status", &StatusRequest {}, soon()).ok()
}

impl Target for EtcdCluster {
    fn describe(&self) -> String {
        format!("etcd {}", self.version)
    }

    fn scratch(&self) -> String {
        format!("new keys {}*", self.endpoints.prefix)
    }

    fn endpoints(&self) -> &Arc<Endpoints> {
        &self.endpoints
    }

    fn shards(&self) -> &[Shard] {
        &self.shards
    }

    fn delete_scratch(&mut self, _subjects: &[Subject]) -> Result<(), String> {
        let prefix = &self.endpoints.prefix;
        // The prefix ends with a colon, and the semicolon is the next byte.
        let range_end = format!("{};", prefix.trim_end_matches(':')).into();
        let request = DeleteRangeRequest { key: prefix.clone().into(), range_end, prev_kv: false };
        let mut cause = String::new();
        for node in 0..self.endpoints.nodes.len() {
            let mut member = Etcd::new(Arc::clone(&self.endpoints), node);
            match member.call::<DeleteRangeResponse>("kv/deleterange", &request, soon()) {
                Ok(_) => return Ok(()),
                Err(why) => cause = why.to_string(),
            }
        }
        Err(format!("scratch keys ({cause}):\n    etcdctl del --prefix {prefix}"))
    }

    fn inspect(&self, node: usize, deadline: Instant) -> Result<Vec<Symptom>, String> {
        read(&self.endpoints, node, deadline).map(|_| Vec::new())
    }

    fn leader(&self, _shard: &Shard) -> Option<usize> {
        let leads = |status: Value| status["leader"].is_string() && status["leader"] == status["header"]["member_id"];
        (0..self.endpoints.nodes.len()).find(|node| status(&self.endpoints, *node).is_some_and(leads))
    }
}
