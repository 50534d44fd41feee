//! Operators carry out the plan's tasks, and retry until each is done: nodes join, nodes are drained and removed, and
//! all are restarted with a later release. They send their admin commands to any running node, as they would over HTTP.

use super::Slot;
use super::actions::{Action, Actions, Scene};
use super::actors::{Actors, Timer};
use super::gateway_node::Phase;
use super::machines::Machines;
use crate::fault::{Counts, Kind};
use crate::invariants::Invariants;
use crate::node::{SimNode, record};
use crate::plan::Plan;
use crate::random::{choose, pick};
use crate::upkeep::{Chore, Work};
use cluster::upgrade::{Found, Program, advise};
use cluster::{
    AdminCommand, Applicant, ClusterMap, ClusterVersion, Feature, NodeRecord, Refused, TOKEN_SECRET_BYTES, Token,
};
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
    Gateway(Phase),
    /// Another actor does the chore. The task is done once that has started, or for a restorer once it has ended.
    Delegated,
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

    /// Operators begin, if there are any.
    pub fn start(&self, out: &mut Actions) {
        if !self.tasks.is_empty() {
            out.set_timer(LOOK, Timer::Operate);
        }
    }

    /// A task that is not done; `None` once all are.
    pub fn undone(&self) -> Option<String> {
        let open = self.tasks.iter().find(|task| !matches!(task.state, State::Done));
        open.map(|task| format!("operators wait: {}", task.chore.work))
    }

    /// Advances one task after the other.
    pub fn step(&self, out: &mut Actions) {
        for number in 0..self.tasks.len() {
            out.then(move |actors, scene, out| advance(actors, number, scene, out));
        }
        out.then(|actors, _, out| {
            if actors.operators.undone().is_some() {
                out.set_timer(LOOK, Timer::Operate);
            }
        });
    }

    /// Stores the state of a task. The data directories of a new node then apply, those with a join token once the cluster knows it.
    fn record(&mut self, task: usize, state: State, scene: &Scene<'_>, out: &mut Actions) {
        if matches!(state, State::Done) {
            out.note(format!("operators: {}: done", self.tasks[task].chore.work));
        }
        self.tasks[task].state = state.clone();
        let State::Joining(joining) = state else { return };
        let map = scene.nodes.map();
        if joining.is_invited(&map) {
            let enrols = joining.enrols && map.cluster_version.allows(Feature::Identity);
            self.apply(task, Joining { enrols, ..joining }, 0, scene, out);
        }
    }

    /// Any node that runs.
    fn anybody(&mut self, nodes: &Machines) -> Option<NodeId> {
        choose(&mut self.rng, &nodes.living())
    }

    /// A new node starts once it is admitted. The task is done when any clone with its join token has been refused.
    fn join(&mut self, joining: Joining, scene: &Scene<'_>, out: &mut Actions) -> State {
        let id = joining.node;
        if joining.member.is_none() {
            return State::Joining(joining);
        }
        if !scene.nodes.contains_key(&id) {
            self.switch_on(id, scene.plan, out);
        }
        let takes_part = scene.nodes.process(id).is_some();
        if takes_part && joining.applies().next().is_none() {
            out.hit(Kind::Join);
            return State::Done;
        }
        State::Joining(joining)
    }

    /// Creates the machine of a new node, which fetches its first cluster map itself.
    fn switch_on(&mut self, id: NodeId, plan: &Plan, out: &mut Actions) {
        let program = pick(&mut self.rng, &[ClusterVersion::LATEST, plan.upkeep.begins]);
        // Clock errors were already counted for the initial members.
        let mut slot = Slot::draw(&plan.shape, program, &mut self.rng, &mut Counts::default());
        slot.has_run = true;
        out.push(Action::SwitchOn(id, Box::new(slot)));
    }

    /// The data directories of a new node, from position `first` on, each apply through any node.
    fn apply(&mut self, task: usize, joining: Joining, first: usize, scene: &Scene<'_>, out: &mut Actions) {
        let Some(place) = joining.applies().find(|place| *place >= first) else { return };
        let Some(by) = self.anybody(scene.nodes) else { return };
        let number = (task as u64) << 8 | place as u64;
        let request = if let Some(token) = joining.token.as_ref().filter(|_| joining.enrols) {
            let key = format!("{:064x}", joining.directories[place]);
            Some((number | CERTIFY, AdminCommand::Certify { node: token.node, digest: token.digest(), key }))
        } else {
            let record = record(joining.node.0, scene.plan.shape.zones);
            scene
                .nodes
                .process(by)
                .and_then(|by| application(by, &joining, record, place))
                .map(|command| (number, command))
        };
        if let Some((number, command)) = request {
            out.call(by, None, move |node, now, _, out| node.submit_command(number, &command, now, out));
        }
        out.then(move |actors, scene, out| actors.operators.apply(task, joining, place + 1, scene, out));
    }

    /// Handles the cluster's answer to an application.
    pub fn answered(&mut self, number: u64, outcome: Result<Reply, Fault>, out: &mut Actions) {
        let (task, place) = ((number >> 8) as usize, (number & (CERTIFY - 1)) as usize);
        let Some(State::Joining(mut joining)) = self.tasks.get(task).map(|task| task.state.clone()) else {
            return;
        };
        let Some(directory) = joining.directories.get(place).copied() else { return };
        let Ok(reply) = outcome else { return };
        if number & CERTIFY != 0 {
            joining.enrols = false;
            let is_allowed = !matches!(reply, Reply::Error(_));
            if is_allowed && *joining.certified.get_or_insert(directory) != directory {
                out.break_rule(format!("the token of {} got certificates for two keys", joining.node));
            }
        } else if let Reply::Error(line) = reply {
            if joining.applies().any(|other| other == place) && Refused::of_line(&line).is_final {
                out.hit(Kind::TokenUsed);
                out.note(format!("a copy of {} is refused", joining.node));
                joining.refused[place] = true;
            }
        } else if joining.member.is_some_and(|member| member != directory) {
            out.break_rule(format!("two data directories were admitted as {}", joining.node));
        } else {
            joining.member = Some(directory);
        }
        self.tasks[task].state = State::Joining(joining);
    }

    /// Restarts the next node with the later release, and raises the cluster version once all run it.
    fn upgrade(&mut self, mut upgrading: Upgrading, scene: &Scene<'_>, out: &mut Actions) -> State {
        let map = scene.nodes.map();
        let running = scene.nodes.iter().filter(|(_, slot)| !slot.paused);
        let found = running
            .filter_map(|(id, slot)| Some((id.0, found(scene.invariants, slot.program, slot.process.as_ref()?))));
        let found = found.filter(|(id, _)| map.nodes.contains_key(id)).collect();
        let advice = advise(&map, &found, &program(ClusterVersion::LATEST));
        if let Some(next) = advice.outdated.first() {
            if upgrading.careless || advice.obstacles.is_empty() {
                self.restart(NodeId(*next), ClusterVersion::LATEST, out);
            }
            return State::Upgrading(upgrading);
        }
        if found.len() < map.nodes.len() {
            return State::Upgrading(upgrading);
        }
        if map.cluster_version < ClusterVersion::LATEST {
            suggest(AdminCommand::Raise { level: ClusterVersion::LATEST }, out);
        } else if upgrading.regrets.is_none() {
            out.hit(Kind::VersionRaised);
            return State::Done;
        }
        upgrading.regrets = match upgrading.regrets {
            Some(0) => {
                out.then(|actors, scene, out| {
                    if let Some(id) = actors.operators.anybody(scene.nodes) {
                        actors.operators.restart(id, scene.plan.upkeep.begins, out);
                    }
                });
                None
            }
            regrets => regrets.map(|looks| looks - 1),
        };
        State::Upgrading(upgrading)
    }

    /// Restarts a node with another release.
    fn restart(&mut self, id: NodeId, program: ClusterVersion, out: &mut Actions) {
        out.note(format!("operators: {id} is restarted with a program for cluster version {program}"));
        out.push(Action::Install(id, program));
        let away = Duration::from_millis(1 + self.rng.below(AWAY_MS_MAX));
        out.push(Action::Kill(id, away));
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
            Work::Backup | Work::Restore | Work::Audit | Work::Policies => State::Delegated,
            Work::Leave(node) => State::Leaving(node),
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

    /// Whether the cluster knows the node's join token, if it has one.
    fn is_invited(&self, map: &ClusterMap) -> bool {
        let Some(token) = &self.token else { return true };
        map.admission.tokens.get(&self.node.0).is_some_and(|known| known.digest == token.digest())
    }

    /// Registers the join token. Without one, the node is a member as soon as the map lists it.
    fn invite(&mut self, map: &ClusterMap, out: &mut Actions) {
        match &self.token {
            Some(token) if !self.is_invited(map) => {
                let (node, digest) = (self.node.0, token.digest());
                suggest(AdminCommand::Invite { node, digest, ttl_ms: TOKEN_TTL_MS, renew: true, ca: None }, out);
            }
            None if map.nodes.contains_key(&self.node.0) => self.member = self.directories.first().copied(),
            _ => {}
        }
    }
}

