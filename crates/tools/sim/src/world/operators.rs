//! Operators carry out the plan's tasks, and retry until each is done: nodes join, nodes are drained and removed, and
//! all are restarted with a later release. They send their admin commands to any running node, as they would over HTTP.

use super::gateway_node::Phase;
use super::{Event, Slot, World};
use crate::fault::{Counts, Kind};
use crate::node::{SimNode, record};
use crate::plan::Plan;
use crate::random::{choose, pick};
use crate::upkeep::{Chore, Work};
use cluster::upgrade::{Found, Program, advise};
use cluster::{AdminCommand, Applicant, ClusterVersion, Feature, NodeRecord, Refused, TOKEN_SECRET_BYTES, Token};
use command::{Fault, Reply};
use std::time::Duration;
use stdx::{NodeId, Rng, ShardId};

/// How often operators check their tasks.
const LOOK: Duration = Duration::from_millis(400);
/// A join token is valid for longer than any history lasts.
const TOKEN_TTL_MS: u64 = 24 * 3600 * 1000;
/// Two nodes that lack at most so many entries of each other's shards have caught up.
const BEHIND_ENTRIES: u64 = 100;
/// A process that is restarted is away for up to so long, in milliseconds.
const AWAY_MS_MAX: u64 = 1_500;
/// Marks the number of a request for a certificate, as opposed to an application.
const CERTIFY: u64 = 0x80;
/// Separates the operators' random stream from the world's.
const STREAM: u64 = 0x6f70_7321;

/// All operators.
pub struct Operators {
    tasks: Vec<Task>,
    rng: Rng,
}

/// A chore and how far it is.
#[derive(Clone)]
struct Task {
    chore: Chore,
    state: State,
}

#[derive(Clone)]
enum State {
    Joining(Joining),
    Leaving(NodeId),
    Upgrading(Upgrading),
    /// The archivist has not started.
    Backup,
    Gateway(Phase),
    /// The restorer has not ended.
    Restore,
    /// The auditor has not started.
    Audit,
    /// No quota or privacy rule has been set yet.
    Policies,
    Done,
}

/// A new node on its way into the cluster.
#[derive(Clone)]
struct Joining {
    node: NodeId,
    /// Its join token, if it uses one.
    token: Option<Token>,
    /// The data directories that apply as the node: two if the machine was cloned with its join token.
    directories: Vec<u64>,
    /// Which of them were refused for good.
    refused: Vec<bool>,
    /// The directory that was admitted.
    member: Option<u64>,
    /// Whether they still ask for certificates, each for a key of its own, before they apply.
    enrols: bool,
    /// The one that was allowed a certificate.
    certified: Option<u64>,
}

/// A cluster on its way to a later version.
#[derive(Clone)]
struct Upgrading {
    /// Whether a node is restarted though others miss something.
    careless: bool,
    /// This many checks after the command to raise the cluster version, one node is downgraded to the earlier release.
    regrets: Option<u64>,
}

impl Operators {
    /// The operators of a plan.
    pub fn new(plan: &Plan) -> Operators {
        let rng = Rng::new(plan.seed ^ STREAM);
        let task = |chore: &Chore| Task { chore: *chore, state: State::of(chore) };
        Operators { tasks: plan.upkeep.chores.iter().map(task).collect(), rng }
    }
}

impl State {
    fn of(chore: &Chore) -> State {
        let mut rng = Rng::new(chore.dice);
        match chore.work {
            Work::Join(node) => {
                let mut secret = [0; TOKEN_SECRET_BYTES];
                secret.iter_mut().for_each(|byte| *byte = rng.next_u64() as u8);
                let token = (!rng.one_in(3)).then(|| Token::new(node.0, "sim", secret));
                let copies = if token.is_some() && rng.one_in(2) { 2 } else { 1 };
                let directories = (0..copies).map(|_| rng.next_u64() | 1).collect();
                let (refused, enrols) = (vec![false; copies], token.is_some());
                State::Joining(Joining { node, token, directories, refused, member: None, enrols, certified: None })
            }
            Work::Backup => State::Backup,
            Work::Leave(node) => State::Leaving(node),
            Work::Restore => State::Restore,
            Work::Audit => State::Audit,
            Work::Policies => State::Policies,
            Work::Gateway => State::Gateway(Phase::draw(&mut rng)),
            Work::Upgrade => {
                let regrets = (!rng.one_in(3)).then(|| rng.below(6));
                State::Upgrading(Upgrading { careless: rng.one_in(2), regrets })
            }
        }
    }
}

impl Joining {
    /// The positions of the data directories that are neither admitted nor finally refused.
    fn applies(&self) -> impl Iterator<Item = usize> {
        let all = self.directories.iter().zip(&self.refused).enumerate();
        all.filter(|(_, (directory, refused))| !**refused && self.member != Some(**directory)).map(|(place, _)| place)
    }
}

impl World {
    /// Operators begin, if there are any.
    pub(super) fn employ(&mut self) {
        if !self.operators.tasks.is_empty() {
            self.after(LOOK, Event::Operate);
        }
    }

