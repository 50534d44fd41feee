//! Checks the audit log against the answers that its users got, at the end of a history.
//!
//! - The chain verifies, against every checkpoint that was handed out.
//! - No command or event has two records, and each that was acknowledged has one, with the outcome that was reported.
//! - A command has a record of success if and only if its change is in the cluster map.

use super::Broken;
use crate::node::StoredLog;
use audit::{Actor, Category, Checkpoint, Event, Outcome, Verifier};
use std::collections::BTreeMap;

const ACTION: &str = "simulated";

/// What the users of the log know. Commands and events share one series of numbers.
#[derive(Default)]
pub struct AuditClaims {
    /// The admin commands that were submitted, with their outcome if one was reported.
    pub commands: BTreeMap<u64, Option<Outcome>>,
    /// The queued events that were reported as committed.
    pub written: Vec<u64>,
    /// The checkpoints that were handed out.
    pub checkpoints: Vec<Checkpoint>,
}

/// The name of a command or event: its key in the log, and the pattern of the audit rule that a command adds.
pub fn name(number: u64) -> String {
    format!("number-{number}")
}

/// The event with this number.
pub fn event(number: u64) -> Event {
    Event::new(Actor::NODE, Category::Admin, ACTION).with_key(name(number))
}

impl AuditClaims {
    /// Checks the log of one replica.
    pub fn check(&self, log: &StoredLog) -> Result<(), Broken> {
        self.verify(log).map_err(|violation| format!("the audit log does not verify: {violation}"))?;
        let mut outcomes = BTreeMap::new();
        for event in log.records.iter().map(|record| &record.event).filter(|event| event.action == ACTION) {
            let name = String::from_utf8_lossy(&event.keys[0]).into_owned();
            if outcomes.insert(name.clone(), event.outcome).is_some() {
                return Err(format!("the audit log has two records of {name}"));
            }
        }
        if let Some(lost) = self.written.iter().map(|number| name(*number)).find(|name| !outcomes.contains_key(name)) {
            return Err(format!("the audit log lacks {lost}, which was reported as written"));
        }
        for (number, reported) in &self.commands {
            let name = name(*number);
            let recorded = outcomes.get(&name).copied();
            if reported.is_some() && *reported != recorded {
                return Err(format!("{name} was answered with {reported:?}, and the audit log has {recorded:?}"));
            }
            let happened = log.map.audit.rules.values().any(|rule| rule.keys == name);
            if happened != (recorded == Some(Outcome::Success)) {
                return Err(format!("{name} is in the cluster map: {happened}, and the audit log has {recorded:?}"));
            }
        }
        Ok(())
    }

    fn verify(&self, log: &StoredLog) -> Result<(), audit::Violation> {
        let mut verifier = Verifier::new(log.key, &self.checkpoints)?;
        verifier.checkpoint(&log.checkpoint)?;
        log.records.iter().try_for_each(|record| verifier.record(record))?;
        verifier.finish().map(drop)
    }
}
