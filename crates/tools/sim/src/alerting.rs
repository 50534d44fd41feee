//! Simulates the nodes' alerters with crashes, partitions, skewed clocks and a receiver that fails.
//!
//! Alerting uses neither Raft nor storage, so it has a world of its own. A history is a series of phases. In each, the backup is late
//! for a while and then on time; in some it is silenced. Crashes and partitions cause `node-down` alerts besides.

mod checker;

use alerts::{
    Alert, Alerter, Context, Facts, Ledger, Notification, Policy, Poll, Rank, Receiver, Report, Rule, Settings,
    Topology, Update,
};
use checker::{Checker, Knowledge};
use std::time::Duration;
use stdx::{Mono, Rng, WallMs};

const STEP: Duration = Duration::from_millis(500);
/// In steps, as are the constants below.
const INTERVAL: u64 = 4;
const TAKEOVER: u64 = 20;
const PHASE: u64 = 400;
/// The start of each phase, in which the backup is late.
const LATE: u64 = 240;
/// The start of each phase, in which faults begin.
const FAULTY: u64 = 300;
const FAULT_MAX: u64 = 50;
/// The time after a fault in which no other one begins, for the nodes to exchange their ledgers.
const RECOVERY: u64 = 40;
const PHASES: u64 = 5;
const FOR: Duration = Duration::from_secs(4);
const BACKUP_LATE: Alert = Alert { rule: Rule::BackupLate, node: None };

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    /// Notifications that the receiver got.
    pub notifications: u64,
    /// Those that repeated one whose delivery the sender could not know of.
    pub repeats: u64,
    /// Crashes of the evaluator.
    pub evaluator_crashes: u64,
    /// Partitions.
    pub partitions: u64,
    /// Phases with a silence.
    pub silences: u64,
}

/// Runs the history of a seed.
///
/// # Errors
/// The guarantee that was violated.
pub fn run(seed: u64) -> Result<Coverage, String> {
    let mut world = AlertCluster::new(seed);
    for phase in 0..PHASES {
        world.run_phase(phase).map_err(|why| format!("alerts: {why}"))?;
    }
    Ok(Coverage { notifications: world.checker.received, repeats: world.checker.repeats, ..world.coverage })
}

struct Rules {
    is_silenced: bool,
}

impl Policy for Rules {
    fn settings(&self, rule: Rule) -> Settings {
        Settings { duration: FOR, ..rule.defaults() }
    }

    fn is_silenced(&self, alert: Alert) -> bool {
        self.is_silenced && alert == BACKUP_LATE
    }
}

/// How far a node's round has come. A fault can strike between any two stages.
#[derive(Default)]
enum Round {
    #[default]
    Idle,
    Polled(Poll, Vec<Report>, Knowledge),
    Evaluated(Update, Knowledge),
}

/// How far a node's delivery has come.
#[derive(Default)]
enum Sending {
    #[default]
    Idle,
    Acknowledged(Notification),
    Recorded(Update, Knowledge),
}

#[derive(Default)]
struct Node {
    /// `None` while it is down.
    alerter: Option<Alerter>,
    round: Round,
    sending: Sending,
    knowledge: Knowledge,
    saved: (Ledger, Knowledge),
    /// Nodes on different sides do not reach each other.
    side: u64,
    skew_ms: u64,
}

struct AlertCluster {
    rng: Rng,
    step: u64,
    nodes: Vec<Node>,
    topology: Topology,
    rules: Rules,
    is_receiver_down: bool,
    checker: Checker,
    coverage: Coverage,
}

impl AlertCluster {
    fn new(seed: u64) -> AlertCluster {
        let mut rng = Rng::new(seed);
        let count = rng.range(2, 6);
        let mut world = AlertCluster {
            nodes: (0..count).map(|_| Node { skew_ms: rng.below(300_000), ..Node::default() }).collect(),
            rng,
            step: 0,
            topology: Topology { members: (1..=count).collect(), has_backup_schedule: true, ..Topology::default() },
            rules: Rules { is_silenced: false },
            is_receiver_down: false,
            checker: Checker::default(),
            coverage: Coverage::default(),
        };
        world.heal();
        world
    }

