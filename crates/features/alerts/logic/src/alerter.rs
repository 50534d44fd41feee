//! One node's part: following the evaluator, replacing it, and evaluating.
//!
//! The evaluator keeps its role while it runs, so a restart of another node causes no hand-over. When nobody has heard it for the
//! takeover time, the best-ranked node of those that reach each other replaces it. When two evaluators meet, the worse one yields.

use crate::evaluate::{Cluster, Verdict};
use crate::{Alert, Condition, Facts, Ledger, Notification, Receiver, Rule, Settings, Topology};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, WallMs};

/// An alert is resolved when its condition was clear in so many rounds in a row. This damps flapping.
const CLEAR_ROUNDS: u32 = 3;

/// A node's claim to be the evaluator. The lowest is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Rank {
    /// Whether it has nowhere to send notifications.
    pub lacks_receivers: bool,
    /// Whether it is a gateway, which keeps no ledger across restarts.
    pub is_gateway: bool,
    /// Its number.
    pub node: u64,
}

/// The evaluator's request for reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Poll {
    /// The digest of the sender's ledger.
    pub digest: u64,
}

/// A node's answer to a [`Poll`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The node's rank.
    pub rank: Rank,
    /// The evaluator that it follows, or is.
    pub evaluator: Option<Rank>,
    /// What it has measured.
    pub facts: Facts,
    /// Its ledger, if that differs from the sender's.
    pub ledger: Option<Ledger>,
}

/// The evaluator's latest results, which every node can show.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct View {
    /// The evaluator; 0 before the first round.
    pub node: u64,
    /// When it evaluated.
    pub time_ms: u64,
    /// The conditions that hold or still fire.
    pub conditions: Vec<Condition>,
    /// Its receivers, each with the error of the last attempt if that failed.
    pub receivers: BTreeMap<Receiver, Option<String>>,
}

/// What the evaluator tells all nodes after a round or a delivery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Update {
    /// The sender.
    pub rank: Rank,
    /// Its results.
    pub view: View,
    /// Its ledger, unless all nodes that reported have it.
    pub ledger: Option<Ledger>,
}

/// The thresholds and silences in force.
pub trait Policy {
    /// The settings of a rule.
    fn settings(&self, rule: Rule) -> Settings;
    /// Whether a silence matches an alert now.
    fn is_silenced(&self, alert: Alert) -> bool;
}

/// The surroundings of a round.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The monotonic time.
    pub now: Mono,
    /// The wall-clock time.
    pub wall: WallMs,
    /// The nodes and shards.
    pub topology: &'a Topology,
    /// The thresholds and silences.
    pub policy: &'a dyn Policy,
}

/// What a round changed, for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// This node became the evaluator.
    TookOver,
    /// An alert began to fire, with this summary.
    Fired(Alert, String),
    /// An alert ended.
    Resolved(Alert),
    /// So many notifications were dropped from a full queue.
    Dropped(u64),
}

/// The state that only the evaluator has. A hand-over loses it, so pending alerts start again.
#[derive(Debug, Default)]
struct Evaluation {
    last_round: Mono,
    /// The conditions that hold, and since when. A firing alert keeps its latest one until it is resolved.
    holding: BTreeMap<Alert, (Mono, Condition)>,
    /// For firing alerts, the rounds in a row in which they were clear.
    clear_rounds: BTreeMap<Alert, u32>,
    /// Whether the last round's results have been offered to the other nodes.
    is_published: bool,
}

/// The alerting state of one node.
#[derive(Debug)]
pub struct Alerter {
    rank: Rank,
    takeover: Duration,
    /// Each with the error of the last attempt.
    receivers: BTreeMap<Receiver, Option<String>>,
    ledger: Ledger,
    view: View,
    /// The evaluator that was last heard.
    followed: Option<Rank>,
    /// When that was, or when this node started.
    heard_at: Mono,
    evaluation: Option<Evaluation>,
}

impl Alerter {
    /// A node that has just started, with the ledger that it had saved. `takeover` must exceed the longest time between two rounds.
    #[must_use]
    pub fn new(rank: Rank, receivers: &[Receiver], takeover: Duration, ledger: Ledger, now: Mono) -> Alerter {
        assert_eq!(rank.lacks_receivers, receivers.is_empty(), "the rank says whether there are receivers");
        let receivers = receivers.iter().map(|receiver| (*receiver, None)).collect();
        let view = View::default();
        Alerter { rank, takeover, receivers, ledger, view, followed: None, heard_at: now, evaluation: None }
    }