    /// A task that is not done; `None` once all are.
    pub fn undone(&self) -> Option<String> {
        let open = self.operators.tasks.iter().find(|task| !matches!(task.state, State::Done));
        open.map(|task| format!("operators wait: {}", task.chore.work))
    }

    /// Advances each task whose start time has come.
    pub(super) fn operate(&mut self) {
        for number in 0..self.operators.tasks.len() {
            let Task { chore, state } = self.operators.tasks[number].clone();
            if self.elapsed() < chore.at {
                continue;
            }
            let state = match state {
                State::Joining(joining) => self.join(joining),
                State::Leaving(node) => self.let_go(node),
                State::Backup => {
                    self.archive();
                    State::Done
                }
                State::Upgrading(upgrading) => self.upgrade(upgrading),
                State::Gateway(phase) => {
                    self.tend_gateway(phase, &mut Rng::new(chore.dice)).map_or(State::Done, State::Gateway)
                }
                State::Restore if self.employ_restorer(chore.dice) => State::Done,
                State::Restore => State::Restore,
                State::Policies => {
                    self.change_quota(chore.dice);
                    self.change_privacy_rule(!chore.dice);
                    State::Done
                }
                State::Audit => {
                    self.employ_auditor(chore.dice);
                    State::Done
                }
                State::Done => continue,
            };
            if matches!(state, State::Done) {
                self.note(format!("operators: {}: done", chore.work));
            }
            self.operators.tasks[number].state = state;
            self.apply(number);
        }
        if self.undone().is_some() {
            self.after(LOOK, Event::Operate);
        }
    }

    /// Any node that runs.
    fn anybody(&mut self) -> Option<NodeId> {
        let living = self.living();
        choose(&mut self.operators.rng, &living)
    }

    /// Submits an admin command through any node, and drops its answer.
    pub(super) fn suggest(&mut self, command: &AdminCommand) {
        if let Some(by) = self.anybody() {
            self.suggest_at(by, command);
        }
    }

    /// A new node starts once it is admitted. The task is done when any clone with its join token has been refused.
    fn join(&mut self, mut joining: Joining) -> State {
        let map = self.map();
        let id = joining.node;
        match &joining.token {
            Some(token) if !self.has_invited(&joining) => {
                let (node, digest) = (id.0, token.digest());
                self.suggest(&AdminCommand::Invite { node, digest, ttl_ms: TOKEN_TTL_MS, renew: true, ca: None });
            }
            None if map.nodes.contains_key(&id.0) => joining.member = joining.directories.first().copied(),
            _ => {}
        }
        if joining.member.is_none() {
            return State::Joining(joining);
        }
        if !self.nodes.contains_key(&id) {
            self.switch_on(id);
        }
        let takes_part = self.process(id).is_some();
        if takes_part && joining.applies().next().is_none() {
            self.counts.hit(Kind::Join);
            return State::Done;
        }
        State::Joining(joining)
    }

    /// Whether the cluster knows a node's join token.
    fn has_invited(&self, joining: &Joining) -> bool {
        let Some(token) = &joining.token else { return true };
        self.map().admission.tokens.get(&joining.node.0).is_some_and(|known| known.digest == token.digest())
    }

    /// Creates the machine of a new node, which fetches its first cluster map itself.
    fn switch_on(&mut self, id: NodeId) {
        let rng = &mut self.operators.rng;
        let program = pick(rng, &[ClusterVersion::LATEST, self.plan.upkeep.begins]);
        // Clock errors were already counted for the initial members.
        let mut slot = Slot::draw(&self.plan.shape, program, rng, &mut Counts::default());
        slot.has_run = true;
        self.nodes.insert(id, slot);
        self.after(Duration::ZERO, Event::Start(id));
    }

    /// Each data directory of a new node applies through any node. Those with a join token wait until the cluster knows it.
    fn apply(&mut self, task: usize) {
        let State::Joining(joining) = self.operators.tasks[task].state.clone() else { return };
        if !self.has_invited(&joining) {
            return;
        }
        let enrols = joining.enrols && self.map().cluster_version.allows(Feature::Identity);
        for place in joining.applies() {
            let Some(by) = self.anybody() else { return };
            let number = (task as u64) << 8 | place as u64;
            if let Some(token) = joining.token.as_ref().filter(|_| enrols) {
                let key = format!("{:064x}", joining.directories[place]);
                let command = AdminCommand::Certify { node: token.node, digest: token.digest(), key };
                self.with(by, None, |node, now, _, out| node.submit_command(number | CERTIFY, &command, now, out));
                continue;
            }
            let asked = self.process(by);
            let record = record(joining.node.0, self.plan.shape.zones);
            let Some(command) = asked.and_then(|by| application(by, &joining, record, place)) else { continue };
            self.with(by, None, |node, now, _, out| node.submit_command(number, &command, now, out));
        }
    }