    fn now(&self) -> Mono {
        Mono(0) + STEP * self.step as u32
    }

    fn run_phase(&mut self, phase: u64) -> Result<(), String> {
        self.rules.is_silenced = self.rng.one_in(4);
        self.coverage.silences += u64::from(self.rules.is_silenced);
        let may_partition = self.rng.one_in(3);
        let (mut heals_at, mut quiet_until, mut episodes_max) = (0, 0, 1);
        for at in 0..PHASE {
            if at == heals_at {
                self.heal();
            } else if at > quiet_until && at < FAULTY && self.rng.one_in(10) {
                self.inject(may_partition);
                episodes_max += usize::from(self.has_stranded_episode());
                heals_at = at + self.rng.range(1, FAULT_MAX);
                quiet_until = heals_at + RECOVERY;
            }
            for index in 0..self.nodes.len() {
                self.advance_round(index);
                self.advance_sending(index)?;
                self.save(index);
            }
            self.step += 1;
        }
        let episodes_max = if may_partition { usize::MAX } else { episodes_max };
        let episodes = if self.rules.is_silenced { 0..=0 } else { 1..=episodes_max };
        self.checker.end_phase(BACKUP_LATE, episodes).map_err(|why| format!("{why} in phase {phase}"))
    }

    /// Whether the evaluator saved an episode and crashed before it told any node. Its successor has to begin another.
    fn has_stranded_episode(&self) -> bool {
        let fires = |ledger: &Ledger| ledger.open().any(|episode| episode.alert == BACKUP_LATE);
        let mut running = self.nodes.iter().filter_map(|node| node.alerter.as_ref());
        let mut known = Ledger::default();
        running.clone().for_each(|alerter| known.merge(alerter.ledger()));
        self.nodes.iter().for_each(|node| known.merge(&node.saved.0));
        fires(&known) && !running.any(|alerter| fires(alerter.ledger()))
    }

    fn inject(&mut self, may_partition: bool) {
        let now = self.now();
        if self.rng.one_in(5) {
            self.is_receiver_down = true;
        } else if may_partition && self.rng.one_in(2) {
            self.nodes.iter_mut().for_each(|node| node.side = self.rng.below(2));
            self.coverage.partitions += 1;
        } else {
            // One node survives, with the ledger. It may be all that is left of the majority.
            let survivor = self.rng.below(self.nodes.len() as u64) as usize;
            for (index, node) in self.nodes.iter_mut().enumerate() {
                let is_evaluator = node.alerter.as_ref().is_some_and(|alerter| alerter.may_notify(now));
                if index != survivor && (is_evaluator || self.rng.one_in(2)) {
                    (node.alerter, node.round, node.sending) = Default::default();
                    self.coverage.evaluator_crashes += u64::from(is_evaluator);
                }
            }
        }
    }

    fn heal(&mut self) {
        let now = self.now();
        self.is_receiver_down = false;
        for (id, node) in (1..).zip(&mut self.nodes) {
            node.side = 0;
            if node.alerter.is_none() {
                let (ledger, knowledge) = if self.rng.one_in(3) { Default::default() } else { node.saved.clone() };
                let rank = Rank { lacks_receivers: false, is_gateway: false, node: id };
                node.alerter = Some(Alerter::new(rank, &[Receiver::Webhook], STEP * TAKEOVER as u32, ledger, now));
                node.knowledge = knowledge;
            }
        }
    }

    fn save(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(alerter) = node.alerter.as_ref().filter(|_| self.rng.one_in(20)) {
            node.saved = (alerter.ledger().clone(), node.knowledge.clone());
        }
    }

    /// The running nodes that a node reaches, including itself.
    fn reached_by(&self, index: usize) -> Vec<usize> {
        let is_reached = |node: &Node| node.alerter.is_some() && node.side == self.nodes[index].side;
        (0..self.nodes.len()).filter(|other| is_reached(&self.nodes[*other])).collect()
    }

