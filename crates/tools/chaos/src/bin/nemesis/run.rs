//! One run after the other: setup, faults under load, healing, final reads, checks.
//!
//! It does not use `chaos::Experiment`, which injects one fault at a time, waits for recovery after each, and needs evidence of every
//! single fault. Here faults overlap and hit a cluster that is still recovering, so evidence is needed once for each kind.

use crate::Options;
use crate::cluster::Cluster;
use crate::driver::Nemesis;
use crate::faults::{KINDS, Kind};
use crate::report::{Injected, Summary};
use crate::schedule::{self, Planned};
use crate::tools::Outcome;
use chaos::drivers::Driver;
use chaos::{Clock, Endpoints, Interrupts, Load, Subject, story};
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{Mono, Rng};
use workload::{Namespace, Workload};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long clients continue after the last fault, so that permanent damage shows.
const AFTERWARDS: Duration = Duration::from_secs(5);
/// How long each final read is retried.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The farthest that wall clocks are off. Within the first, a checker can still tell what has expired; the second is plain wrong.
const CLOCK_ERRORS: [Duration; 2] = [Duration::from_secs(2), Duration::from_hours(24)];
/// The workload that speaks etcd's protocol.
const COORDINATION: &str = "coordination";
/// Nodes of every other run.
const NODES_OF_LARGE_RUNS: usize = 5;

/// Carries out all runs, and adds their figures and failures to the summary.
///
/// # Errors
/// The machine refused, or a run could not be completed.
pub fn all(options: &Options, interrupts: &Interrupts, summary: &mut Summary) -> Outcome {
    let directory = std::env::temp_dir().join("polder-nemesis");
    let lock = fs::create_dir_all(&directory).and_then(|()| File::create(directory.join("lock")));
    let lock = lock.map_err(|error| format!("{}: {error}", directory.display()))?;
    lock.try_lock().map_err(|_| "another run of these tests is going on")?;
    let drawn = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_secs());
    let first = options.seed.unwrap_or_else(drawn);
    for number in 0..options.runs {
        let nodes = if number % 2 == 1 { NODES_OF_LARGE_RUNS } else { options.nodes };
        let seed = first + number;
        let run = Run { options, interrupts, nodes, seed };
        run.check_interrupt()?;
        println!("── run {} of {}: seed {seed}, {nodes} nodes", number + 1, options.runs);
        run.go(&directory, summary).map_err(|error| format!("seed {seed}, {nodes} nodes: {error}"))?;
    }
    for kind in KINDS {
        if is_selected(&options.faults, kind.name) && !summary.unavailable.contains_key(kind.name) {
            summary.require_effect(kind.name);
        }
    }
    Ok(())
}

/// An empty selection stands for everything.
fn is_selected(selection: &[String], name: &str) -> bool {
    selection.is_empty() || selection.iter().any(|selected| selected == name)
}

/// The selected workloads, each on keys of its own in both namespaces.
fn workloads(options: &Options, clock_error: Duration, rng: &mut Rng) -> Vec<Box<dyn Workload>> {
    let mut make = |name: &'static str| {
        let options = workload::Options {
            clients: options.clients,
            keys: options.keys,
            namespaces: vec![Namespace::Plain, Namespace::Cluster],
            prefix: format!("{name}:"),
            think: Duration::from_millis(options.pace_ms),
            clock_error,
        };
        let seed = rng.next_u64();
        match name {
            COORDINATION => Some(Box::new(workload::Coordination::new(&options, seed)) as Box<dyn Workload>),
            name => workload::by_name(name, &options, seed),
        }
    };
    let names = workload::names().iter().chain(&[COORDINATION]);
    names.filter(|name| is_selected(&options.workloads, name)).filter_map(|name| make(name)).collect()
}

struct Run<'a> {
    options: &'a Options,
    interrupts: &'a Interrupts,
    nodes: usize,
    seed: u64,
}