/// Advances a task whose start time has come.
fn advance(actors: &mut Actors, number: usize, scene: &Scene<'_>, out: &mut Actions) {
    let Task { chore, state } = actors.operators.tasks[number].clone();
    if scene.elapsed() < chore.at {
        return;
    }
    let state = match state {
        State::Joining(mut joining) => {
            joining.invite(&scene.nodes.map(), out);
            return out.then(move |actors, scene, out| {
                let state = actors.operators.join(joining, scene, out);
                out.then(move |actors, scene, out| actors.operators.record(number, state, scene, out));
            });
        }
        State::Leaving(node) => let_go(node, scene, out),
        State::Upgrading(upgrading) => actors.operators.upgrade(upgrading, scene, out),
        State::Gateway(phase) => {
            phase.advance(&mut Rng::new(chore.dice), scene, out).map_or(State::Done, State::Gateway)
        }
        State::Delegated if actors.start(chore.work, chore.dice, scene, out) => State::Done,
        State::Delegated => State::Delegated,
        State::Done => return,
    };
    out.then(move |actors, scene, out| actors.operators.record(number, state, scene, out));
}

/// Submits an admin command through any node, and drops its answer.
pub fn suggest(command: AdminCommand, out: &mut Actions) {
    out.then(move |actors, scene, out| {
        if let Some(by) = actors.operators.anybody(scene.nodes) {
            out.suggest(by, command);
        }
    });
}

