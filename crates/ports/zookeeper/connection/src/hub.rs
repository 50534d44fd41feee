//! What the connections of one node to one tree share: one reader of its events, and one sender of renewals.
//!
//! Invariants:
//! - A connection gets every event of a path that is later than the hub's zxid was when it declared its interest.
//! - The events of a zxid are queued together, and before the hub's zxid reaches it.
//! - Without interests nothing is read, and the zxid skips ahead.

use crate::{End, response_of};
use bytes::Bytes;
use cluster::Freshness;
use gateway::Answer;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;
use stdx::Mono;
use zookeeper::{Attachment, Error, Event, EventKind, Events, Renewed, TreeWork, path};

/// How long one request waits for events.
const EVENTS_WAIT: Duration = Duration::from_secs(5);
/// The pause after a request that has failed.
const RETRY: Duration = Duration::from_millis(50);
/// The pause between renewals, during which further sessions join the next one.
const RENEWAL_PAUSE: Duration = Duration::from_millis(10);
/// The sessions of one renewal: a few milliseconds of the shard's time.
const RENEWALS_MAX: usize = 2_048;
/// A connection ends when so many events wait for its turn to send.
const WAITING_EVENTS_MAX: usize = 200_000;

/// How a hub reaches its shard.
pub trait Link {
    /// Sends a request that needs no order.
    fn ask(&self, work: TreeWork, freshness: Freshness) -> impl Future<Output = Answer> + Send;

    /// Completes after this time.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;

    /// The node's monotonic clock.
    fn now(&self) -> Mono;
}

/// See the module. Its owner runs [`Hub::read_events`] and [`Hub::renew_sessions`].
pub struct Hub {
    /// Changes only under the lock of `index`.
    zxid: AtomicI64,
    index: Mutex<Index>,
    renewals: Mutex<Renewals>,
    watch_bytes_max: usize,
}

/// How much of the tree an interest covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    Znode,
    Subtree,
}

#[derive(Default)]
struct Index {
    members: BTreeMap<u64, Arc<Member>>,
    last_id: u64,
    /// Paths with their members, by [`Reach`].
    interests: [BTreeSet<(Bytes, u64)>; 2],
    watch_bytes: usize,
    /// The members that wait for the events up to a zxid.
    waiting: BTreeSet<(i64, u64)>,
    reader: Option<Waker>,
    is_closed: bool,
}

#[derive(Default)]
struct Renewals {
    due: Vec<(Attachment, Weak<Member>)>,
    sender: Option<Waker>,
}

/// One connection, as the hub knows it.
pub(crate) struct Member {
    id: u64,
    waker: Waker,
    news: Mutex<News>,
}

/// What has happened since a connection last asked.
#[derive(Default)]
pub(crate) struct News {
    pub events: Vec<(i64, Arc<Event>)>,
    /// With these, the connection has its events up to this zxid.
    pub hub_zxid: i64,
    /// A renewal that was sent at this time is confirmed.
    pub renewed_at: Option<Mono>,
    pub end: Option<End>,
}

impl Member {
    fn tell(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        self.waker.wake_by_ref();
    }
}

impl Index {
    fn is_watched(&self) -> bool {
        self.interests.iter().any(|interests| !interests.is_empty())
    }

    fn interested(&self, path: Bytes, reach: Reach) -> impl Iterator<Item = u64> {
        self.interests[reach as usize].range((path.clone(), 0)..=(path, u64::MAX)).map(|(_, id)| *id)
    }

    /// The members that may watch an event, each once.
    fn members_for(&self, Event { kind, path, .. }: &Event) -> Vec<u64> {
        let mut ids = Vec::from_iter(self.interested(path.clone(), Reach::Znode));
        if *kind != EventKind::ChildrenChanged && !self.interests[Reach::Subtree as usize].is_empty() {
            ids.extend(path::lineage(path).flat_map(|above| self.interested(path.slice_ref(above), Reach::Subtree)));
            ids.sort_unstable();
            ids.dedup();
        }
        ids
    }
}