impl Run<'_> {
    fn go(&self, directory: &Path, summary: &mut Summary) -> Outcome {
        let (options, mut rng) = (self.options, Rng::new(self.seed));
        let clock_error = CLOCK_ERRORS[usize::from(rng.one_in(2))];
        let cluster = Cluster::create(&options.binary, directory, self.nodes)?;
        let mut driver = Nemesis::start(cluster, |name| is_selected(&options.faults, name), clock_error)?;
        summary.unavailable.append(&mut driver.unavailable);
        let offered = driver.faults();
        let kinds: Vec<&Kind> = KINDS.iter().filter(|kind| offered.iter().any(|one| one.name == kind.name)).collect();
        let plan = schedule::draw(&kinds, options.seconds * 1000, options.overlap, &mut rng);
        for Planned { kind, at_ms, lasts_ms, .. } in &plan {
            let (at, lasts) = (*at_ms as f64 / 1e3, *lasts_ms as f64 / 1e3);
            println!("   plan: {at:>7.1} s  {} for {lasts:.1} s: {}", kind.name, kind.description);
        }
        driver.cluster.wait_until_healthy(&|| self.check_interrupt())?;

        let nodes = driver.cluster.nodes.iter().map(|node| node.server.node.clone()).collect();
        let (endpoints, clock) = (Arc::new(Endpoints::new(nodes, &format!("{COORDINATION}:"))), Clock::start());
        let workloads = workloads(options, clock_error, &mut rng);
        let mut load = Load::start(workloads, &endpoints, options.clients, clock, &mut rng)?;
        let mut faults = Faults { driver, nodes: endpoints.nodes(), clock, active: Vec::new(), ended: Vec::new() };
        let ran = self.follow(plan, &mut faults).and(faults.end_all());
        let (end, cluster) = (clock.now(), &mut faults.driver.cluster);
        load.stop()?;

        let healed = ran.and_then(|()| cluster.wait_until_healthy(&|| self.check_interrupt())).map(|time| {
            println!("healthy {:.1} s after the last client; {} operations", time.as_secs_f64(), load.operations());
            load.conclude(FINAL_READ_TIMEOUT, &|| self.interrupts.count() > 0);
        });
        let subjects = load.finish();
        let unread = subjects.iter().find_map(|subject| subject.final_reads.as_ref().err());
        let concluded =
            healed.and(unread.map_or(Ok(()), |why| Err(format!("a healed cluster fails a final read: {why}"))));
        summary.add(&subjects, &faults.ended, end);
        self.check_interrupt()?;
        self.judge(&subjects, &faults.ended, summary, concluded.is_ok());
        concluded.map_err(|error| format!("{error}\n{}", cluster.logs()))
    }

    fn check_interrupt(&self) -> Outcome {
        if self.interrupts.count() > 0 { Err("interrupted".to_owned()) } else { Ok(()) }
    }

    /// Injects the planned faults, and returns [`AFTERWARDS`] after the last has ended.
    fn follow(&self, plan: Vec<Planned>, faults: &mut Faults<'_>) -> Outcome {
        let (mut plan, mut end) = (plan.into_iter().peekable(), faults.clock.now() + AFTERWARDS);
        loop {
            self.check_interrupt()?;
            faults.driver.check()?;
            let now = faults.clock.now();
            if plan.peek().is_none() && faults.active.is_empty() && now >= end {
                return Ok(());
            }
            if plan.peek().is_some() || !faults.active.is_empty() {
                faults.end_due()?;
                // A fault that began late may still hold what the next of its kind needs, such as the TAP ports.
                let is_free = |kind: &Kind| faults.active.iter().all(|fault| fault.kind.name != kind.name);
                if let Some(planned) = plan.next_if(|next| now >= Mono(next.at_ms * 1_000_000) && is_free(next.kind)) {
                    faults.begin(&planned)?;
                }
                end = faults.clock.now() + AFTERWARDS;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn judge(&self, subjects: &[Subject], faults: &[Injected], summary: &mut Summary, is_concluded: bool) {
        let label = |fault: &Injected| (fault.began, fault.ended, format!("{}: {}", fault.kind, fault.actions));
        let faults: Vec<_> = faults.iter().map(label).collect();
        for subject in subjects {
            let name = subject.workload.name();
            // A history without its final reads cannot pass, but a violation in it still counts.
            match subject.check() {
                Ok(()) => summary.passed += u64::from(is_concluded),
                Err(violation) if violation.undecided => {
                    summary.failures.push(format!("seed {}: {name} is undecided: {violation}", self.seed));
                }
                Err(violation) => {
                    println!("{violation}\n{}", story(&violation, &subject.history, &faults, "").join("\n"));
                    summary.failures.push(format!("seed {}, {} nodes: {name}: {violation}", self.seed, self.nodes));
                }
            }
        }
    }
}

/// The faults of a run.
struct Faults<'a> {
    driver: Nemesis,
    nodes: &'a [chaos::Node],
    clock: Clock,
    active: Vec<Active>,
    ended: Vec<Injected>,
}

/// A fault that has not been undone.
struct Active {
    kind: &'static Kind,
    /// Indexes of nodes; at least one.
    victims: Vec<usize>,
    actions: String,
    began: Mono,
    until: Mono,
}

impl Faults<'_> {
    fn begin(&mut self, planned: &Planned) -> Outcome {
        let (kind, began) = (planned.kind, self.clock.now());
        self.driver.rng = Rng::new(planned.seed);
        let victims = kind.victims(&self.driver.cluster, &mut self.driver.rng);
        let injected = victims.iter().try_for_each(|victim| self.driver.inject(kind.name, &self.nodes[*victim]));
        let (now, actions) = (self.clock.now(), std::mem::take(&mut self.driver.actions).join(", "));
        let shown = if victims.is_empty() { "no node is available" } else { &actions };
        println!("{:>9.3} s {}: {shown}", now.since(Mono(0)).as_secs_f64(), kind.name);
        if !victims.is_empty() {
            let until = now + Duration::from_millis(planned.lasts_ms);
            self.active.push(Active { kind, victims, actions, began, until });
        }
        injected.map_err(|why| format!("{}: {why}", kind.name))
    }

    /// Ends the faults whose time is up and that are complete.
    fn end_due(&mut self) -> Outcome {
        for index in (0..self.active.len()).rev() {
            let Active { kind, victims, until, .. } = &self.active[index];
            if self.clock.now() >= *until && self.driver.complete(kind.name, victims[0])? {
                self.end(index)?;
            }
        }
        Ok(())
    }

    /// Tries every fault, and returns the first error.
    fn end_all(&mut self) -> Outcome {
        let results: Vec<Outcome> = (0..self.active.len()).map(|_| self.end(0)).collect();
        results.into_iter().collect()
    }

    /// Looks for evidence of a fault, and undoes it on every victim.
    fn end(&mut self, index: usize) -> Outcome {
        let Active { kind, victims, actions, began, .. } = self.active.remove(index);
        let victims = victims.iter().map(|victim| &self.nodes[*victim]);
        let mut evidence = victims.clone().map(|node| self.driver.is_in_effect(kind.name, node));
        let had_effect = if kind.needs_one_witness() { evidence.any(|seen| seen) } else { evidence.all(|seen| seen) };
        let undone: Vec<Outcome> = victims.map(|node| self.driver.undo(kind.name, node)).collect();
        self.ended.push(Injected { kind: kind.name, actions, began, ended: self.clock.now(), had_effect });
        undone.into_iter().collect::<Outcome>().map_err(|why| format!("{}: {why}", kind.name))
    }
}