/// Drains a node, and removes it as soon as the cluster allows. Earlier attempts are refused.
fn let_go(id: NodeId, scene: &Scene<'_>, out: &mut Actions) -> State {
    let map = scene.nodes.map();
    if map.nodes.contains_key(&id.0) {
        if !map.draining.contains(&id.0) {
            suggest(AdminCommand::Drain { node: id.0 }, out);
        }
        suggest(AdminCommand::RemoveNode { node: id.0 }, out);
        return State::Leaving(id);
    }
    match scene.nodes.get(&id) {
        // It learns of its removal by itself.
        Some(slot) if slot.process.is_some() || slot.disks.identity.is_some() => State::Leaving(id),
        // With empty disks it would apply as a new node.
        Some(_) => {
            out.push(Action::SwitchOff(id));
            State::Done
        }
        None => State::Done,
    }
}

/// A node as the operator of an upgrade finds it.
fn found(invariants: &Invariants, cluster_version_max: ClusterVersion, process: &SimNode) -> Found {
    let table = process.table();
    let leads = table.shards.values().filter(|shard| shard.leader().is_some_and(|id| process.is(id)));
    let lags = |shard: &ShardId| {
        let handle = &table.shards[shard];
        handle.local.is_some() && handle.applied() + BEHIND_ENTRIES < invariants.committed(*shard)
    };
    Found {
        program: program(cluster_version_max),
        ready: process.is_intact(),
        leads: leads.map(|shard| shard.id.0).collect(),
        behind: table.shards.keys().filter(|shard| lags(shard)).map(|shard| shard.0).collect(),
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
