//! The record of alerts that fired, and of what each receiver has got. It is also the queue of notifications.
//!
//! Every field only advances, and a merge takes the furthest, so ledgers converge whatever the order of merges.

use crate::{Alert, Notification, Receiver, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Ended episodes that are kept. Beyond that the oldest are forgotten, with any notification that is still queued.
pub const ENDED_MAX: usize = 256;

/// How far a receiver has been told about an episode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Delivery {
    /// It is to be told that the alert fires.
    Queued,
    /// It was told that the alert fires.
    Firing,
    /// It was told that the alert is resolved.
    Resolved,
}

/// One period in which an alert fires.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Episode {
    /// The alert.
    pub alert: Alert,
    /// What was observed when it began to fire.
    pub summary: String,
    /// When the condition began. Later than the end of all earlier episodes of the alert that its evaluator knew.
    pub since_ms: u64,
    /// When it was resolved.
    pub ended_ms: Option<u64>,
    /// A receiver is absent while the alert is silenced.
    pub deliveries: BTreeMap<Receiver, Delivery>,
}

impl Episode {
    /// The notification that a receiver needs next.
    fn due(&self, receiver: Receiver) -> Option<Status> {
        match self.deliveries.get(&receiver)? {
            Delivery::Queued => Some(Status::Firing),
            Delivery::Firing => self.ended_ms.map(|_| Status::Resolved),
            Delivery::Resolved => None,
        }
    }

    fn advance(&mut self, receiver: Receiver, delivery: Delivery) {
        let known = self.deliveries.entry(receiver).or_insert(delivery);
        *known = delivery.max(*known);
    }
}

/// Episodes by ID.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ledger(BTreeMap<String, Episode>);

impl Ledger {
    /// The episodes that have not ended. After a partition, an alert can have several.
    pub fn open(&self) -> impl Iterator<Item = &Episode> {
        self.0.values().filter(|episode| episode.ended_ms.is_none())
    }

    /// The notifications that wait for a receiver, in the order in which to send them.
    #[must_use]
    pub fn queue(&self, receiver: Receiver) -> Vec<Notification> {
        let due = self.0.iter().filter_map(|(id, episode)| Some(Notification::of(id, episode, episode.due(receiver)?)));
        let mut due: Vec<Notification> = due.collect();
        // By the start of the episode: an alert's earlier episode is resolved before the next one fires.
        due.sort_by_key(|notification| notification.since_ms);
        due
    }

    /// The notifications that a receiver has got, of the episodes that have not ended.
    #[must_use]
    pub fn notified(&self, receiver: Receiver) -> Vec<Notification> {
        let is_notified = |episode: &Episode| episode.deliveries.get(&receiver) == Some(&Delivery::Firing);
        let open = self.0.iter().filter(|(_, episode)| episode.ended_ms.is_none() && is_notified(episode));
        open.map(|(id, episode)| Notification::of(id, episode, Status::Firing)).collect()
    }