    fn advance_round(&mut self, index: usize) {
        let now = self.now();
        let node = &mut self.nodes[index];
        let Some(alerter) = &mut node.alerter else { return };
        match std::mem::take(&mut node.round) {
            Round::Idle if !(self.step + node.skew_ms).is_multiple_of(INTERVAL) => {}
            Round::Idle => {
                if let Some(poll) = alerter.poll(now) {
                    self.nodes[index].round = self.gather(index, poll);
                }
            }
            Round::Polled(poll, reports, knowledge) => {
                node.knowledge.extend(knowledge);
                let wall = WallMs(now.0 / 1_000_000 + node.skew_ms);
                let cx = Context { now, wall, topology: &self.topology, policy: &self.rules };
                if let Some((update, _)) = alerter.evaluate(&poll, &reports, cx) {
                    // An update without a ledger tells nothing about deliveries.
                    let knowledge = if update.ledger.is_some() { node.knowledge.clone() } else { Knowledge::new() };
                    node.round = Round::Evaluated(update, knowledge);
                }
            }
            Round::Evaluated(update, knowledge) => {
                alerter.published();
                self.publish(index, &update, &knowledge);
            }
        }
    }

    fn gather(&self, index: usize, poll: Poll) -> Round {
        let reached = self.reached_by(index);
        let facts = Facts {
            reaches: reached.iter().map(|other| *other as u64 + 1).collect(),
            backup_lag_seconds: Some(if self.step % PHASE < LATE { 3_600 } else { 0 }),
            ..Facts::default()
        };
        let nodes = reached.iter().map(|other| &self.nodes[*other]);
        let reports = nodes.clone().flat_map(|node| &node.alerter).map(|a| a.report(&poll, facts.clone(), self.now()));
        let reports = reports.collect();
        Round::Polled(poll, reports, nodes.flat_map(|node| node.knowledge.iter().copied()).collect())
    }

    fn publish(&mut self, index: usize, update: &Update, knowledge: &Knowledge) {
        let now = self.now();
        for other in self.reached_by(index) {
            let node = &mut self.nodes[other];
            node.alerter.iter_mut().for_each(|alerter| alerter.receive(update.clone(), now));
            node.knowledge.extend(knowledge);
        }
    }

    fn advance_sending(&mut self, index: usize) -> Result<(), String> {
        let now = self.now();
        let node = &mut self.nodes[index];
        let Some(alerter) = &mut node.alerter else { return Ok(()) };
        match std::mem::take(&mut node.sending) {
            Sending::Idle => {
                let next = alerter.next_notification(Receiver::Webhook, now).filter(|_| !self.is_receiver_down);
                let Some(notification) = next else { return Ok(()) };
                self.checker.receive(index + 1, &notification, &node.knowledge)?;
                // Otherwise the response is lost.
                if !self.rng.one_in(10) {
                    node.sending = Sending::Acknowledged(notification);
                }
            }
            Sending::Acknowledged(notification) => {
                node.knowledge.insert(self.checker.number_of(&notification));
                node.sending =
                    Sending::Recorded(alerter.delivered(Receiver::Webhook, &notification), node.knowledge.clone());
            }
            Sending::Recorded(update, knowledge) => self.publish(index, &update, &knowledge),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_episode_is_notified_once_through_crashes_and_partitions() {
        let runs: Vec<Coverage> =
            (1..=100).map(|seed| run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).collect();
        let total = |count: fn(&Coverage) -> u64| runs.iter().map(count).sum::<u64>();
        assert!(total(|run| run.notifications) > 1_000);
        let faults =
            [total(|r| r.evaluator_crashes), total(|r| r.partitions), total(|r| r.silences), total(|r| r.repeats)];
        assert!(faults.iter().all(|count| *count > 50), "{faults:?}");
        assert_eq!(run(1), Ok(runs[0]), "a seed determines its history");
    }

    #[test]
    fn an_episode_that_only_a_crashed_evaluator_saved_is_resolved() {
        assert_eq!(run(1144).err(), None);
    }
}
