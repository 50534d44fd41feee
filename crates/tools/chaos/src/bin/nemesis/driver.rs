//! The fault driver. Faults of different kinds may overlap; two of one kind may not.

use crate::cluster::Cluster;
use crate::delay::Delay;
use crate::faults::{KINDS, pick, shuffle};
use crate::node::Node;
use crate::tools::{Outcome, run};
use crate::{disk, net};
use chaos::drivers::{Driver, FaultKind};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use stdx::Rng;

/// A clock steps by the run's largest clock error, divided by one of these.
const CLOCK_DIVISORS: [i64; 3] = [1, 2, 10];
/// How often a node is asked for its time: a slow answer says nothing about a small step.
const CLOCK_ATTEMPTS: u32 = 20;
/// How long a rolling restart waits for a node to be ready. Other faults may prevent that, so the restart then goes on.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// Injects faults into a cluster with the machine's own means.
pub struct Nemesis {
    /// The cluster.
    pub cluster: Cluster,
    /// Decides the details of the next fault.
    pub rng: Rng,
    /// What each injection did, until the caller takes it.
    pub actions: Vec<String>,
    /// The wanted faults that this machine does not allow, and why.
    pub unavailable: BTreeMap<&'static str, String>,
    offered: Vec<FaultKind>,
    /// The farthest that a wall clock may be off.
    clock_error: Duration,
    /// By node: the clock's offset in milliseconds, and whether it steps back.
    clock_steps: BTreeMap<usize, (i64, bool)>,
    delay: Option<Delay>,
    rolling: Rolling,
    /// How often the victim of `disk-error` had exited before the fault.
    exits_before: u64,
    /// An error of `is_in_effect`, which the next `check` returns.
    error: Option<String>,
}

/// The progress of a rolling restart.
#[derive(Default)]
struct Rolling {
    /// The next node is the last.
    remaining: Vec<usize>,
    /// The node that is being restarted and, once it has exited, when it was started.
    current: Option<(usize, Option<Instant>)>,
    has_restarted: bool,
}

impl Nemesis {
    /// Prepares the wanted faults, and starts the nodes. It does not wait for them.
    pub fn start(mut cluster: Cluster, is_wanted: impl Fn(&str) -> bool, clock_error: Duration) -> Outcome<Nemesis> {
        let (mut offered, mut unavailable) = (Vec::new(), BTreeMap::new());
        for kind in KINDS.iter().filter(|kind| is_wanted(kind.name)) {
            match prepare(kind.name, &mut cluster.nodes) {
                Ok(()) => offered.push(FaultKind::new(kind.name, kind.description)),
                Err(why) => drop(unavailable.insert(kind.name, why)),
            }
        }
        cluster.nodes.iter_mut().try_for_each(Node::start)?;
        Ok(Nemesis {
            cluster,
            rng: Rng::new(0),
            actions: Vec::new(),
            unavailable,
            offered,
            clock_error,
            clock_steps: BTreeMap::new(),
            delay: None,
            rolling: Rolling::default(),
            exits_before: 0,
            error: None,
        })
    }

    /// Advances a fault whose time is up, and returns whether it is complete. Two kinds end with an event rather than at a time.
    pub fn complete(&mut self, fault: &str, victim: usize) -> Outcome<bool> {
        match fault {
            "rolling-restart" => self.rolling.advance(&mut self.cluster),
            "disk-error" => disk::fail_until_exit(&mut self.cluster.nodes[victim], self.exits_before).map(|()| true),
            _ => Ok(true),
        }
    }