    /// The episodes that this node knows.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The latest results that this node knows.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The current evaluator, as far as this node knows.
    #[must_use]
    pub fn evaluator(&self, now: Mono) -> Option<Rank> {
        match &self.evaluation {
            Some(evaluation) => (now.since(evaluation.last_round) < self.takeover).then_some(self.rank),
            None => self.followed.filter(|_| now.since(self.heard_at) < self.takeover),
        }
    }

    /// Begins a round, unless this node follows an evaluator. Call it once per interval.
    pub fn poll(&mut self, now: Mono) -> Option<Poll> {
        if self.evaluation.is_some() && self.evaluator(now).is_none() {
            // This process was paused, and another node may have taken over.
            self.follow(None, now);
        }
        let is_follower = self.evaluator(now).is_some_and(|evaluator| self.defers_to(evaluator));
        (!is_follower).then(|| Poll { digest: self.ledger.digest() })
    }

    /// Answers a poll, including this node's own.
    #[must_use]
    pub fn report(&self, poll: &Poll, facts: Facts, now: Mono) -> Report {
        let ledger = (poll.digest != self.ledger.digest()).then(|| self.ledger.clone());
        Report { rank: self.rank, evaluator: self.evaluator(now), facts, ledger }
    }

    /// Ends a round with the reports that arrived. If this node is the evaluator, send the update to all nodes and then call
    /// [`Alerter::published`].
    pub fn evaluate(&mut self, poll: &Poll, reports: &[Report], cx: Context<'_>) -> Option<(Update, Vec<Change>)> {
        reports.iter().filter_map(|report| report.ledger.as_ref()).for_each(|ledger| self.ledger.merge(ledger));
        if !self.may_evaluate(reports, cx) {
            self.evaluation = None;
            return None;
        }
        let mut changes = Vec::from_iter(self.evaluation.is_none().then_some(Change::TookOver));
        let mut evaluation = self.evaluation.take().unwrap_or_default();
        (evaluation.last_round, evaluation.is_published) = (cx.now, false);
        let cluster =
            Cluster::new(self.rank.node, cx.topology, reports.iter().map(|r| (r.rank.node, &r.facts)).collect());
        let mut verdicts = BTreeMap::new();
        for (rule, settings) in Rule::all().map(|rule| (rule, cx.policy.settings(rule))).filter(|(_, s)| s.enabled) {
            verdicts.extend(cluster.evaluate(rule, settings.threshold.unwrap_or(0.0)));
        }
        self.fire(&mut evaluation, &verdicts, cx, &mut changes);
        self.resolve(&mut evaluation, &verdicts, cx, &mut changes);
        let conditions = evaluation.holding.values().map(|(_, condition)| condition.clone()).collect();
        self.view = View { node: self.rank.node, time_ms: cx.wall.0, conditions, receivers: self.receivers.clone() };
        (self.evaluation, self.followed) = (Some(evaluation), None);
        let is_shared = poll.digest == self.ledger.digest() && reports.iter().all(|report| report.ledger.is_none());
        Some((self.update(!is_shared), changes))
    }

    /// Records that the update of the last round was sent, and was acknowledged or has timed out.
    pub fn published(&mut self) {
        self.evaluation.iter_mut().for_each(|evaluation| evaluation.is_published = true);
    }

    /// Takes an evaluator's update.
    pub fn receive(&mut self, update: Update, now: Mono) {
        if update.rank == self.rank {
            return;
        }
        update.ledger.iter().for_each(|ledger| self.ledger.merge(ledger));
        if self.evaluator(now).is_none_or(|current| update.rank <= current) {
            self.follow(Some(update.rank), now);
            self.view = update.view;
        }
    }

    /// Whether this node is the one to send notifications now.
    #[must_use]
    pub fn may_notify(&self, now: Mono) -> bool {
        self.evaluation.as_ref().is_some_and(|evaluation| evaluation.is_published) && self.evaluator(now).is_some()
    }

    /// The notification to send to a receiver next. Send one at a time.
    #[must_use]
    pub fn next_notification(&self, receiver: Receiver, now: Mono) -> Option<Notification> {
        self.may_notify(now).then(|| self.ledger.queue(receiver).into_iter().next())?
    }

