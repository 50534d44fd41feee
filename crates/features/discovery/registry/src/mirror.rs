//! Keeps the view up to date: loads it from a snapshot, and then applies the namespace's events.

use crate::Registry;
use crate::keys::{CATALOG, SESSIONS};
use crate::view::{Changes, View};
use crate::waiters::{Awaited, Signal, Waiters};
use etcd::etcdserverpb::{RangeRequest, WatchResponse};
use etcd::mvccpb::event::EventType;
use futures_util::future::{Either, select};
use layer::{Consistency, Error, Span};
use parking_lot::{Mutex, RwLock};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;
use stdx::Backoff;

/// A load starts this many revisions in the past and replays them, so that recent indexes equal those of the other nodes.
const REPLAYED_REVISIONS: i64 = 10_000;
/// How long one request for events waits.
const EVENTS_WAIT: Duration = Duration::from_secs(2);
/// The pause after a request that failed or found its replica behind.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The first pause of a request that waits for the leader. Each further one is twice as long, up to [`RETRY_PAUSE`].
const LEADER_PAUSE_MIN: Duration = Duration::from_millis(1);
/// How long a request waits for the view, or for the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The view and those who wait for it.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    pub view: RwLock<View>,
    pub waiters: Waiters,
    /// What the keeper has not seen yet; `None` unless it runs.
    pub unseen: Mutex<Option<Changes>>,
    pub has_unseen: Signal,
    /// The namespace has lost revisions that the view has, as after a forced recovery.
    is_diverged: AtomicBool,
    /// A revision that the leader is known to have applied.
    confirmed: AtomicI64,
}

fn revision_of(events: &WatchResponse) -> i64 {
    events.header.as_ref().map_or(0, |header| header.revision)
}

fn apply(view: &mut View, events: &WatchResponse, changes: &mut Changes) {
    for event in &events.events {
        if let Some(stored) = &event.kv {
            view.apply(&stored.key, (event.r#type() == EventType::Put).then_some(stored), stored.mod_revision, changes);
        }
    }
    view.advance(revision_of(events));
}

impl Mirror {
    fn publish(&self, revision: i64, changes: Changes) {
        let Changes { topics, checks, sessions, members } = changes;
        self.waiters.wake(revision, topics);
        if (members || !checks.is_empty() || !sessions.is_empty())
            && let Some(unseen) = &mut *self.unseen.lock()
        {
            unseen.checks.extend(checks);
            unseen.sessions.extend(sessions);
            unseen.members |= members;
            self.has_unseen.raise();
        }
    }
}

impl Registry {
    /// Follows the namespace until the future is dropped. It needs no majority. `on_error` is told of each failed attempt.
    pub async fn follow(&self, on_error: impl Fn(&Error)) {
        let mut must_load = true;
        loop {
            must_load |= self.mirror.is_diverged.swap(false, SeqCst);
            let step = if must_load { self.load().await } else { self.tail().await };
            match step {
                Ok(is_current) => must_load = !is_current,
                Err(error) => {
                    on_error(&error);
                    self.keyspace.transport().sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Replaces the view. Returns `false` if the history was compacted meanwhile.
    async fn load(&self) -> Result<bool, Error> {
        let head = self.keyspace.events(i64::MAX, Duration::ZERO).await?;
        let present = revision_of(&head);
        let revision = (present - REPLAYED_REVISIONS).max(head.compact_revision).max(1);
        let mut entries = Vec::new();
        for prefix in [CATALOG, SESSIONS] {
            let request = RangeRequest { revision, ..Span::prefix(prefix).request() };
            entries.extend(self.keyspace.scan(request, usize::MAX, Consistency::Eventual).await?.entries);
        }
        let mut view = View::load(revision, &entries);
        drop(entries);
        while view.revision() < present {
            let events = self.keyspace.events(view.revision(), Duration::ZERO).await?;
            if events.canceled {
                return Ok(false);
            }
            if revision_of(&events) <= view.revision() {
                return Err(Error::Unavailable("the replica is behind".to_owned()));
            }
            apply(&mut view, &events, &mut Changes::default());
        }
        let revision = view.revision();
        let replaced = self.mirror.view.write().replace(view);
        drop(replaced);
        self.mirror.publish(revision, Changes { members: true, ..Changes::default() });
        self.mirror.waiters.wake_all();
        Ok(true)
    }

    /// Applies the next events. Returns `false` if they are compacted.
    async fn tail(&self) -> Result<bool, Error> {
        let after = self.view().revision();
        let events = self.keyspace.events(after, EVENTS_WAIT).await?;
        if events.canceled {
            return Ok(false);
        }
        if revision_of(&events) < after {
            return Err(Error::Unavailable("the replica is behind".to_owned()));
        }
        let mut changes = Changes::default();
        apply(&mut self.mirror.view.write(), &events, &mut changes);
        self.mirror.publish(revision_of(&events), changes);
        Ok(true)
    }

    /// Waits until the view has reached a revision.
    pub(crate) async fn reach(&self, revision: i64) -> Result<(), Error> {
        let has_reached = || self.view().revision() >= revision;
        if has_reached() {
            return Ok(());
        }
        let subscription = self.mirror.waiters.subscribe(Awaited::Revision(revision));
        let mut timeout = pin!(self.keyspace.transport().sleep(CATCH_UP_TIMEOUT));
        while !has_reached() {
            if let Either::Right(_) = select(subscription.signal.raised(), timeout.as_mut()).await {
                return Err(Error::Unavailable("this node's copy of the registry is behind".to_owned()));
            }
        }
        Ok(())
    }

    /// Waits until the view is loaded and, for a linearizable read, has every change that was acknowledged before this call.
    ///
    /// # Errors
    /// There is no leader, or the view does not catch up in time.
    pub async fn sync(&self, consistency: Consistency) -> Result<(), Error> {
        if consistency == Consistency::Eventual {
            return self.reach(1).await;
        }
        let known = self.view().revision();
        self.reach(self.leader_revision(known).await?).await
    }

    /// Waits until every later linearizable read shows a revision of the view. A follower can apply a write before the leader does.
    pub(crate) async fn confirm(&self, revision: i64) -> Result<(), Error> {
        if revision > self.mirror.confirmed.load(SeqCst) {
            self.leader_revision(revision).await?;
        }
        Ok(())
    }

    /// The leader's revision, once it is at least `known`. A leader that stays behind has lost revisions.
    async fn leader_revision(&self, known: i64) -> Result<i64, Error> {
        let transport = self.keyspace.transport();
        let (mut backoff, mut waited) = (Backoff::new(LEADER_PAUSE_MIN, RETRY_PAUSE), Duration::ZERO);
        while waited < CATCH_UP_TIMEOUT {
            let revision = self.keyspace.revision(Consistency::Linearizable).await?;
            if revision >= known {
                self.mirror.confirmed.fetch_max(revision, SeqCst);
                return Ok(revision);
            }
            let pause = backoff.next_pause();
            transport.sleep(pause).await;
            waited += pause;
        }
        self.mirror.confirmed.store(0, SeqCst);
        self.mirror.is_diverged.store(true, SeqCst);
        Err(Error::Unavailable("this node's copy of the registry is being reloaded".to_owned()))
    }
}
