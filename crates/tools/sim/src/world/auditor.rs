//! An auditor turns the audit log on for all writes. Until the faults end, it then submits admin commands, queues events and fetches
//! checkpoints through any node. `invariants::audit` judges the result.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::machines::Machines;
use crate::fault::Kind;
use crate::invariants::Broken;
use crate::invariants::audit::{self as checker, AuditClaims};
use crate::random::choose;
use audit::{Outcome, Page, Ticket};
use cluster::{AdminCommand, AuditChange, AuditRule, Feature};
use command::{Fault, Reply};
use std::time::Duration;
use stdx::{NodeId, Rng, ShardId};

/// How often it acts: often enough that some request is in flight when a leader dies.
const INTERVAL: Duration = Duration::from_millis(30);
/// One step in so many submits a command, and as many fetch a checkpoint. Each accepted command takes one of the 64 audit rules.
const ONE_IN: u64 = 12;

/// The auditor's state.
pub struct Auditor {
    rng: Rng,
    next_number: u64,
    /// The events that are not known to be committed: number, node, incarnation and ticket.
    queued: Vec<(u64, NodeId, u64, Ticket)>,
    claims: AuditClaims,
}

fn add_rule(keys: String, writes: bool) -> AdminCommand {
    AdminCommand::Audit { change: AuditChange::AddRule(AuditRule { namespace: None, keys, reads: false, writes }) }
}

impl Auditor {
    pub fn start(dice: u64, out: &mut Actions) -> Auditor {
        out.set_timer(INTERVAL, Timer::Audit);
        Auditor { rng: Rng::new(dice), next_number: 0, queued: Vec::new(), claims: AuditClaims::default() }
    }

    /// One step of the auditor.
    pub fn step(&mut self, scene: &Scene<'_>, out: &mut Actions) {
        self.queued.retain(|(number, node, incarnation, ticket)| {
            let process = scene.nodes.incarnation(*node, *incarnation);
            let is_written = process.is_some_and(|process| process.has_written(*ticket));
            self.claims.written.extend(is_written.then_some(*number));
            process.is_some() && !is_written
        });
        let running = scene.nodes.unpaused();
        let by = choose(&mut self.rng, &running);
        let (number, choice) = (self.next_number, self.rng.below(ONE_IN));
        self.next_number += 1;
        if !scene.is_healed || !self.queued.is_empty() {
            out.set_timer(INTERVAL, Timer::Audit);
        }
        if let Some(by) = by.filter(|_| !scene.is_healed) {
            self.act_through(by, number, choice, scene.nodes, out);
        }
    }

    fn act_through(&mut self, by: NodeId, number: u64, choice: u64, nodes: &Machines, out: &mut Actions) {
        let slot = &nodes[&by];
        let Some(process) = &slot.process else { return };
        let map = process.table().map.clone();
        match choice {
            _ if !map.cluster_version.allows(Feature::Audit) => {}
            0 if !map.audit.enabled => out.suggest(by, add_rule("*".into(), true)),
            _ if !map.audit.enabled => {}
            0 => {
                // A rule that selects nothing is refused.
                let command = add_rule(checker::name(number), !self.rng.one_in(4));
                self.claims.commands.insert(number, None);
                out.call(by, None, move |node, now, _, out| {
                    node.audited_command(number, command, &checker::event(number), now, out)
                });
            }
            1 => out.call(by, None, move |node, now, _, out| node.request_checkpoint(number, now, out)),
            _ => self
                .queued
                .extend(process.record(checker::event(number)).map(|ticket| (number, by, slot.incarnation, ticket))),
        }
    }

    /// The answer to a command or to the request for a checkpoint.
    pub fn answered(&mut self, number: u64, answer: Result<Reply, Fault>, out: &mut Actions) {
        let Ok(reply) = answer else { return };
        if let Some(reported) = self.claims.commands.get_mut(&number) {
            *reported = Some(if reply.is_error() { Outcome::Failure } else { Outcome::Success });
            out.hit(Kind::Audit);
        } else if let Reply::Bulk(page) = reply {
            self.claims
                .checkpoints
                .extend(Page::decode(page).ok().and_then(|page| page.signed).map(|(signed, _)| signed));
        }
    }

    /// The events that a running node has not written yet; `None` when there are none.
    pub fn unwritten(&self) -> Option<String> {
        let (number, node, ..) = self.queued.first()?;
        Some(format!("{node} has not written audit event {number}"))
    }

    /// Checks the audit log on a replica of the system shard. All replicas must have caught up.
    pub fn check_log(&self, nodes: &Machines) -> Result<(), Broken> {
        let map = nodes.map();
        let mut hosts = nodes.iter().filter(|(id, _)| map.hosts(**id, ShardId::SYSTEM));
        let log = hosts.find_map(|(_, slot)| slot.process.as_ref()?.stored_audit_log());
        let checked = log.ok_or_else(|| "no replica has a readable audit log".to_owned());
        checked.and_then(|log| self.claims.check(&log))
    }
}