    /// Takes a notification off the queue. Send the update to all nodes at once: until they have it, a successor would notify again.
    pub fn delivered(&mut self, receiver: Receiver, notification: &Notification) -> Update {
        self.ledger.delivered(receiver, notification);
        self.update(true)
    }

    /// Records the outcome of a request to a receiver. Returns whether the receiver was failing before.
    pub fn set_error(&mut self, receiver: Receiver, error: Option<String>) -> bool {
        self.receivers.insert(receiver, error).flatten().is_some()
    }

    fn update(&self, with_ledger: bool) -> Update {
        Update { rank: self.rank, view: self.view.clone(), ledger: with_ledger.then(|| self.ledger.clone()) }
    }

    fn follow(&mut self, evaluator: Option<Rank>, now: Mono) {
        (self.evaluation, self.followed, self.heard_at) = (None, evaluator, now);
    }

    /// Whether a running evaluator keeps its role against this node.
    fn defers_to(&self, evaluator: Rank) -> bool {
        if self.evaluation.is_some() {
            evaluator < self.rank
        } else {
            evaluator != self.rank && evaluator.lacks_receivers <= self.rank.lacks_receivers
        }
    }

    fn may_evaluate(&self, reports: &[Report], cx: Context<'_>) -> bool {
        let mut evaluators = reports.iter().filter_map(|report| report.evaluator).chain(self.evaluator(cx.now));
        if evaluators.any(|evaluator| self.defers_to(evaluator)) {
            return false;
        }
        if self.evaluation.is_some() {
            return true;
        }
        // A node that has just started has no links yet, and would take all others for dead.
        let is_complete = cx.topology.nodes().all(|node| reports.iter().any(|report| report.rank.node == node));
        let has_waited = cx.now.since(self.heard_at) >= self.takeover || self.evaluator(cx.now).is_some();
        (is_complete || has_waited) && reports.iter().all(|report| report.rank >= self.rank)
    }

    fn firing(&self) -> BTreeSet<Alert> {
        self.ledger.open().map(|episode| episode.alert).collect()
    }

    /// Opens episodes for the conditions that have held long enough, and queues those that are not silenced.
    fn fire(
        &mut self,
        evaluation: &mut Evaluation,
        verdicts: &BTreeMap<Alert, Verdict>,
        cx: Context<'_>,
        changes: &mut Vec<Change>,
    ) {
        let firing = self.firing();
        let may_hold = |alert: &Alert| verdicts.get(alert).is_some_and(|verdict| *verdict != Verdict::Clear);
        evaluation.holding.retain(|alert, _| may_hold(alert) || firing.contains(alert));
        for (&alert, verdict) in verdicts {
            let Verdict::Holds(summary) = verdict else { continue };
            let begun = || (cx.now, Condition { alert, summary: String::new(), since_ms: cx.wall.0 });
            let (since, condition) = evaluation.holding.entry(alert).or_insert_with(begun);
            condition.summary.clone_from(summary);
            if !firing.contains(&alert) && cx.now.since(*since) >= cx.policy.settings(alert.rule).duration {
                self.ledger.begin(alert, summary.clone(), condition.since_ms, self.rank.node);
                changes.push(Change::Fired(alert, summary.clone()));
            }
            if !cx.policy.is_silenced(alert) {
                self.receivers.keys().for_each(|receiver| self.ledger.enqueue(alert, *receiver));
            }
        }
    }

    /// Ends the episodes whose condition stays clear. That of a disabled rule or a removed node has no verdict, and counts as clear.
    fn resolve(
        &mut self,
        evaluation: &mut Evaluation,
        verdicts: &BTreeMap<Alert, Verdict>,
        cx: Context<'_>,
        changes: &mut Vec<Change>,
    ) {
        let before = std::mem::take(&mut evaluation.clear_rounds);
        for alert in self.firing().into_iter().filter(|alert| verdicts.get(alert).is_none_or(|v| *v == Verdict::Clear))
        {
            let rounds = before.get(&alert).map_or(1, |rounds| rounds + 1);
            if rounds < CLEAR_ROUNDS {
                evaluation.clear_rounds.insert(alert, rounds);
                continue;
            }
            evaluation.holding.remove(&alert);
            let dropped = self.ledger.end(alert, cx.wall.0);
            changes.push(Change::Resolved(alert));
            changes.extend((dropped > 0).then_some(Change::Dropped(dropped)));
        }
    }
}
