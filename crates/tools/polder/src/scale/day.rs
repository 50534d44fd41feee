//! A synthetic day: a load curve, and how a policy scales the cluster for it. It is computed in whole minutes, requests and cents,
//! so a policy gives the same result on every machine.
//!
//! | hours | load |
//! |---|---|
//! | 0 to 5 | the night: down to 8,000 requests a second |
//! | 5 to 10:30 | the morning, up to 85,000 |
//! | 12 to 14 | a dip at lunch, down to 55,000 |
//! | 14 to 18 | the afternoon, 90,000 at most |
//! | 15:30 to 16 | a sudden spike: 160,000 within five minutes |
//! | 18 to 24 | the evening, down to 15,000 |

use server::scaling::{Fleet, History, Load, Policy, decide};
use std::collections::BTreeMap;
use std::time::Duration;

/// Minutes of a day.
pub const MINUTES: u64 = 24 * 60;
/// Where the load bends: minute, and requests a second. Between two of them it is a straight line.
const LOAD: [(u64, u64); 14] = [
    (0, 15_000),
    (120, 8_000),
    (300, 8_000),
    (630, 85_000),
    (720, 85_000),
    (765, 55_000),
    (795, 55_000),
    (840, 88_000),
    (930, 90_000),
    (935, 160_000),
    (955, 160_000),
    (960, 88_000),
    (1_080, 80_000),
    (MINUTES, 15_000),
];
/// Requests a second that keep all processors of a node busy.
const NODE_REQUESTS: u64 = 25_000;
/// Minutes from the request for a node until it carries its share: a machine starts, and replicas move there.
const START_MINUTES: u64 = 4;
/// Minutes until a node that is drained can be switched off.
const DRAIN_MINUTES: u64 = 6;
/// A node's disk, and what all replicas take together.
const DISK_BYTES: u64 = 1_000_000_000_000;
const DATA_BYTES: u64 = 1_500_000_000_000;
/// Share of its memory that a node uses, whatever it does: most of it are caches.
const MEMORY: f64 = 0.5;
/// Replicas of each shard.
const REPLICAS: usize = 3;
/// Price of a node for an hour.
const NODE_HOUR_CENTS: u64 = 24;

/// What a node of the day is doing, and until which minute.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starts(u64),
    Serves,
    Drains(u64),
}

/// One minute.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Minute {
    /// Requests a second that clients send.
    pub load: u64,
    /// Requests a second that the nodes can answer.
    pub capacity: u64,
    /// Nodes that are paid for.
    pub nodes: u64,
    /// What the day has cost so far.
    pub cents: u64,
}

/// A decision that changed something.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The minute of the day.
    pub minute: u64,
    /// How many nodes there were, and how many there should be.
    pub nodes: (usize, usize),
    /// The reason for the decision.
    pub reason: String,
}

/// A day by one policy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Day {
    /// Each of its minutes.
    pub minutes: Vec<Minute>,
    /// What was decided.
    pub changes: Vec<Change>,
}

impl Day {
    /// Simulates the day.
    pub fn replay(policy: &Policy) -> Day {
        let replicas = REPLICAS.min(policy.nodes_max);
        let first = policy.nodes_min.max(replicas) as u64;
        let mut nodes: BTreeMap<u64, Phase> = (1..=first).map(|id| (id, Phase::Serves)).collect();
        let (mut history, mut day, mut node_minutes) = (History::default(), Day::default(), 0);
        for minute in 0..=MINUTES {
            nodes.retain(|_, phase| *phase != Phase::Drains(minute));
            nodes
                .values_mut()
                .filter(|phase| **phase == Phase::Starts(minute))
                .for_each(|phase| *phase = Phase::Serves);
            let (load, serving) = (load(minute), count(&nodes, |phase| phase == Phase::Serves));
            let fleet = fleet(&nodes, load, serving, replicas);
            let decision = decide(policy, &mut history, &fleet, Duration::from_secs(minute * 60));
            let coming = count(&nodes, |phase| matches!(phase, Phase::Starts(_)));
            let there = (serving + coming) as usize;
            if let Some(leaving) = decision.remove {
                nodes.insert(leaving, Phase::Drains(minute + DRAIN_MINUTES));
            }
            for _ in there..decision.nodes {
                let free = (1..).find(|id| !nodes.contains_key(id)).unwrap_or_default();
                nodes.insert(free, Phase::Starts(minute + START_MINUTES));
            }
            if decision.remove.is_some() || decision.nodes > there {
                day.changes.push(Change { minute, nodes: (there, decision.nodes), reason: decision.reason });
            }
            let paid = nodes.len() as u64;
            let cents = node_minutes * NODE_HOUR_CENTS / 60;
            day.minutes.push(Minute { load, capacity: serving * NODE_REQUESTS, nodes: paid, cents });
            node_minutes += paid;
        }
        day
    }

