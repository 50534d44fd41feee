//! What one member has to do next, and when. Everything here follows from the view and local timers, so a member that takes a duty
//! over needs nothing from its predecessor. Timers then restart, so nothing happens early.

use super::verdict::{self, Observation, Role, Streak};
use crate::keys::{self, CheckKey};
use crate::locks::failed_check;
use crate::model::{Assignment, Check, Health, LockSession, Probe, Status};
use crate::view::{Changes, CheckEntry, View};
use layer::{Span, Txn};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, Rng};

/// The first probes of new checks are spread over this time.
const FIRST_PROBE_SPREAD: Duration = Duration::from_secs(1);
/// Those of checks that are taken over, over their interval or this.
const TAKEOVER_SPREAD_MAX: Duration = Duration::from_secs(30);
/// A secondary leaves a check that is not passing to the primary for its interval or this, which is well below the time to removal.
const SECONDARY_DELAY_MAX: Duration = Duration::from_secs(5);
/// A check that was taken over returns to its hashed member after this time.
const HAND_BACK_AFTER: Duration = Duration::from_secs(600);
/// The pause after a task that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What a duty is about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Subject {
    Check(CheckKey),
    Session(String),
}

/// One step of a duty.
pub(super) enum Task {
    Probe(Box<Probe>),
    Commit(Txn),
    Deregister { check: CheckKey, revision: i64 },
    EndSession { session: LockSession, lease: Option<i64> },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Action {
    EndSession,
    ExpireTtl,
    Deregister,
    Probe,
}

#[derive(Debug, Default)]
struct Duty {
    /// Its entry in the agenda.
    next: Option<(Mono, Action)>,
    is_running: bool,
    not_before: Mono,
    /// The role, and a hash of the probe, that the fields below are for.
    basis: Option<(Role, u64)>,
    since: Mono,
    next_probe: Mono,
    /// The revision of the assignment when the running or last probe began.
    probed_assignment: i64,
    streak: Streak,
    critical_since: Option<Mono>,
}

/// See the module.
pub(super) struct Schedule {
    me: u64,
    rng: Rng,
    duties: BTreeMap<Subject, Duty>,
    /// Probes and all other actions, apart, so that targets that hang delay no expiry.
    agendas: [BTreeSet<(Mono, Subject)>; 2],
}

fn fingerprint(probe: Option<&Probe>) -> u64 {
    probe.map_or(0, |probe| xxhash_rust::xxh3::xxh3_64(&probe.encode_to_vec()))
}

impl Schedule {
    pub fn new(me: u64, rng: Rng) -> Schedule {
        Schedule { me, rng, duties: BTreeMap::new(), agendas: Default::default() }
    }

    pub fn update(&mut self, view: &View, changes: Changes, now: Mono) {
        let mut subjects: Vec<_> = changes.checks.into_iter().map(Subject::Check).collect();
        subjects.extend(changes.sessions.into_iter().map(Subject::Session));
        if changes.members {
            subjects.extend(self.duties.keys().cloned());
            subjects.extend(view.check_keys().map(Subject::Check));
            subjects.extend(view.session_entries().keys().cloned().map(Subject::Session));
        }
        subjects.into_iter().for_each(|subject| self.review(view, subject, now));
    }

    /// When the next probe, or the next other task, is due.
    pub fn next_due(&self, is_probe: bool) -> Option<Mono> {
        self.agendas[usize::from(is_probe)].first().map(|(at, _)| *at)
    }

    /// Starts a task that is due. Its duty rests until [`Schedule::finish`].
    pub fn start(&mut self, view: &View, is_probe: bool, now: Mono) -> Option<(Subject, Task)> {
        loop {
            let (_, subject) = self.agendas[usize::from(is_probe)].first().filter(|(at, _)| *at <= now)?.clone();
            // The view may have moved on since the last review.
            self.review(view, subject.clone(), now);
            let Some(duty) = self.duties.get_mut(&subject) else { continue };
            let is_due = |(at, action): &mut (Mono, Action)| *at <= now && (*action == Action::Probe) == is_probe;
            let Some((at, action)) = duty.next.take_if(is_due) else { continue };
            self.agendas[usize::from(is_probe)].remove(&(at, subject.clone()));
            duty.is_running = true;
            let task = duty.task(view, &subject, action, now).expect("the review has found the duty's records");
            return Some((subject, task));
        }
    }

    /// Takes a probe's result, and returns what to write. The duty is still running.
    pub fn probed(&mut self, view: &View, subject: &Subject, mut health: Health, now: Mono) -> Option<Txn> {
        let (Subject::Check(key), Some(duty)) = (subject, self.duties.get_mut(subject)) else { return None };
        let entry = view.check(key)?;
        let (probe, stored) = (entry.check.probe.as_deref()?, entry.check.status());
        let role = verdict::role(view.members(), self.me, &key.path(), entry.assignment)?;
        // A probe that began before a suspicion says nothing about it.
        if duty.basis != Some((role, fingerprint(Some(probe)))) || duty.probed_assignment != entry.assignment_index {
            return None;
        }
        let (seen, is_alone) = (health.status(), view.members().len() == 1);
        let observation =
            Observation { me: self.me, role, is_alone, seen, counted: duty.streak.count(probe, seen, stored) };
        let (status, mut assignment) = verdict::decide(stored, entry.assignment, observation);
        if role == Role::Primary && now.since(duty.since) >= HAND_BACK_AFTER && assignment.suspected_by == 0 {
            assignment.runner = 0;
        }
        let mut txn = Txn::default();
        txn.if_revision(key.path(), entry.check.modify_index)
            .if_revision(key.assignment_path(), entry.assignment_index);
        let is_first_result = role == Role::Primary && seen == stored && entry.check.output().is_empty();
        if status != stored || (is_first_result && !health.output.is_empty()) {
            health.set_status(status);
            crate::validate::health(&mut health);
            txn.put(key.path(), Check { health: Some(health), ..entry.check.value.clone() }.encode_to_vec());
        }
        if assignment != entry.assignment && assignment == Assignment::default() {
            txn.delete(Span::key(key.assignment_path()));
        } else if assignment != entry.assignment {
            txn.put(key.assignment_path(), assignment.encode_to_vec());
        }
        (!txn.is_empty()).then_some(txn)
    }