    /// Equal for equal ledgers.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut digest = Fnv::default();
        for (id, episode) in &self.0 {
            digest.add(id.as_bytes());
            digest.add(&episode.ended_ms.unwrap_or(0).to_le_bytes());
            episode.deliveries.iter().for_each(|(receiver, state)| digest.add(&[*receiver as u8, *state as u8]));
        }
        digest.0
    }

    /// Adds what another ledger knows.
    pub fn merge(&mut self, other: &Ledger) {
        for (id, theirs) in &other.0 {
            let Some(ours) = self.0.get_mut(id) else {
                self.0.insert(id.clone(), theirs.clone());
                continue;
            };
            ours.ended_ms = ours.ended_ms.max(theirs.ended_ms);
            theirs.deliveries.iter().for_each(|(receiver, delivery)| ours.advance(*receiver, *delivery));
        }
        self.prune();
    }

    /// Opens an episode. `evaluator` keeps its ID apart from those that other nodes make during a partition.
    pub(crate) fn begin(&mut self, alert: Alert, summary: String, since_ms: u64, evaluator: u64) {
        assert!(self.open().all(|episode| episode.alert != alert), "a firing alert gets no second episode");
        // The clock of an earlier evaluator may be ahead of this one's.
        let ends = self.0.values().filter(|episode| episode.alert == alert).filter_map(|episode| episode.ended_ms);
        let since_ms = ends.map(|end| end.saturating_add(1)).fold(since_ms, u64::max);
        let episode = Episode { alert, summary, since_ms, ended_ms: None, deliveries: BTreeMap::new() };
        self.0.insert(format!("{}/{since_ms}-{evaluator}", alert.fingerprint()), episode);
    }

    /// Queues the open episodes of an alert for a receiver that has not got them.
    pub(crate) fn enqueue(&mut self, alert: Alert, receiver: Receiver) {
        self.open_of(alert).for_each(|episode| episode.advance(receiver, Delivery::Queued));
    }

    /// Ends the open episodes of an alert. Returns how many queued notifications were dropped to make room.
    pub(crate) fn end(&mut self, alert: Alert, now_ms: u64) -> u64 {
        self.open_of(alert).for_each(|episode| episode.ended_ms = Some(now_ms.max(episode.since_ms)));
        self.prune()
    }

    /// Records that a receiver has got a notification.
    pub(crate) fn delivered(&mut self, receiver: Receiver, notification: &Notification) {
        let Some(episode) = self.0.get_mut(&notification.episode) else { return };
        match notification.status {
            Status::Firing => episode.advance(receiver, Delivery::Firing),
            Status::Resolved => episode.advance(receiver, Delivery::Resolved),
        }
    }

    fn open_of(&mut self, alert: Alert) -> impl Iterator<Item = &mut Episode> {
        self.0.values_mut().filter(move |episode| episode.alert == alert && episode.ended_ms.is_none())
    }

    fn prune(&mut self) -> u64 {
        let mut ended: Vec<(u64, &String)> =
            self.0.iter().filter_map(|(id, episode)| Some((episode.ended_ms?, id))).collect();
        ended.sort_unstable();
        let oldest = ended.iter().take(ended.len().saturating_sub(ENDED_MAX)).map(|(_, id)| (*id).clone());
        let removed: Vec<Episode> = oldest.collect::<Vec<_>>().iter().filter_map(|id| self.0.remove(id)).collect();
        let deliveries = removed.iter().flat_map(|episode| episode.deliveries.values());
        deliveries.map(|delivery| Delivery::Resolved as u64 - *delivery as u64).sum()
    }
}

/// FNV-1a. The standard hasher may differ between the releases of two nodes.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Fnv {
        Fnv(0xcbf2_9ce4_8422_2325)
    }
}

impl Fnv {
    fn add(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rule;

    const ALERT: Alert = Alert { rule: Rule::NodeDown, node: Some(3) };

    fn fire(ledger: &mut Ledger, since_ms: u64) {
        ledger.begin(ALERT, String::new(), since_ms, 1);
        ledger.enqueue(ALERT, Receiver::Webhook);
    }

    fn drain(ledger: &mut Ledger) -> Vec<String> {
        let mut ids = Vec::new();
        while let Some(next) = ledger.queue(Receiver::Webhook).first() {
            ledger.delivered(Receiver::Webhook, next);
            ids.push(next.id());
        }
        ids
    }

    #[test]
    fn episodes_are_notified_in_order_although_the_clock_goes_back() {
        let mut ledger = Ledger::default();
        fire(&mut ledger, 100);
        ledger.end(ALERT, 200);
        fire(&mut ledger, 50);
        let expected = ["node-down/n3/100-1/firing", "node-down/n3/100-1/resolved", "node-down/n3/201-1/firing"];
        assert_eq!(drain(&mut ledger), expected);
        assert_eq!(ledger.queue(Receiver::Slack), []);
    }

    #[test]
    fn a_stale_ledger_undoes_nothing() {
        let mut ledger = Ledger::default();
        fire(&mut ledger, 100);
        let mut stale = ledger.clone();
        ledger.end(ALERT, 200);
        drain(&mut ledger);
        let newest = ledger.clone();
        assert_ne!(stale.digest(), newest.digest());
        ledger.merge(&stale);
        stale.merge(&newest);
        assert_eq!([&ledger, &stale], [&newest; 2]);
        assert_eq!(serde_json::from_value::<Ledger>(serde_json::json!(ledger)).unwrap(), newest);
    }

    #[test]
    fn the_queue_of_a_dead_receiver_is_bounded() {
        let (mut ledger, mut dropped) = (Ledger::default(), 0);
        for time in 0..ENDED_MAX as u64 + 10 {
            fire(&mut ledger, time * 10);
            dropped += ledger.end(ALERT, time * 10 + 5);
        }
        assert_eq!((dropped, drain(&mut ledger).len()), (20, 2 * ENDED_MAX));
    }
}
