//! An auditor turns the audit log on for all writes. Until the faults end, it then submits admin commands, queues events and fetches
//! checkpoints through any node. `invariants::audit` judges the result.

use super::{Event, World};
use crate::fault::Kind;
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

impl World {
    /// Starts the auditor.
    pub(super) fn employ_auditor(&mut self, dice: u64) {
        self.auditor =
            Some(Auditor { rng: Rng::new(dice), next_number: 0, queued: Vec::new(), claims: AuditClaims::default() });
        self.after(INTERVAL, Event::Audit);
    }

    /// One step of the auditor.
    pub(super) fn audit(&mut self) {
        let Some(mut auditor) = self.auditor.take() else { return };
        auditor.queued.retain(|(number, node, incarnation, ticket)| {
            let process = self.incarnation(*node, *incarnation);
            let is_written = process.is_some_and(|process| process.has_written(*ticket));
            auditor.claims.written.extend(is_written.then_some(*number));
            process.is_some() && !is_written
        });
        let running = self.unpaused();
        let by = choose(&mut auditor.rng, &running);
        let (number, choice) = (auditor.next_number, auditor.rng.below(ONE_IN));
        auditor.next_number += 1;
        if !self.healed || !auditor.queued.is_empty() {
            self.after(INTERVAL, Event::Audit);
        }
        self.auditor = Some(auditor);
        if let Some(by) = by.filter(|_| !self.healed) {
            self.audit_through(by, number, choice);
        }
    }

    fn audit_through(&mut self, by: NodeId, number: u64, choice: u64) {
        let slot = &self.nodes[&by];
        let (Some(auditor), Some(process)) = (&mut self.auditor, &slot.process) else { return };
        let map = process.table().map.clone();
        match choice {
            _ if !map.cluster_version.allows(Feature::Audit) => {}
            0 if !map.audit.enabled => self.suggest_at(by, &add_rule("*".into(), true)),
            _ if !map.audit.enabled => {}
            0 => {
                // A rule that selects nothing is refused.
                let command = add_rule(checker::name(number), !auditor.rng.one_in(4));
                auditor.claims.commands.insert(number, None);
                self.with(by, None, |node, now, _, out| {
                    node.audited_command(number, command, &checker::event(number), now, out)
                });
            }
            1 => self.with(by, None, |node, now, _, out| node.request_checkpoint(number, now, out)),
            _ => auditor
                .queued
                .extend(process.record(checker::event(number)).map(|ticket| (number, by, slot.incarnation, ticket))),
        }
    }

    /// The answer to a command or to the request for a checkpoint.
    pub(super) fn audit_answered(&mut self, number: u64, answer: Result<Reply, Fault>) {
        let (Some(Auditor { claims, .. }), Ok(reply)) = (&mut self.auditor, answer) else { return };
        if let Some(reported) = claims.commands.get_mut(&number) {
            *reported = Some(if reply.is_error() { Outcome::Failure } else { Outcome::Success });
            self.counts.hit(Kind::Audit);
        } else if let Reply::Bulk(page) = reply {
            claims.checkpoints.extend(Page::decode(page).ok().and_then(|page| page.signed).map(|(signed, _)| signed));
        }
    }

    /// The events that a running node has not written yet; `None` when there are none.
    pub fn unwritten(&self) -> Option<String> {
        let (number, node, ..) = self.auditor.as_ref()?.queued.first()?;
        Some(format!("{node} has not written audit event {number}"))
    }

    /// Checks the audit log on a replica of the system shard. All replicas must have caught up.
    pub fn check_audit_log(&mut self) {
        let Some(auditor) = &self.auditor else { return };
        let map = self.map();
        let mut hosts = self.nodes.iter().filter(|(id, _)| map.hosts(**id, ShardId::SYSTEM));
        let log = hosts.find_map(|(_, slot)| slot.process.as_ref()?.stored_audit_log());
        let checked = log.ok_or_else(|| "no replica has a readable audit log".to_owned());
        self.require(checked.and_then(|log| auditor.claims.check(&log)));
    }
}