impl Hub {
    /// Watches are refused when they take about `watch_bytes_max` of memory.
    #[must_use]
    pub fn new(watch_bytes_max: usize) -> Arc<Hub> {
        Arc::new(Hub { zxid: AtomicI64::new(0), index: Mutex::default(), renewals: Mutex::default(), watch_bytes_max })
    }

    /// The number of connections, and of the paths that each watches.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let index = self.index.lock();
        (index.members.len(), index.interests.iter().map(BTreeSet::len).sum())
    }

    /// Ends all its connections, also later ones, because the tree was deleted or replaced.
    pub fn close(&self) {
        let mut index = self.index.lock();
        index.is_closed = true;
        index.members.values().for_each(|member| member.tell(|news| news.end = Some(End::Unavailable)));
    }

    /// Hands the tree's events to the connections that may watch them. It never completes.
    pub async fn read_events(&self, link: &impl Link) {
        loop {
            let after = poll_fn(|cx| {
                let mut index = self.index.lock();
                index.reader = (!index.is_watched()).then(|| cx.waker().clone());
                if index.reader.is_some() { Poll::Pending } else { Poll::Ready(self.zxid()) }
            })
            .await;
            let (began, work) = (link.now(), TreeWork::Events { after, wait_ms: EVENTS_WAIT.as_millis() as u32 });
            let response = response_of(link.ask(work, Freshness::Any).await);
            match response.decode() {
                Ok(events) => self.distribute(events, response.zxid),
                Err(Error::System) => self.lose_events(after, response.zxid),
                Err(_) => {}
            }
            if self.zxid() == after && link.now().since(began) < EVENTS_WAIT / 2 {
                link.sleep(RETRY).await;
            }
        }
    }

    /// Queues the events up to `last`.
    pub(crate) fn distribute(&self, events: Events, last: i64) {
        let (mut index, mut queued) = (self.index.lock(), BTreeMap::<u64, Vec<_>>::new());
        for (zxid, events) in events.into_iter().filter(|(zxid, _)| *zxid > self.zxid()) {
            for event in events {
                let ids = index.members_for(&event);
                if !ids.is_empty() {
                    let event = Arc::new(event);
                    ids.into_iter().for_each(|id| queued.entry(id).or_default().push((zxid, event.clone())));
                }
            }
        }
        let mut woken = BTreeSet::from_iter(queued.keys().copied());
        for (member, events) in queued.into_iter().filter_map(|(id, events)| Some((index.members.get(&id)?, events))) {
            member.news.lock().events.extend(events);
        }
        self.zxid.fetch_max(last, SeqCst);
        while let Some((_, id)) = index.waiting.first().copied().filter(|(zxid, _)| *zxid <= last) {
            index.waiting.pop_first();
            woken.insert(id);
        }
        woken.iter().filter_map(|id| index.members.get(id)).for_each(|member| member.waker.wake_by_ref());
    }

    /// The events after `after` are compacted, and the tree has reached `zxid`.
    fn lose_events(&self, after: i64, zxid: i64) {
        let index = self.index.lock();
        // Otherwise it has skipped them meanwhile.
        if after == self.zxid() {
            let members = index.interests.iter().flatten().filter_map(|(_, id)| index.members.get(id));
            members.for_each(|member| member.tell(|news| news.end = Some(End::EventsLost)));
            self.zxid.fetch_max(zxid, SeqCst);
        }
    }

    /// Renews the sessions whose connections ask for that, many in one request. It never completes.
    pub async fn renew_sessions(&self, link: &impl Link) {
        loop {
            let mut batch = poll_fn(|cx| {
                let mut renewals = self.renewals.lock();
                let count = renewals.due.len().min(RENEWALS_MAX);
                renewals.sender = (count == 0).then(|| cx.waker().clone());
                if count == 0 { Poll::Pending } else { Poll::Ready(Vec::from_iter(renewals.due.drain(..count))) }
            })
            .await;
            let (sent_at, work) =
                (link.now(), TreeWork::Renew(batch.iter().map(|(attachment, _)| *attachment).collect()));
            let response = response_of(link.ask(work, Freshness::Latest).await);
            let Ok(results) = response.decode::<Renewed>() else {
                batch.retain(|(_, member)| member.strong_count() > 0);
                self.renewals.lock().due.extend(batch);
                link.sleep(RETRY).await;
                continue;
            };
            self.skip_to(response.zxid);
            for (member, error) in
                batch.iter().zip(results).filter_map(|((_, member), error)| Some((member.upgrade()?, error)))
            {
                member.tell(|news| match error {
                    None => news.renewed_at = Some(sent_at),
                    Some(_) => news.end = Some(End::SessionLost),
                });
            }
            link.sleep(RENEWAL_PAUSE).await;
        }
    }

    pub(crate) fn request_renewal(&self, attachment: Attachment, member: Weak<Member>) {
        let mut renewals = self.renewals.lock();
        renewals.due.push((attachment, member));
        renewals.sender.take().into_iter().for_each(Waker::wake);
    }

    pub(crate) fn join(&self, waker: Waker) -> Arc<Member> {
        let mut index = self.index.lock();
        index.last_id += 1;
        let news = News { end: index.is_closed.then_some(End::Unavailable), ..News::default() };
        let member = Arc::new(Member { id: index.last_id, waker, news: Mutex::new(news) });
        index.members.insert(member.id, member.clone());
        member
    }

    /// The member has no interests left.
    pub(crate) fn leave(&self, member: &Member) {
        let mut index = self.index.lock();
        index.members.remove(&member.id);
        if !index.is_watched() {
            index.waiting.clear();
        }
    }

    /// Takes a member's news. It holds `waiting_events` already.
    pub(crate) fn news(&self, member: &Member, waiting_events: usize) -> News {
        // Read first: the events up to it are queued by now.
        let hub_zxid = self.zxid();
        let news = std::mem::take(&mut *member.news.lock());
        let is_flooded = waiting_events > WAITING_EVENTS_MAX;
        News { hub_zxid, end: news.end.or(is_flooded.then_some(End::EventsLost)), ..news }
    }

    pub(crate) fn zxid(&self) -> i64 {
        self.zxid.load(SeqCst)
    }

    /// Notes that the tree has reached `zxid`. If no path is watched, no earlier event is needed.
    pub(crate) fn skip_to(&self, zxid: i64) {
        let index = self.index.lock();
        if !index.is_watched() {
            self.zxid.fetch_max(zxid, SeqCst);
        }
    }

    pub(crate) fn wake_at(&self, zxid: i64, member: &Member) {
        let mut index = self.index.lock();
        if zxid <= self.zxid() {
            member.waker.wake_by_ref();
        } else {
            index.waiting.insert((zxid, member.id));
        }
    }

    pub(crate) fn has_memory_for(&self, bytes: usize) -> bool {
        self.index.lock().watch_bytes + bytes <= self.watch_bytes_max
    }

    /// Begins or ends a member's interest in a path, which takes `bytes` of memory.
    pub(crate) fn set_interest(&self, member: &Member, (path, reach): (&Bytes, Reach), is_wanted: bool, bytes: usize) {
        let (mut index, interest) = (self.index.lock(), (path.clone(), member.id));
        let interests = &mut index.interests[reach as usize];
        let has_changed = if is_wanted { interests.insert(interest) } else { interests.remove(&interest) };
        assert!(has_changed, "an interest begins and ends once");
        index.watch_bytes = if is_wanted { index.watch_bytes + bytes } else { index.watch_bytes - bytes };
        index.reader.take_if(|_| is_wanted).into_iter().for_each(Waker::wake);
    }
}