    /// Injects a fault, and describes what it did.
    fn begin(&mut self, fault: &str, victim: usize) -> Outcome<String> {
        let (size, name, rng) = (self.cluster.nodes.len(), show(&[victim]), &mut self.rng);
        let node = &mut self.cluster.nodes[victim];
        let mut order: Vec<usize> = (0..size).collect();
        shuffle(&mut order, rng);
        order.sort_by_key(|index| *index != victim);
        match fault {
            "kill" | "kill-all" => {
                node.is_claimed = true;
                node.server.kill();
                Ok(format!("SIGKILL of {name}"))
            }
            "pause" => {
                node.is_claimed = true;
                node.server.signal(Signal::STOP).map(|()| format!("SIGSTOP of {name}"))
            }
            "rolling-restart" => {
                self.rolling = Rolling { remaining: order.iter().rev().copied().collect(), ..Rolling::default() };
                Ok(format!("SIGTERM and restart of {}, one after the other", show(&order)))
            }
            "isolate" => partition(fault, &order[..1], &order[1..]),
            "split" => partition(fault, &order[..(size - 1) / 2], &order[(size - 1) / 2..]),
            "partial" => partition(fault, &order[..1], &order[1..size.min(2)]),
            "one-way" => {
                let (from, to) = pick(&[(&order[..1], &order[1..]), (&order[1..], &order[..1])], rng);
                net::add_rules(fault, &net::drop_rules(from, to))?;
                Ok(format!("nothing from {} reaches {}", show(from), show(to)))
            }
            "loss" => {
                let percent = rng.range(2, 31);
                net::add_rules(fault, &net::loss_rule(percent))?;
                Ok(format!("{percent} % of all frames between nodes"))
            }
            "delay" => {
                let times_ms = (rng.range(5, 120), rng.range(0, 40));
                let running = self.delay.take().map_or_else(|| Delay::start(size, times_ms), Ok)?;
                let (delay, jitter) = self.delay.insert(running).times_ms;
                net::begin_detour(victim).map(|()| format!("{delay} ms and up to {jitter} ms more from {name}"))
            }
            "reset" => net::begin_resets(victim).map(|()| format!("{name} resets every connection")),
            "clock" => {
                let offset = self.clock_error.as_millis() as i64 / pick(&CLOCK_DIVISORS, rng) * pick(&[1, -1], rng);
                self.clock_steps.insert(victim, (offset, rng.one_in(2)));
                node.server.step_clock(offset).map(|()| format!("{name} by {:+.1} s", offset as f64 / 1000.0))
            }
            "disk-full" => {
                disk::fill(node).map_err(|error| format!("{name}: {error}"))?;
                Ok(format!("no space on {name}"))
            }
            "disk-error" => {
                let calls = if rng.one_in(3) { disk::CALLS.to_vec() } else { vec![pick(&disk::CALLS, rng)] };
                let percent = rng.range(5, 101);
                (node.is_claimed, node.may_exit, self.exits_before) = (true, true, node.exits);
                calls.iter().try_for_each(|call| disk::fail_calls(node, self.exits_before, call, percent))?;
                Ok(format!("EIO for {percent} % of {} of {name}", calls.join(" and ")))
            }
            _ => Err("there is no such fault".to_owned()),
        }
    }

    fn has_evidence(&mut self, fault: &str, victim: usize) -> Outcome<bool> {
        let node = &self.cluster.nodes[victim];
        Ok(match fault {
            "kill" | "kill-all" => node.is_down(),
            "pause" => node.is_paused(),
            "rolling-restart" => self.rolling.has_restarted,
            "delay" => self.delay.as_mut().map_or(Ok(0), Delay::frames)? > 0,
            "reset" => net::inside(victim, || net::count_matches(net::RESETS))?? > 0,
            "clock" => self.clock_steps.get(&victim).is_some_and(|(step, _)| {
                let has_stepped = |offset: i64| (offset - step).abs() <= step.abs() / 2;
                (0..CLOCK_ATTEMPTS).any(|_| node.clock_offset_ms().is_some_and(has_stepped))
            }),
            // The injection succeeds only after ENOSPC.
            "disk-full" => disk::ballast(node).exists(),
            "disk-error" => node.exits > self.exits_before,
            _ => net::count_matches(&net::table(fault))? > 0,
        })
    }
}

impl Driver for Nemesis {
    fn describe(&self) -> String {
        "signals, network namespaces, small disks and preloaded libraries".to_owned()
    }

    fn faults(&self) -> Vec<FaultKind> {
        self.offered.clone()
    }

