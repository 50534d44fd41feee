//! A client that restores one namespace after another until the faults end, through any node, as `polder backup restore` does. It also
//! repeats old parts, moves the hidden shard's leadership, writes to the namespace that is taken over, and sometimes disappears.
//!
//! The rules:
//! - A replica that may be read holds exactly the records of all parts, applied once and in order.
//! - A shard never asks for a part that it has confirmed, nor for one that was not sent.
//! - An acknowledged write to the namespace survives the restore.
//! - A shard that a standby's follower has claimed takes no part or claim of an earlier one.
//! - Every restore ends.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::machines::Machines;
use crate::fault::Kind;
use crate::invariants::backups::apply;
use crate::node::Waiter;
use bytes::Bytes;
use cluster::{
    AdminCommand, ClusterMap, Control, Feature, Inheritance, Layout, LegalHold, NamespacePlan, NamespaceSettings,
    RestoreChange, RestoreMessage, RestorePlan, RestorePublication, RestoreStep, Retention, Work,
};
use command::{Command, Fault, Reply};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, Rng, ShardId, WallMs};
use storage::{Batch, Op};

const INTERVAL: Duration = Duration::from_millis(10);
/// A request without an answer is sent again after this time.
const RESEND: Duration = Duration::from_millis(300);
const TIMEOUT_MS: u64 = 2_000;
const PARTS: u64 = 24;
const EPOCH: u32 = 2;
/// The restored records: parts of a collection in a keyspace that no database uses.
const PREFIX: [u8; 2] = [state::records::Kind::Sub as u8, 0x7f];
/// Requests whose answer does not matter have this number, and the write of round `n` has `WRITE + n`.
const IGNORED: u64 = 0;
const WRITE: u64 = 1 << 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    Create,
    Begin,
    Load,
    /// Takes the shard over, as the promotion of a standby does.
    Claim,
    Finish,
    Seal,
    Publish,
    /// Waits for the restore to time out.
    Abandon,
    Read,
    Delete,
}

/// One restore.
#[derive(Clone, Copy)]
struct Round {
    number: u64,
    stage: Stage,
    /// The stage in which the client disappears, and the one in which the namespace is written to.
    vanishes_in: Option<Stage>,
    writes_in: Option<Stage>,
    is_written: bool,
    /// The restore and its shard, once that has formed.
    hidden: Option<(u32, ShardId)>,
    /// The shard of the empty namespace that is taken over.
    replaced: Option<ShardId>,
    next_part: u64,
    /// The highest part that was sent.
    furthest_part: u64,
    /// The parts before this one are durable.
    confirmed: u64,
    finished_at: u64,
    claims: bool,
}

/// The client's state.
pub struct Restorer {
    rng: Rng,
    /// `None` once it has ended.
    round: Option<Round>,
    /// The number of the latest request, and until when its answer is awaited.
    request: (u64, Mono),
}

fn key(number: u64) -> Bytes {
    [&PREFIX[..], &[number as u8]].concat().into()
}

/// Each part changes what earlier ones wrote.
fn part(number: u64) -> Batch {
    let value = Bytes::from(number.to_string());
    let mut ops = vec![Op::Put(key(0), value.clone()), Op::Put(key(number + 1), value)];
    ops.extend((number % 5 == 4).then(|| Op::DeleteRange(key(number - 2), key(number))));
    Batch { ops }
}

fn model() -> BTreeMap<Bytes, Bytes> {
    let mut records = BTreeMap::new();
    (0..PARTS).for_each(|number| apply(&mut records, &part(number)));
    records
}

pub(super) fn message(step: RestoreStep, payload: Bytes) -> Work {
    Work::Control(Control::Restore(Box::new(RestoreMessage { step, payload })))
}

/// The part behind the last is empty, and only waits for that.
fn load(number: u64) -> Work {
    let mut records = Vec::new();
    if number < PARTS {
        part(number).encode(&mut records);
    }
    message(RestoreStep::Load { part: number }, records.into())
}

/// What the follower before a claim may still send.
fn superseded_request(rng: &mut Rng) -> Work {
    let mut records = Vec::new();
    part(PARTS).encode(&mut records);
    let claim = RestoreStep::Claim { epoch: EPOCH - 1, parts: PARTS };
    message(if rng.one_in(2) { claim } else { RestoreStep::Load { part: PARTS } }, records.into())
}