    /// Ends a task. If it succeeded, the view has its effects.
    pub fn finish(&mut self, view: &View, subject: Subject, has_failed: bool, now: Mono) {
        let duty = self.duties.get_mut(&subject).expect("a running duty is kept");
        duty.is_running = false;
        if has_failed {
            duty.not_before = now + RETRY_PAUSE;
            duty.next_probe = duty.next_probe.min(now + SECONDARY_DELAY_MAX);
        }
        self.review(view, subject, now);
    }

    /// Puts a subject's next action on the agenda, or drops its duty.
    fn review(&mut self, view: &View, subject: Subject, now: Mono) {
        let mut duty = self.duties.remove(&subject).unwrap_or_default();
        if let Some((at, action)) = duty.next.take() {
            self.agendas[usize::from(action == Action::Probe)].remove(&(at, subject.clone()));
        }
        let next = match &subject {
            _ if duty.is_running => None,
            Subject::Check(key) => view.check(key).and_then(|entry| {
                let role = verdict::role(view.members(), self.me, &key.path(), entry.assignment)?;
                duty.review_check(entry, role, &mut self.rng, now)
            }),
            Subject::Session(id) => view.session_entries().get(id).and_then(|entry| {
                let role = verdict::role(view.members(), self.me, &keys::session(id), Assignment::default());
                let has_ended = entry.lease.is_none() || failed_check(view, &entry.session).is_some();
                (role == Some(Role::Primary) && has_ended).then_some((now, Action::EndSession))
            }),
        };
        if let Some((at, action)) = next {
            let at = at.max(duty.not_before);
            duty.next = Some((at, action));
            self.agendas[usize::from(action == Action::Probe)].insert((at, subject.clone()));
        }
        if duty.is_running || duty.next.is_some() {
            self.duties.insert(subject, duty);
        }
    }
}

impl Duty {
    fn review_check(&mut self, entry: &CheckEntry, role: Role, rng: &mut Rng, now: Mono) -> Option<(Mono, Action)> {
        let (check, status) = (&entry.check, entry.check.status());
        let is_suspected = entry.assignment.suspected_by != 0;
        if role == Role::Secondary && (check.probe.is_none() || (status == Status::Passing && !is_suspected)) {
            return None;
        }
        let basis = Some((role, fingerprint(check.probe.as_deref())));
        if self.basis != basis {
            let delay = check.probe.as_deref().map_or(Duration::ZERO, |probe| first_delay(check, probe, role, rng));
            *self = Duty { basis, since: now, next_probe: now + delay, not_before: self.not_before, ..Duty::default() };
        }
        self.critical_since = (status == Status::Critical).then(|| self.critical_since.unwrap_or(now));
        if role == Role::Primary && check.ttl_ms > 0 && status != Status::Critical && entry.lease.is_none() {
            return Some((now, Action::ExpireTtl));
        }
        let removes = role == Role::Primary && check.deregister_after_ms > 0 && !check.service_id.is_empty();
        let removal = self.critical_since.filter(|_| removes);
        let removal =
            removal.map(|since| (since + Duration::from_millis(check.deregister_after_ms), Action::Deregister));
        let is_asked = role == Role::Secondary && is_suspected && self.probed_assignment != entry.assignment_index;
        let probe = check.probe.as_ref().map(|_| (if is_asked { now } else { self.next_probe }, Action::Probe));
        // A probe that is due first must have its say, also if it waits for its turn.
        removal.into_iter().chain(probe).min()
    }

    fn task(&mut self, view: &View, subject: &Subject, action: Action, now: Mono) -> Option<Task> {
        let key = match subject {
            Subject::Check(key) => key,
            Subject::Session(id) => {
                let entry = view.session_entries().get(id)?;
                return Some(Task::EndSession { session: entry.session.value.clone(), lease: entry.lease });
            }
        };
        let entry = view.check(key)?;
        Some(match action {
            Action::Deregister => Task::Deregister { check: key.clone(), revision: entry.check.modify_index },
            Action::ExpireTtl => {
                let health = Some(Health::new(Status::Critical, "TTL expired"));
                let mut txn = Txn::default();
                txn.if_revision(key.path(), entry.check.modify_index).if_revision(key.alive_path(), 0);
                txn.put(key.path(), Check { health, ..entry.check.value.clone() }.encode_to_vec());
                Task::Commit(txn)
            }
            Action::Probe => {
                let probe = entry.check.probe.clone()?;
                self.next_probe = now + probe.interval();
                self.probed_assignment = entry.assignment_index;
                Task::Probe(probe)
            }
            Action::EndSession => return None,
        })
    }
}

fn first_delay(check: &Check, probe: &Probe, role: Role, rng: &mut Rng) -> Duration {
    match role {
        Role::Secondary => probe.interval().min(SECONDARY_DELAY_MAX) + FIRST_PROBE_SPREAD.mul_f64(rng.unit()),
        Role::Primary if check.output().is_empty() => FIRST_PROBE_SPREAD.mul_f64(rng.unit()),
        Role::Primary => probe.interval().min(TAKEOVER_SPREAD_MAX).mul_f64(rng.unit()),
    }
}