    fn inject(&mut self, fault: &str, node: &chaos::Node) -> Outcome {
        self.begin(fault, index(node)).map(|action| self.actions.push(action))
    }

    fn is_in_effect(&mut self, fault: &str, node: &chaos::Node) -> bool {
        self.has_evidence(fault, index(node)).unwrap_or_else(|why| {
            self.error = Some(format!("{fault}: {why}"));
            false
        })
    }

    fn is_verified(&self, _fault: &str) -> bool {
        true
    }

    fn undo(&mut self, fault: &str, node: &chaos::Node) -> Outcome {
        let victim = index(node);
        let node = &mut self.cluster.nodes[victim];
        if matches!(fault, "kill" | "kill-all" | "pause" | "disk-error") {
            (node.is_claimed, node.may_exit) = (false, false);
        }
        match fault {
            "kill" | "kill-all" => node.start(),
            "pause" => node.server.signal(Signal::CONT),
            "rolling-restart" | "disk-error" => Ok(()),
            "delay" => net::end_detour(victim).map(|()| self.delay = None),
            "reset" => net::end_resets(victim),
            "clock" => match self.clock_steps.remove(&victim) {
                Some((_, true)) => node.server.step_clock(0),
                _ => Ok(()),
            },
            "disk-full" => std::fs::remove_file(disk::ballast(node)).map_err(|error| error.to_string()),
            _ => net::delete_table(&net::table(fault)),
        }
    }

    fn check(&mut self) -> Outcome {
        self.error.take().map_or_else(|| self.cluster.supervise(), Err)
    }
}

impl Rolling {
    /// Takes the next step without waiting, and returns whether all nodes are done. Claimed nodes are skipped.
    fn advance(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        match self.current {
            None if self.remaining.last().is_some_and(|next| cluster.nodes[*next].is_launching()) => {}
            None => {
                if let Some(next) = self.remaining.pop().filter(|next| cluster.unclaimed().contains(next)) {
                    (cluster.nodes[next].is_claimed, self.current) = (true, Some((next, None)));
                    cluster.nodes[next].terminate()?;
                }
            }
            Some((index, None)) if cluster.nodes[index].is_down() => {
                cluster.nodes[index].start()?;
                self.current = Some((index, Some(Instant::now())));
            }
            Some((index, Some(at))) if cluster.nodes[index].check_ready().is_ok() || at.elapsed() > READY_TIMEOUT => {
                cluster.nodes[index].is_claimed = false;
                (self.current, self.has_restarted) = (None, true);
            }
            Some(_) => {}
        }
        Ok(self.current.is_none() && self.remaining.is_empty())
    }
}

/// Sets up what a fault needs before the nodes start, and tries it. The error says why this machine does not allow it.
fn prepare(fault: &str, nodes: &mut [Node]) -> Outcome {
    match fault {
        "isolate" | "split" | "one-way" | "partial" | "loss" => {
            net::add_rules(fault, &net::drop_rules(&[0], &[1])).and_then(|()| net::delete_table(&net::table(fault)))
        }
        "delay" => run(&["which", "python3"]).and_then(|_| net::prepare_detour(nodes.len())),
        "reset" => net::begin_resets(0).and_then(|()| net::end_resets(0)),
        "clock" => nodes.iter_mut().try_for_each(|node| node.server.fake_clock()).map_err(|error| error.to_string()),
        "disk-error" => nodes.iter_mut().try_for_each(disk::preload_libfiu),
        _ => Ok(()),
    }
}

/// Drops all traffic between two groups of nodes. Clients still reach all of them, as in Jepsen's tests.
fn partition(fault: &str, some: &[usize], others: &[usize]) -> Outcome<String> {
    net::add_rules(fault, &(net::drop_rules(some, others) + &net::drop_rules(others, some)))?;
    Ok(format!("{} | {}", show(some), show(others)))
}

fn index(node: &chaos::Node) -> usize {
    node.id as usize - 1
}

fn show(nodes: &[usize]) -> String {
    let ids: Vec<String> = nodes.iter().map(|index| (index + 1).to_string()).collect();
    format!("node {}", ids.join(" and "))
}
