//! The rounds of a run: cut the regions apart, restart them, and heal.

use super::history::{Change, Element};
use super::site::Site;
use super::{namespaces, writers};
use crate::drivers::{Driver, Local};
use crate::experiment::{INTERRUPTED, POLL_INTERVAL};
use crate::judge::seconds;
use crate::plan::QUIET;
use crate::{Clock, Console, Plan};
use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};
use stdx::{Mono, Rng};

/// Clients go on for this long after the last healing, so that their writes race with the merges.
const OVERLAP: Duration = Duration::from_secs(1);
const KILL: &str = "kill";

/// A run in progress. The errors of its methods say why it cannot go on.
pub(super) struct Scenario<'a> {
    pub plan: &'a Plan,
    pub cluster: &'a mut Local,
    pub console: &'a dyn Console,
    pub sites: &'a [Site],
    pub clock: Clock,
    /// When the regions were cut apart.
    pub partitions: Vec<Range<Mono>>,
    /// Why a site took no writes after its restart.
    pub outage: Option<String>,
    pub undecided: Vec<String>,
}

impl Scenario<'_> {
    /// Runs the clients through all rounds. It leaves the links healed.
    pub fn run(&mut self) -> Result<(), String> {
        let (plan, sites, mut rng) = (self.plan, self.sites, Rng::new(self.plan.seed));
        let end = self.clock.now() + Duration::from_secs_f64(plan.seconds);
        thread::scope(|scope| {
            // Dropping these stops the clients.
            let mut clients = Vec::new();
            for (site, number) in sites.iter().flat_map(|site| (0..plan.clients as usize).map(move |n| (site, n))) {
                let ((sender, rounds), rng) = (mpsc::channel(), rng.fork());
                let spawned =
                    thread::Builder::new().spawn_scoped(scope, move || writers::run(site, number, rng, &rounds));
                spawned.map_err(|error| format!("a client cannot be started: {error}"))?;
                clients.push(sender);
            }
            for (round, step) in plan.steps.iter().enumerate() {
                clients.retain(|client| client.send(round).is_ok());
                self.round(round, Duration::from_secs_f64(step.seconds))?;
                if self.clock.now() >= end {
                    break;
                }
            }
            self.idle(OVERLAP)
        })
    }

    fn round(&mut self, round: usize, duration: Duration) -> Result<(), String> {
        let sites = self.sites;
        for (site, next) in sites.iter().zip(sites.iter().cycle().skip(1)) {
            let mut client = next.client(0);
            for (element, _) in writers::deletions(round, site) {
                if !client.write(&element, Change::Put(1)) {
                    return Err(format!("{} did not take the data for a partition", next.name));
                }
            }
        }
        self.idle(QUIET)?;
        self.wait_for(|| sites.iter().try_for_each(|site| holds_deletions(site, round, sites.iter())))?
            .map_err(|why| format!("a write did not reach every site: {why}"))?;

        let site_of = |id| sites.iter().position(|site| site.endpoints.nodes.iter().any(|node| node.id == id));
        self.cluster.cut(|from, to| site_of(from) != site_of(to));
        self.say("the regions are cut apart");
        let began = self.clock.now();
        let held = self.while_cut(round, duration);
        self.partitions.push(began..self.clock.now());
        self.cluster.heal();
        self.say("healed");
        held
    }

    fn while_cut(&mut self, round: usize, duration: Duration) -> Result<(), String> {
        let sites = self.sites;
        for site in sites {
            let mut client = site.client(0);
            for (element, deletion) in writers::deletions(round, site) {
                client.write(&element, deletion);
            }
        }
        self.idle(duration / 2)?;
        let at_once = if round.is_multiple_of(2) { 1 } else { sites.len() };
        sites.chunks(at_once).try_for_each(|group| self.restart(group))?;
        self.idle(duration / 2)?;
        for site in sites {
            let held = holds_deletions(site, round, sites.iter().filter(|other| other.name != site.name));
            held.map_err(|why| format!("the partition is not confirmed: {why}"))?;
        }
        if round == 0 {
            self.confirm_tombstones()?;
        }
        Ok(())
    }

    /// A final count of zero means something only if the count has been higher.
    fn confirm_tombstones(&mut self) -> Result<(), String> {
        let sites = self.sites;
        let seen = self.wait_for(|| match namespaces::tombstones(sites)?.iter().find(|(_, count)| *count == 0) {
            Some((site, _)) => Err(format!("{site} reports none")),
            None => Ok(()),
        })?;
        self.undecided.extend(seen.err().map(|why| format!("no tombstones were seen in the partition: {why}")));
        Ok(())
    }

    /// Kills all nodes of these sites under load, starts them, and waits until they take writes.
    fn restart(&mut self, sites: &[Site]) -> Result<(), String> {
        let nodes = || sites.iter().flat_map(|site| site.endpoints.nodes());
        for site in sites {
            self.say(&format!("killing {}", site.name));
            site.set_running(false);
        }
        nodes().try_for_each(|node| self.cluster.inject(KILL, node))?;
        nodes().try_for_each(|node| self.cluster.undo(KILL, node))?;
        for site in sites {
            if let Err(why) = self.wait_for(|| namespaces::probe(site))? {
                self.outage = Some(format!("{why}, still {:?} after its restart", self.plan.recovery_timeout()));
                return Err(format!("the run stopped because {} took no writes", site.name));
            }
            site.set_running(true);
            self.say(&format!("{} takes writes again", site.name));
        }
        Ok(())
    }

    /// Polls until `condition` holds or the recovery timeout has passed, and returns its last result.
    pub fn wait_for<T, E>(&mut self, mut condition: impl FnMut() -> Result<T, E>) -> Result<Result<T, E>, String> {
        let deadline = Instant::now() + self.plan.recovery_timeout();
        loop {
            self.idle(POLL_INTERVAL)?;
            let is_last = Instant::now() >= deadline;
            let result = condition();
            if result.is_ok() || is_last {
                return Ok(result);
            }
        }
    }

    fn idle(&mut self, duration: Duration) -> Result<(), String> {
        let began = Instant::now();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            self.cluster.check()?;
            if self.console.interrupts() > 0 {
                return Err(INTERRUPTED.to_owned());
            }
            thread::sleep(left.min(POLL_INTERVAL));
        }
        Ok(())
    }

    pub fn say(&self, what: &str) {
        self.console.say(&format!("{:6.1} s  {what}", seconds(self.clock.now())));
    }
}

/// Succeeds if `site` holds all that the `deleters` delete in this round.
fn holds_deletions<'a>(site: &Site, round: usize, deleters: impl Iterator<Item = &'a Site>) -> Result<(), String> {
    let elements: Vec<Element> =
        deleters.flat_map(|one| writers::deletions(round, one)).map(|(element, _)| element).collect();
    let contents = site.read(elements.iter().map(|element| &element.key))?;
    let missing = elements.iter().find(|element| !contents.contains_key(element));
    missing.map_or(Ok(()), |element| Err(format!("{} lacks {element}", site.name)))
}
