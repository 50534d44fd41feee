//! Brings a simulated cluster to rest, and sends it the operations that are measured.

use super::meter::{CpuClock, Meter, Tally};
use super::{Cost, NAME_BYTES, PERIOD, Scenario, VALUE_BYTES, map};
use crate::node::Waiter;
use crate::plan::{Plan, Shape};
use crate::world::World;
use bytes::Bytes;
use cluster::placement::{Load, Measured};
use cluster::{AdminCommand, ClusterMap, Control, DEFAULT_NAMESPACE, SHARDS_MAX, SlotRange};
use command::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// The seed of the delays of the network, disks and threads.
const SEED: u64 = 1;
/// Large enough that no measured operation causes a flush or a snapshot.
const TABLE_AND_LOG_BYTES: u64 = 64 << 20;
/// Holds an entry with the largest map.
const SEGMENT_BYTES: u32 = 4 << 20;
/// By then the nodes have flushed what their start wrote.
const WARM_UP: Duration = Duration::from_secs(11);
/// A shard that is still awake after this long stays so.
const HIBERNATION_WAIT: Duration = Duration::from_secs(10);
/// The longest wait for anything, in virtual time.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How often a condition is checked, which is the precision of a map change's latency.
const POLL: Duration = Duration::from_millis(1);
/// Requests of each client.
const REQUESTS_PER_CLIENT: u64 = 200;
/// Clients stop after this long: reads do not keep a shard from hibernating, and would then meet it without a lease.
const REQUESTS_TIME_MAX: Duration = Duration::from_secs(2);
/// Counting goes on for this long and two round trips after an operation's reply, for the messages that follow it.
const AFTERMATH: Duration = Duration::from_millis(200);
/// Any load that is worth reporting: 1 GiB and 1,000 requests a second.
const LOAD: Load = Load {
    slots: SlotRange::ALL,
    size: Measured { amount: 1 << 30, half: None },
    rate: Measured { amount: 1_000, half: None },
};

/// What clients do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// `GET`, linearizable.
    Read,
    /// `SET`.
    Write,
    /// `MSET` of one key in each of the first shards of `default`.
    WriteShards(usize),
}

/// A cluster with a meter, and its clients.
pub struct Driver {
    world: World,
    aftermath: Duration,
    next_connection: u64,
    value: Bytes,
}

impl Driver {
    /// Starts a cluster, and waits until it is idle.
    pub fn start(scenario: &Scenario, clock: CpuClock) -> Result<Driver, String> {
        let mut plan = Plan::steady(SEED, scenario.nodes, 0, Duration::ZERO);
        plan.shape = Shape {
            workers: 1,
            shards: scenario.shards.min(SHARDS_MAX),
            flush_bytes: TABLE_AND_LOG_BYTES,
            log_bytes_kept: TABLE_AND_LOG_BYTES,
            segment_bytes: SEGMENT_BYTES,
            check: false,
            ..plan.shape
        };
        let round_trip = Duration::from_millis(scenario.round_trip_ms);
        let map = map::balanced(scenario.nodes, scenario.shards)?;
        let mut driver = Driver {
            world: World::metered(plan, map, round_trip, Meter::new(clock))?,
            aftermath: AFTERMATH + 2 * round_trip,
            next_connection: 1,
            value: vec![b'v'; VALUE_BYTES].into(),
        };
        // The first change makes the system shard store the balanced map. It is refused while that shard has no leader.
        while driver.map().placement_paused {
            if driver.world.elapsed() > TIMEOUT {
                return Err("the system shard accepts no change of the cluster map".into());
            }
            driver.world.submit_at(NodeId(1), &AdminCommand::Resume);
            driver.count_for(PERIOD)?;
        }
        driver.count_for(WARM_UP.saturating_sub(driver.world.elapsed()))?;
        driver.wait_until_idle()?;
        Ok(driver)
    }

    /// Grows the namespace `default`, and waits until its replicas and leaders are balanced.
    pub fn grow(&mut self, shards: u16) -> Result<(), String> {
        self.world.submit_at(NodeId(1), &AdminCommand::Resize { name: "default".into(), shards });
        let deadline = self.world.now + TIMEOUT;
        while self.map().shards_of(DEFAULT_NAMESPACE).count() < shards.into() || self.world.nodes.misplaced().is_some()
        {
            if self.world.now > deadline {
                return Err("the namespace `default` does not grow".into());
            }
            self.count_for(PERIOD)?;
        }
        self.wait_until_idle()
    }