fn command(line: &'static str) -> Work {
    Work::Single(Command::parse(line.split(' ').map(Bytes::from).collect()).expect("the commands here are valid"))
}

impl Round {
    fn draw(number: u64, rng: &mut Rng) -> Round {
        let takes_over = rng.one_in(2);
        let mut sometimes = |one_in, stages: [Stage; 2]| rng.one_in(one_in).then(|| stages[rng.below(2) as usize]);
        Round {
            number,
            stage: if takes_over { Stage::Create } else { Stage::Begin },
            vanishes_in: sometimes(6, [Stage::Finish, Stage::Publish]),
            writes_in: sometimes(2, [Stage::Load, Stage::Publish]).filter(|_| takes_over),
            is_written: false,
            hidden: None,
            replaced: None,
            next_part: 0,
            furthest_part: 0,
            confirmed: 0,
            finished_at: 0,
            claims: false,
        }
    }

    fn name(&self) -> String {
        format!("restored-{}", self.number)
    }

    fn serving(&self, map: &ClusterMap) -> Option<ShardId> {
        let (id, _) = map.namespace(&self.name()).filter(|(id, _)| map.is_ready(*id))?;
        map.shards_of(id).next().map(|(shard, _)| shard)
    }

    /// Moves on as far as the cluster map tells.
    fn follow(&mut self, map: &ClusterMap) {
        if self.stage == Stage::Create && self.serving(map).is_some() {
            (self.stage, self.replaced) = (Stage::Begin, self.serving(map));
        }
        if let (Stage::Begin, Some((id, _))) = (self.stage, map.restore_of_request(self.number))
            && let Some((shard, _)) = map.restore_shards(id).find(|(_, shard)| shard.forming.is_none())
        {
            (self.stage, self.hidden) = (Stage::Load, Some((id, shard)));
            self.claims = self.number % 2 == 1 && map.cluster_version.allows(Feature::Standbys);
        }
        if self.vanishes_in == Some(self.stage) {
            self.stage = Stage::Abandon;
        }
        if self.stage < Stage::Read && self.hidden.is_some_and(|(id, _)| map.has_restore_ended(id)) {
            self.stage = if self.is_written { Stage::Read } else { Stage::Delete };
        }
    }

    fn request(&self, map: &ClusterMap) -> Option<(ShardId, Work)> {
        let (name, layout, settings) = (self.name(), Layout::Colocated, NamespaceSettings::default());
        let admin = |command: AdminCommand| Some((ShardId::SYSTEM, Work::Control(command.into())));
        let step = |shard, step| Some((shard, message(step, Bytes::new())));
        match (self.stage, self.hidden) {
            (Stage::Create, _) => admin(AdminCommand::CreateNamespace { name, layout, shards: None, settings }),
            (Stage::Begin, _) => {
                let (first_slots, retention) = (vec![0], Retention::default());
                let namespaces = vec![NamespacePlan {
                    name,
                    layout,
                    first_slots,
                    settings,
                    retention,
                    initial_shards: 1,
                    privacy: None,
                }];
                let (request_id, timeout_ms) = (self.number, TIMEOUT_MS);
                let plan =
                    RestorePlan { request_id, time_ms: 0, timeout_ms, replace: false, namespaces, policies: None };
                admin(RestoreChange::Begin(Box::new(plan)).into())
            }
            (Stage::Load, Some((_, shard))) => Some((shard, load(self.next_part))),
            (Stage::Claim, Some((_, shard))) => step(shard, RestoreStep::Claim { epoch: EPOCH, parts: PARTS }),
            (Stage::Finish, Some((_, shard))) => {
                let parts = if self.claims { RestoreMessage::first_part(EPOCH) } else { PARTS };
                step(shard, RestoreStep::Finish { parts, time_ms: 0, replaced_revision: 0 })
            }
            (Stage::Seal, Some((restore, _))) => step(self.replaced?, RestoreStep::Seal { restore, replace: false }),
            (Stage::Publish, Some((restore, shard))) => {
                let (finished, sealed) =
                    (vec![(shard.0, self.finished_at)], self.replaced.iter().map(|old| old.0).collect());
                let inheritance =
                    (self.claims && self.number > 1).then(|| inheritance(map, &name)).flatten().map(Box::new);
                let publication = RestorePublication { restore, finished, sealed, inheritance };
                step(ShardId::SYSTEM, RestoreStep::Publish { publication, users: None })
            }
            (Stage::Read, _) => Some((self.serving(map)?, command("GET written"))),
            (Stage::Delete, _) => admin(AdminCommand::DeleteNamespace { name }),
            _ => None,
        }
    }

