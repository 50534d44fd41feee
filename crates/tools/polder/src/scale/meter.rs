//! The load of each node, from repeated scrapes of its metrics.

use crate::admin::call_all;
use api::Client;
use server::ClusterMap;
use server::scaling::{Fleet, Load};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

/// Rates are averaged over this many intervals, so that a short burst starts no machine.
const INTERVALS: usize = 6;

/// One scrape of a node's metrics.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Instant,
    /// Counters.
    cpu_us: f64,
    requests: f64,
    cores: f64,
    /// The gauges.
    now: Load,
}

impl Reading {
    /// Reads a page of metrics; `None` when something is missing, as on a node of an older version.
    fn parse(page: &str, at: Instant) -> Option<Reading> {
        let value = |name: &str| {
            let of =
                |line: &str| line.strip_prefix("polder_")?.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok();
            page.lines().find_map(of)
        };
        let (used, free) = (value("disk_used_bytes")?, value("disk_free_bytes")?);
        let now = Load {
            memory: value("resident_bytes")? / value("memory_bytes")?.max(1.0),
            disk_used: used as u64,
            disk_total: (used + free) as u64,
            ..Load::default()
        };
        let by_protocol = page
            .lines()
            .filter_map(|line| line.strip_prefix("polder_requests_total{")?.rsplit_once("} ")?.1.parse::<f64>().ok());
        // Older nodes count only Redis commands.
        let requests = by_protocol.reduce(|sum, count| sum + count).or_else(|| value("commands_total"))?;
        // A node that cannot tell reports 0.
        let cores = value("cores").map(|cores| if cores > 0.0 { cores } else { 1.0 })?;
        Some(Reading { at, cpu_us: value("cpu_microseconds_total")?, requests, cores, now })
    }

    /// The load since an earlier reading of the same process.
    fn since(&self, earlier: &Reading) -> Load {
        let seconds = (self.at - earlier.at).as_secs_f64().max(0.001);
        let cpu = (self.cpu_us - earlier.cpu_us) / 1e6 / seconds / self.cores;
        Load { cpu, requests: (self.requests - earlier.requests) / seconds, ..self.now }
    }
}

fn ask(client: &Client) -> Option<Reading> {
    Reading::parse(&client.metrics().ok()?, Instant::now())
}

/// Nodes that do not answer and that a reachable node reports as dead. So a partitioned controller replaces no healthy node.
fn dead(client: &Client, map: &ClusterMap, answers: &BTreeMap<u64, Option<Reading>>) -> BTreeSet<u64> {
    let answered = |id: u64| answers.get(&id).is_some_and(Option::is_some);
    if map.data_nodes().all(answered) {
        return BTreeSet::new();
    }
    let mut witnesses = map.nodes.iter().filter(|(id, _)| answered(**id));
    let status = witnesses.find_map(|(_, node)| client.at(&node.http).status().ok()).unwrap_or_default();
    status.nodes.iter().filter(|node| node.state == "dead" && !answered(node.id)).map(|node| node.id).collect()
}

/// The latest readings of each node.
#[derive(Debug, Default)]
pub struct Meter {
    readings: BTreeMap<u64, VecDeque<Reading>>,
}

impl Meter {
    /// Asks every node. The load of one that does not answer, or did so for the first time, is unknown.
    pub fn fleet(&mut self, client: &Client, map: &ClusterMap) -> Fleet {
        let answers = call_all(client, map, ask);
        self.readings.retain(|id, _| map.nodes.contains_key(id));
        let dead = dead(client, map, &answers);
        let mut fleet = Fleet {
            spare: map.topology().first_to_leave(),
            replicas: map.topology().largest_factor(),
            ..Fleet::default()
        };
        for (id, answer) in answers {
            let load = self.add(id, answer);
            if !map.role(id).holds_data() {
                fleet.forwarded_requests += load.map_or(0.0, |load| load.requests);
            } else if map.draining.contains(&id) {
                fleet.draining.insert(id, load);
            } else if dead.contains(&id) {
                fleet.dead.insert(id);
            } else {
                fleet.nodes.insert(id, load);
            }
        }
        fleet
    }

    fn add(&mut self, id: u64, answer: Option<Reading>) -> Option<Load> {
        let readings = self.readings.entry(id).or_default();
        let Some(reading) = answer else {
            readings.clear();
            return None;
        };
        // Counters that fell are those of another process.
        if readings.back().is_some_and(|last| reading.cpu_us < last.cpu_us || reading.requests < last.requests) {
            readings.clear();
        }
        let load = readings.front().map(|first| reading.since(first));
        readings.push_back(reading);
        if readings.len() > INTERVALS {
            readings.pop_front();
        }
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn page(cpu_us: u64, commands: u64) -> String {
        format!(
            "# HELP polder_cores Processors.\npolder_cores 2\npolder_resident_bytes 25\npolder_memory_bytes 100\n\
             polder_disk_used_bytes 30\npolder_disk_free_bytes 70\npolder_cpu_microseconds_total {cpu_us}\n\
             polder_commands_total {commands}\npolder_commands_total_of_others 5\n"
        )
    }

    #[test]
    fn load_counts_all_protocols_and_fractions_of_cores() {
        let begun = Instant::now();
        let read = |second, cpu_us, redis, etcd: u64| {
            let page = page(cpu_us, redis).replace("polder_cores 2", "polder_cores 0.5")
                + &format!("polder_requests_total{{protocol=\"etcd\"}} {etcd}\n")
                + &format!("polder_requests_total{{protocol=\"redis\"}} {redis}\n");
            Reading::parse(&page, begun + Duration::from_secs(second)).unwrap()
        };
        let load = read(10, 4_000_000, 100, 400).since(&read(0, 0, 0, 0));
        assert_eq!((load.cpu, load.requests), (0.8, 50.0));
    }

    #[test]
    fn rates_need_two_readings_of_one_process() {
        let (mut meter, begun) = (Meter::default(), Instant::now());
        let mut read = |second, cpu_us, commands| {
            let at = begun + Duration::from_secs(second);
            meter.add(1, Some(Reading::parse(&page(cpu_us, commands), at).unwrap()))
        };
        assert_eq!(read(0, 0, 0), None);
        let expected = Load { cpu: 0.5, memory: 0.25, requests: 20.0, disk_used: 30, disk_total: 100 };
        assert_eq!(read(5, 5_000_000, 100), Some(expected));
        assert_eq!(read(10, 10_000_000, 200), Some(expected));
        assert_eq!(read(15, 1, 1), None, "it was started again");
        assert!(read(20, 2, 2).is_some());
        assert!(meter.add(1, None).is_none() && meter.readings[&1].is_empty());
        assert!(Reading::parse("polder_cores 2\n", begun).is_none());
    }
}