    /// The newest cluster map.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.world.nodes.map()
    }

    /// Lets time pass. Returns what was counted since the previous call.
    pub fn count_for(&mut self, time: Duration) -> Result<Tally, String> {
        self.run_for(time)?;
        Ok(self.world.take_tally())
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        match self.world.run_until_reply(self.world.now + time)? {
            Some((_, replies)) => Err(format!("no request was open, and a client got {replies:?}")),
            None => Ok(()),
        }
    }

    /// Waits for a second in which the nodes send only heartbeats, and all shards hibernate that are going to.
    pub fn wait_until_idle(&mut self) -> Result<(), String> {
        let (deadline, mut active_at) = (self.world.now + TIMEOUT, self.world.now);
        while self.world.now < deadline {
            let tally = self.count_for(PERIOD)?;
            if tally.traffic.messages > 0 {
                active_at = self.world.now;
            } else if tally.awake.is_empty() || self.world.now.since(active_at) >= HIBERNATION_WAIT {
                return Ok(());
            }
        }
        Err(format!("the cluster is not idle after {} simulated seconds", TIMEOUT.as_secs()))
    }

    /// The leader of the namespace `default`, a follower, and a node without a replica if there is one.
    pub fn entry_nodes(&self) -> Result<(NodeId, NodeId, Option<NodeId>), String> {
        let map = self.map();
        let (shard, _) = map.shards_of(DEFAULT_NAMESPACE).next().ok_or("the namespace `default` has no shard")?;
        let leader = self.world.nodes.leader_of(shard)?;
        let others = || map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != leader);
        let follower = others().find(|id| map.hosts(*id, shard)).ok_or("the namespace `default` has no follower")?;
        Ok((leader, follower, others().find(|id| !map.hosts(*id, shard))))
    }

    /// The cost of one request, when `clients` clients of `node` each send their next one as soon as they have a reply.
    pub fn requests(&mut self, access: Access, node: NodeId, clients: u64) -> Result<Cost, String> {
        // One write ends the shard's hibernation, and gives readers their value.
        self.closed_loop(Access::Write, node, 1, 1)?;
        self.count_for(self.aftermath)?;
        let latencies = self.closed_loop(access, node, clients, REQUESTS_PER_CLIENT)?;
        let tally = self.count_for(self.aftermath)?;
        let latency = latencies.iter().sum::<Duration>() / latencies.len() as u32;
        Ok(Cost { latency: Some(latency), ..Cost::per_operation(&tally, latencies.len() as u64) })
    }

    /// Returns the latency of every request. Each client has a key of its own.
    fn closed_loop(&mut self, access: Access, node: NodeId, clients: u64, each: u64) -> Result<Vec<Duration>, String> {
        let (first, stop_at) = (self.next_connection, self.world.now + REQUESTS_TIME_MAX);
        self.next_connection += clients;
        let value = self.value.clone();
        let map = self.map();
        let key_in = |slots: SlotRange| {
            (0..).map(|n| Bytes::from(format!("{n:0NAME_BYTES$}"))).find(|key| slots.contains(cluster::slot_of(key)))
        };
        let pairs = Vec::from_iter(
            map.shards_of(DEFAULT_NAMESPACE).filter_map(|(_, shard)| Some([key_in(shard.slots)?, value.clone()])),
        );
        let command = |connection: u64| {
            let key = Bytes::from(format!("{:0NAME_BYTES$}", connection - first));
            match access {
                Access::WriteShards(count) => [vec![Bytes::from_static(b"MSET")], pairs[..count].concat()].concat(),
                Access::Read => vec![Bytes::from_static(b"GET"), key],
                Access::Write => vec![Bytes::from_static(b"SET"), key, value.clone()],
            }
        };
        let expected = [if access == Access::Read { Reply::Bulk(value.clone()) } else { Reply::OK }];
        // By connection: when its open request was sent, and how many it has sent.
        let mut open: BTreeMap<u64, (Mono, u64)> = BTreeMap::new();
        for connection in first..first + clients {
            self.world.connect_to(node, connection);
            self.world.send_command(node, connection, command(connection));
            open.insert(connection, (self.world.now, 1));
        }
        let mut latencies = Vec::new();
        while !open.is_empty() {
            let answer = self.world.run_until_reply(stop_at + TIMEOUT)?;
            let (connection, replies) = answer.ok_or_else(|| format!("a request to {node} got no reply"))?;
            let (sent_at, sent) = open.remove(&connection).ok_or("a client without a request got a reply")?;
            if replies != expected {
                return Err(format!("a request to {node} was answered with {replies:?}"));
            }
            latencies.push(self.world.now.since(sent_at));
            if sent < each && self.world.now < stop_at {
                self.world.send_command(node, connection, command(connection));
                open.insert(connection, (self.world.now, sent + 1));
            }
        }
        Ok(latencies)
    }

    /// The cost of a load report from another node than the system shard's leader. No shard here is large or busy enough to
    /// report by itself, so the report is handed to the node's dispatcher.
    pub fn report_load(&mut self) -> Result<Cost, String> {
        let (map, leader) = (self.map(), self.world.nodes.leader_of(ShardId::SYSTEM)?);
        let sender = map.nodes.keys().map(|id| NodeId(*id)).find(|id| *id != leader).ok_or("there is only one node")?;
        let shard = ShardId(map.shards.keys().copied().max().unwrap_or(0));
        self.world.call(sender, |node, now, out| {
            node.submit_control(ShardId::SYSTEM, Control::Load(shard, LOAD), Waiter::Operator(0), now, out);
        });
        Ok(Cost::per_operation(&self.count_for(self.aftermath)?, 1))
    }

    /// Pauses placement, which changes one field of the map. Returns the counts, and the time until every node had the map.
    pub fn change_map(&mut self) -> Result<(Tally, Duration), String> {
        let (began, version) = (self.world.now, self.map().version);
        self.world.submit_at(self.world.nodes.leader_of(ShardId::SYSTEM)?, &AdminCommand::Pause);
        while self.world.nodes.oldest_map_version() <= version {
            if self.world.now.since(began) > TIMEOUT {
                return Err("a change of the cluster map did not reach every node".into());
            }
            self.run_for(POLL)?;
        }
        let latency = self.world.now.since(began);
        Ok((self.count_for(self.aftermath)?, latency))
    }
}