    /// Handles the cluster's answer to an application.
    pub(super) fn application_answered(&mut self, number: u64, outcome: Result<Reply, Fault>) {
        let (task, place) = ((number >> 8) as usize, (number & (CERTIFY - 1)) as usize);
        let Some(State::Joining(mut joining)) = self.operators.tasks.get(task).map(|task| task.state.clone()) else {
            return;
        };
        let Some(directory) = joining.directories.get(place).copied() else { return };
        let Ok(reply) = outcome else { return };
        if number & CERTIFY != 0 {
            joining.enrols = false;
            let is_allowed = !matches!(reply, Reply::Error(_));
            if is_allowed && *joining.certified.get_or_insert(directory) != directory {
                self.break_rule(format!("the token of {} got certificates for two keys", joining.node));
            }
        } else if let Reply::Error(line) = reply {
            if joining.applies().any(|other| other == place) && Refused::of_line(&line).is_final {
                self.counts.hit(Kind::TokenUsed);
                self.note(format!("a copy of {} is refused", joining.node));
                joining.refused[place] = true;
            }
        } else if joining.member.is_some_and(|member| member != directory) {
            self.break_rule(format!("two data directories were admitted as {}", joining.node));
        } else {
            joining.member = Some(directory);
        }
        self.operators.tasks[task].state = State::Joining(joining);
    }

    /// Drains a node, and removes it as soon as the cluster allows. Earlier attempts are refused.
    fn let_go(&mut self, id: NodeId) -> State {
        let map = self.map();
        if map.nodes.contains_key(&id.0) {
            if !map.draining.contains(&id.0) {
                self.suggest(&AdminCommand::Drain { node: id.0 });
            }
            self.suggest(&AdminCommand::RemoveNode { node: id.0 });
            return State::Leaving(id);
        }
        match self.nodes.get(&id) {
            // It learns of its removal by itself.
            Some(slot) if slot.process.is_some() || slot.disks.identity.is_some() => State::Leaving(id),
            // With empty disks it would apply as a new node.
            Some(_) => {
                self.switch_off(id);
                State::Done
            }
            None => State::Done,
        }
    }

    /// Restarts the next node with the later release, and raises the cluster version once all run it.
    fn upgrade(&mut self, mut upgrading: Upgrading) -> State {
        let map = self.map();
        let running = self.nodes.iter().filter(|(_, slot)| !slot.paused);
        let found = running.filter_map(|(id, slot)| Some((id.0, self.found(slot.program, slot.process.as_ref()?))));
        let found = found.filter(|(id, _)| map.nodes.contains_key(id)).collect();
        let advice = advise(&map, &found, &program(ClusterVersion::LATEST));
        if let Some(next) = advice.outdated.first() {
            if upgrading.careless || advice.obstacles.is_empty() {
                self.restart(NodeId(*next), ClusterVersion::LATEST);
            }
            return State::Upgrading(upgrading);
        }
        if found.len() < map.nodes.len() {
            return State::Upgrading(upgrading);
        }
        if map.cluster_version < ClusterVersion::LATEST {
            self.suggest(&AdminCommand::Raise { level: ClusterVersion::LATEST });
        } else if upgrading.regrets.is_none() {
            self.counts.hit(Kind::VersionRaised);
            return State::Done;
        }
        upgrading.regrets = match upgrading.regrets {
            Some(0) => {
                if let Some(id) = self.anybody() {
                    self.restart(id, self.plan.upkeep.begins);
                }
                None
            }
            regrets => regrets.map(|looks| looks - 1),
        };
        State::Upgrading(upgrading)
    }

    /// A node as the operator of an upgrade finds it.
    fn found(&self, cluster_version_max: ClusterVersion, process: &SimNode) -> Found {
        let table = process.table();
        let leads = table.shards.values().filter(|shard| shard.leader().is_some_and(|id| process.is(id)));
        let lags = |shard: &ShardId| {
            let handle = &table.shards[shard];
            handle.local.is_some() && handle.applied() + BEHIND_ENTRIES < self.invariants.committed(*shard)
        };
        Found {
            program: program(cluster_version_max),
            ready: process.is_intact(),
            leads: leads.map(|shard| shard.id.0).collect(),
            behind: table.shards.keys().filter(|shard| lags(shard)).map(|shard| shard.0).collect(),
        }
    }

    /// Restarts a node with another release.
    fn restart(&mut self, id: NodeId, program: ClusterVersion) {
        self.note(format!("operators: {id} is restarted with a program for cluster version {program}"));
        self.run_program(id, program);
        let away = Duration::from_millis(1 + self.operators.rng.below(AWAY_MS_MAX));
        self.kill(id, away);
    }
}

/// The admin command that a node submits for one of a new node's data directories.
fn application(by: &SimNode, joining: &Joining, record: NodeRecord, place: usize) -> Option<AdminCommand> {
    let Joining { node, token, directories, .. } = joining;
    let directory = *directories.get(place)?;
    let applicant = Applicant { node: node.0, record, directory, token: token.clone() };
    applicant.order(by.table().map.nodes.get(&node.0), by.hears(*node)).ok()?
}

/// The release that supports cluster versions up to this one.
fn program(cluster_version_max: ClusterVersion) -> Program {
    Program { version: format!("0.{cluster_version_max}.0"), cluster_version_max }
}