    /// Takes the answer to the latest request.
    fn answered(&mut self, reply: &Reply) -> Result<(), String> {
        match (self.stage, reply) {
            (Stage::Load, Reply::Integer(next)) => {
                let (next, sent) = (next.unsigned_abs(), self.next_part);
                self.furthest_part = self.furthest_part.max(sent);
                // A shard loses no confirmed part, and has none that was never sent.
                if next < self.confirmed || next > (self.furthest_part + 1).min(PARTS) {
                    return Err(format!(
                        "after part {sent} the shard asks for {next}; {} were confirmed",
                        self.confirmed
                    ));
                }
                (self.next_part, self.confirmed) = (next, self.confirmed.max(next.min(sent)));
                if self.confirmed == PARTS {
                    self.stage = if self.claims { Stage::Claim } else { Stage::Finish };
                }
            }
            (Stage::Claim, Reply::Integer(_)) => self.stage = Stage::Finish,
            (Stage::Finish, Reply::Integer(index @ 1..)) => {
                self.finished_at = index.unsigned_abs();
                self.stage = if self.replaced.is_some() { Stage::Seal } else { Stage::Publish };
            }
            (Stage::Load | Stage::Finish, Reply::Error(line)) => return Err(format!("the shard answers {line}")),
            (Stage::Seal, Reply::Integer(_)) => self.stage = Stage::Publish,
            (Stage::Seal, Reply::Null) => self.stage = Stage::Abandon,
            (Stage::Read, Reply::Null) => return Err("an acknowledged write to its namespace is gone".to_owned()),
            (Stage::Read, Reply::Bulk(_)) => self.stage = Stage::Delete,
            _ => {}
        }
        Ok(())
    }

    /// Checks what the replicas of the restored shard would serve.
    fn check_replicas(&self, is_over: bool, nodes: &Machines, out: &mut Actions) {
        let Some((_, shard)) = self.hidden else { return };
        let served = |slot: &super::Slot| slot.process.as_ref()?.served_records(shard, &PREFIX);
        let mut replicas = nodes.iter().filter_map(|(id, slot)| Some((*id, served(slot)?)));
        if let Some((node, records)) = replicas.find(|(_, records)| self.stage < Stage::Publish || *records != model())
        {
            out.break_rule(format!(
                "{node} would serve {} records of {shard} in the stage {:?}",
                records.len(),
                self.stage
            ));
        }
        out.count(Kind::Restore, u64::from(is_over && self.finished_at > 0));
    }
}

/// That of a backup with legal holds in the restored namespace and in a deleted one.
fn inheritance(map: &ClusterMap, restored: &str) -> Option<Inheritance> {
    let (deleted, time, settings) = ("deleted", WallMs(1), NamespaceSettings::default());
    let create =
        AdminCommand::CreateNamespace { name: deleted.into(), layout: Layout::Colocated, shards: None, settings };
    let delete = AdminCommand::DeleteNamespace { name: deleted.into() };
    let mut backup = map.after(&create).ok()??.after_at(&delete, time).ok()??;
    let hold = |name: &str| LegalHold {
        pseudonym: privacy::Pseudonym(1).to_string(),
        reason: "litigation".to_owned(),
        namespace: Some(name.to_owned()),
        is_locked: false,
        is_orphaned: name == deleted,
    };
    backup.privacy.holds = BTreeMap::from([(1, hold(deleted)), (2, hold(restored))]);
    Some(Inheritance::default().with_users(&backup, time).with_deletions(&backup, time))
}

