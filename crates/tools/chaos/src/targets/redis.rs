//! A Redis or Valkey server, or a Redis Cluster. A run's keys share a prefix, and are deleted by name.

use super::{Shard, Symptom, Target, key_prefix, soon};
use crate::client::{Client, Resp, split_address};
use crate::{Cleartext, Endpoints, Node, Subject};
use api::Layout;
use api::http::Transport;
use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;
use workload::Request;

/// Masters that are probed, at most. Each costs a few threads.
const SHARDS_MAX: usize = 16;

/// See the module.
#[derive(Debug)]
pub struct Redis {
    description: String,
    is_cluster: bool,
    endpoints: Arc<Endpoints>,
    shards: Vec<Shard>,
}

/// A line of `CLUSTER NODES`.
#[derive(Debug, PartialEq, Eq)]
struct Member {
    address: String,
    is_failing: bool,
    slots: Vec<RangeInclusive<u16>>,
}

impl Redis {
    /// Asks the server at `address` what it is, and for the other nodes of its cluster. `run` makes the keys unique.
    ///
    /// # Errors
    /// It does not answer, refuses the login, may evict keys, or is a replica outside of a cluster.
    pub fn discover(address: &str, transport: Transport, cleartext: Cleartext, run: &str) -> Result<Redis, String> {
        let prefix = key_prefix(run);
        let mut endpoints = Endpoints::new(Vec::new(), &prefix);
        (endpoints.transport, endpoints.cleartext) = (transport, cleartext);
        let failed = |error: io::Error| format!("{address} cannot be asked: {error}");
        let mut server = Resp::open(&endpoints, address, Layout::Single, soon()).map_err(failed)?;
        let info = server.text(&["INFO"], soon()).map_err(failed)?;
        refuse_eviction(address, &info)?;
        let is_cluster = field(&info, "cluster_enabled") == Some("1");
        let mut shards = Vec::new();
        if is_cluster {
            let members = members(&server.text(&["CLUSTER", "NODES"], soon()).map_err(failed)?);
            let node = |(member, id): (&Member, u64)| Node {
                id,
                name: member.address.clone(),
                redis_cluster: member.address.clone(),
                ..Node::default()
            };
            endpoints.nodes = members.iter().zip(1..).map(node).collect();
            let mut ranges: Vec<_> = members.iter().filter_map(|member| member.slots.first()).collect();
            ranges.sort_by_key(|slots| slots.start());
            for slots in ranges.into_iter().take(SHARDS_MAX) {
                shards.extend(Shard::of_slots(format!("slots {}-{}", slots.start(), slots.end()), slots, &prefix));
            }
        } else if field(&info, "role") == Some("slave") {
            return Err(format!("{address} is a replica; name its master"));
        } else {
            endpoints.nodes = vec![Node { id: 1, name: address.into(), redis: address.into(), ..Node::default() }];
            shards.push(Shard::whole("redis", Layout::Single, &prefix));
        }
        if shards.is_empty() {
            return Err(format!("the Redis Cluster of {address} serves no slots"));
        }
        let (product, version) = match field(&info, "valkey_version") {
            Some(version) => ("Valkey", version),
            None => ("Redis", field(&info, "redis_version").unwrap_or_default()),
        };
        let description = format!("{product}{} {version}", if is_cluster { " Cluster" } else { "" });
        Ok(Redis { description, is_cluster, endpoints: Arc::new(endpoints), shards })
    }

    fn open(&self, node: usize, deadline: Instant) -> io::Result<Resp> {
        let address = self.endpoints.nodes[node].addresses().next().unwrap_or_default();
        Resp::open(&self.endpoints, address, Layout::Single, deadline)
    }

    fn index_of(&self, member: &Member) -> Option<usize> {
        self.endpoints.nodes.iter().position(|node| node.redis_cluster == member.address)
    }

    fn symptoms(&self, node: usize, deadline: Instant) -> io::Result<Vec<Symptom>> {
        let mut server = self.open(node, deadline)?;
        let mut info = server.text(&["INFO"], deadline)?;
        let mut symptoms = Vec::new();
        if self.is_cluster {
            info += &server.text(&["CLUSTER", "INFO"], deadline)?;
            let members = members(&server.text(&["CLUSTER", "NODES"], deadline)?);
            let failing = members.iter().filter(|member| member.is_failing).filter_map(|member| self.index_of(member));
            let text = format!("unreachable from {}", self.endpoints.nodes[node].name);
            symptoms.extend(failing.map(|other| Symptom { node: other, text: text.clone() }));
        }
        for (name, bad) in [("loading", "1"), ("master_link_status", "down"), ("cluster_state", "fail")] {
            symptoms.extend((field(&info, name) == Some(bad)).then(|| Symptom { node, text: format!("{name}:{bad}") }));
        }
        Ok(symptoms)
    }
}