    /// What the day cost.
    pub fn cents(&self) -> u64 {
        self.minutes.last().map_or(0, |minute| minute.cents)
    }

    /// The most nodes that there were.
    pub fn nodes_most(&self) -> u64 {
        self.minutes.iter().map(|minute| minute.nodes).max().unwrap_or(0)
    }

    /// What it would have cost with the most nodes all the time.
    pub fn cents_without_scaling(&self) -> u64 {
        self.nodes_most() * 24 * NODE_HOUR_CENTS
    }

    /// Minutes in which clients asked for more than the nodes could answer.
    pub fn minutes_overloaded(&self) -> usize {
        self.minutes.iter().filter(|minute| minute.load > minute.capacity).count()
    }
}

fn count(nodes: &BTreeMap<u64, Phase>, is: fn(Phase) -> bool) -> u64 {
    nodes.values().filter(|phase| is(**phase)).count() as u64
}

/// Requests a second at a minute.
fn load(minute: u64) -> u64 {
    let between = LOAD.windows(2).find(|pair| pair[0].0 <= minute && minute <= pair[1].0);
    between.map_or(0, |pair| {
        let ((from, low), (to, high)) = (pair[0], pair[1]);
        (low * (to - minute) + high * (minute - from)) / (to - from)
    })
}

/// The nodes as a controller sees them: those that start are not there yet, and those that drain have nothing to do.
fn fleet(nodes: &BTreeMap<u64, Phase>, load: u64, serving: u64, replicas: usize) -> Fleet {
    let requests = load.min(serving * NODE_REQUESTS) as f64 / serving.max(1) as f64;
    let busy = Load {
        cpu: requests / NODE_REQUESTS as f64,
        memory: MEMORY,
        requests,
        disk_used: DATA_BYTES / serving.max(1),
        disk_total: DISK_BYTES,
    };
    let mut fleet = Fleet { replicas, ..Fleet::default() };
    for (id, phase) in nodes {
        match phase {
            Phase::Starts(_) => {}
            Phase::Serves => {
                fleet.nodes.insert(*id, Some(busy));
            }
            Phase::Drains(_) => {
                fleet.draining.insert(*id, Some(Load::default()));
            }
        }
    }
    fleet.spare = fleet.nodes.keys().next_back().copied();
    fleet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_goes_through_its_points() {
        assert!(LOAD.iter().all(|(minute, requests)| load(*minute) == *requests));
        assert_eq!(load(1_260), (80_000 + 15_000) / 2);
    }

    #[test]
    fn nodes_follow_the_day() {
        let policy = Policy::default();
        let day = Day::replay(&policy);
        assert_eq!(day.minutes.len() as u64, MINUTES + 1);
        let nodes = |minute: usize| day.minutes[minute].nodes;
        assert_eq!((nodes(300), nodes(1_440)), (3, 3), "the night");
        assert!(nodes(720) >= 6 && nodes(950) > nodes(900), "noon, and the spike");
        assert!(day.minutes.iter().all(|minute| (3..=policy.nodes_max as u64 + 1).contains(&minute.nodes)));
        assert!(day.minutes_overloaded() <= 10, "{} minutes", day.minutes_overloaded());
        assert!(day.cents() < day.cents_without_scaling() * 3 / 4);
        assert!(day.changes.len() < 25, "{:?}", day.changes);
    }
}