impl Restorer {
    pub fn start(dice: u64, now: Mono, out: &mut Actions) -> Restorer {
        out.set_timer(INTERVAL, Timer::Restore);
        let mut rng = Rng::new(dice);
        let round = Some(Round::draw(1, &mut rng));
        Restorer { rng, round, request: (IGNORED, now) }
    }

    /// Whether the last round is over, and no restore runs.
    pub fn has_ended(&self, nodes: &Machines) -> bool {
        self.round.is_none() && nodes.map().restores.is_empty()
    }

    /// One step of the restorer.
    pub fn step(&mut self, scene: &Scene<'_>, out: &mut Actions) {
        let (map, now, healed) = (scene.nodes.map(), scene.now, scene.is_healed);
        let Restorer { rng, round: current, request } = self;
        let Some(round) = current else { return };
        let before = round.stage;
        round.follow(&map);
        if round.stage != before {
            *request = (request.0 + 1, now);
        }
        let (seen, mut sent) = (*round, Vec::new());
        let is_over = seen.stage == Stage::Delete && map.namespace(&seen.name()).is_none();
        if is_over || (healed && seen.stage <= Stage::Begin) {
            *current = (!healed).then(|| Round::draw(seen.number + 1, rng));
            *request = (request.0 + 1, now);
        } else if let Some((old, _)) = seen.replaced.zip(round.writes_in.take_if(|stage| *stage == seen.stage)) {
            sent.push((WRITE + seen.number, old, command("SET written yes")));
        } else if now >= request.1 && map.cluster_version.allows(Feature::Backups) {
            *request = (request.0 + 1, now + RESEND);
            sent.extend(seen.request(&map).map(|(shard, work)| (request.0, shard, work)));
        }
        if let Some((id, _)) =
            map.restore_of_request(seen.number).filter(|_| seen.stage < Stage::Abandon && rng.one_in(10))
        {
            sent.push((IGNORED, ShardId::SYSTEM, message(RestoreStep::Renew(id), Bytes::new())));
        }
        if let Some((_, shard)) =
            seen.hidden.filter(|_| seen.confirmed > 0 && seen.stage < Stage::Abandon && rng.one_in(8))
        {
            sent.push((IGNORED, shard, load(rng.below(seen.confirmed))));
        }
        if let Some((_, shard)) = seen.hidden.filter(|_| seen.claims && seen.stage == Stage::Finish && rng.one_in(2)) {
            sent.push((IGNORED, shard, superseded_request(rng)));
        }
        let (dice, moves_leader) = (rng.next_u64() as usize, rng.one_in(10));
        let running = scene.nodes.unpaused();
        for ((number, shard, work), by) in sent.into_iter().zip(running.iter().cycle().skip(dice % 16)) {
            out.call(*by, None, move |node, now, _, out| node.submit(shard, work, Waiter::Restorer(number), now, out));
        }
        // Faults alone seldom let a replica lead, follow and lead again within one restore.
        if let Some((_, shard)) = seen.hidden.filter(|_| seen.stage == Stage::Load && moves_leader && !healed)
            && let Some(&to) = running.iter().cycle().nth(dice / 16 % 16)
        {
            for by in &running {
                out.call(*by, None, move |node, _, _, out| node.transfer_leadership(shard, to, out));
            }
        }
        out.then(move |_, scene, out| seen.check_replicas(is_over, scene.nodes, out));
        out.set_timer(INTERVAL, Timer::Restore);
    }

    /// The answer to a request of the restorer.
    pub fn answered(&mut self, number: u64, answer: Result<Reply, Fault>, now: Mono, out: &mut Actions) {
        let Restorer { round: Some(round), request, .. } = self else { return };
        round.is_written |= number == WRITE + round.number && answer == Ok(Reply::OK);
        let Some(reply) = answer.ok().filter(|_| number == request.0) else { return };
        // Changes of the cluster map show in the map, and are repeated at leisure.
        if matches!(round.stage, Stage::Load | Stage::Claim | Stage::Finish | Stage::Seal | Stage::Read) {
            *request = (number + 1, now);
        }
        if let Err(why) = round.answered(&reply) {
            let name = round.name();
            out.break_rule(format!("the restore of {name}: {why}"));
        }
    }
}