impl Target for Redis {
    fn describe(&self) -> String {
        self.description.clone()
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

    /// Creates nothing. The other nodes of a cluster have routes only by now, so their settings are checked here.
    fn create_scratch(&mut self) -> Result<(), String> {
        for (index, Node { name, .. }) in self.endpoints.nodes.iter().enumerate() {
            let info = self.open(index, soon()).and_then(|mut server| server.text(&["INFO"], soon()));
            refuse_eviction(name, &info.map_err(|error| format!("{name} cannot be asked: {error}"))?)?;
        }
        Ok(())
    }

    fn delete_scratch(&mut self, subjects: &[Subject]) -> Result<(), String> {
        let Some(namespace) = self.shards.first().and_then(Shard::namespace) else { return Ok(()) };
        let prefix = &self.endpoints.prefix;
        let commands = subjects.iter().flat_map(|subject| &subject.history).flat_map(|one| &one.request.commands);
        let keys = commands.flatten().map(|word| &word[..]).filter(|word| word.starts_with(prefix.as_bytes()));
        let keys: BTreeSet<&[u8]> = keys.chain(self.shards.iter().map(|shard| shard.probe_key.as_bytes())).collect();
        let mut client = Client::new(&self.endpoints, 0);
        for key in keys {
            let deleted = client.send(&Request::one(namespace, [&b"DEL"[..], key]), soon()).success();
            deleted.map_err(|why| format!("keys that begin with {prefix} ({why})"))?;
        }
        Ok(())
    }

    fn inspect(&self, node: usize, deadline: Instant) -> Result<Vec<Symptom>, String> {
        self.symptoms(node, deadline).map_err(|error| error.to_string())
    }

    fn leader(&self, shard: &Shard) -> Option<usize> {
        if !self.is_cluster {
            return Some(0);
        }
        (0..self.endpoints.nodes.len()).find_map(|node| {
            let members = members(&self.open(node, soon()).ok()?.text(&["CLUSTER", "NODES"], soon()).ok()?);
            let serves = |member: &&Member| member.slots.iter().any(|slots| slots.contains(&shard.slot()));
            self.index_of(members.iter().find(serves)?)
        })
    }
}

/// An evicted key would look like lost writes. The run's keys do not expire, so the `volatile` policies spare them.
fn refuse_eviction(server: &str, info: &str) -> Result<(), String> {
    match (field(info, "maxmemory"), field(info, "maxmemory_policy")) {
        (Some(limit), Some(policy)) if limit != "0" && policy.starts_with("allkeys") => Err(format!(
            "{server} has maxmemory-policy {policy}, so evicted keys would count as lost writes; set it to noeviction"
        )),
        _ => Ok(()),
    }
}

/// A field of `INFO`.
fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Parses `CLUSTER NODES`, in the order of the addresses. Nodes without an address are left out.
fn members(text: &str) -> Vec<Member> {
    let member = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let (host, port) = split_address(words.get(1)?.split('@').next()?);
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let is_failing = words.get(2)?.split(',').any(|flag| flag == "fail" || flag == "fail?");
        let range = |word: &&str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        let slots = words.iter().skip(8).filter_map(range).collect();
        (!host.is_empty()).then_some(Member { address, is_failing, slots })
    };
    let mut members: Vec<Member> = text.lines().filter_map(member).collect();
    members.sort_by(|one, other| one.address.cmp(&other.address));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_may_evict_any_key_is_refused() {
        let check =
            |limit, policy| refuse_eviction("db", &format!("maxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n"));
        assert!(check(1000, "allkeys-lru").unwrap_err().contains("maxmemory-policy allkeys-lru"));
        assert_eq!([check(0, "allkeys-lru"), check(1000, "volatile-lru")], [Ok(()), Ok(())]);
    }

    #[test]
    fn cluster_nodes_gives_addresses_failures_and_slots() {
        let text = "b ::1:7001@17001,db.example slave,fail? a 0 0 1 connected\n\
                    a 10.0.0.1:7000@17000 myself,master,nofailover - 0 0 1 connected 0-99 200 [300->-b]\n\
                    c :0@0 master,noaddr - 0 0 0 disconnected\n";
        let master = Member { address: "10.0.0.1:7000".into(), is_failing: false, slots: vec![0..=99, 200..=200] };
        let replica = Member { address: "[::1]:7001".into(), is_failing: true, slots: Vec::new() };
        assert_eq!(members(text), [master, replica]);
    }
}
