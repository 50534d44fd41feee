//! Wakes the tasks that wait for a topic to change, or for the view to reach a revision.

use crate::view::Topic;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Poll;

/// A flag that one task can wait for.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_raised: AtomicBool,
    waker: AtomicWaker,
}

impl Signal {
    pub fn raise(&self) {
        self.is_raised.store(true, SeqCst);
        self.waker.wake();
    }

    /// Completes once the flag is raised, and lowers it.
    pub fn raised(&self) -> impl Future<Output = ()> + Unpin + '_ {
        poll_fn(|cx| {
            self.waker.register(cx.waker());
            if self.is_raised.swap(false, SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

/// What a task waits for. Revisions sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Awaited {
    Revision(i64),
    Topic(Topic),
}

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    signals: BTreeMap<Awaited, BTreeMap<u64, Arc<Signal>>>,
    /// How many subscriptions have a prefix of each length. A changed key is looked up only at these.
    prefix_lengths: BTreeMap<usize, usize>,
}

/// All subscriptions of one view.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<Table>);

/// Its signal is raised by every change from its creation until it is dropped.
pub(crate) struct Subscription<'w> {
    waiters: &'w Waiters,
    awaited: Awaited,
    id: u64,
    pub signal: Arc<Signal>,
}

impl Waiters {
    pub fn subscribe(&self, awaited: Awaited) -> Subscription<'_> {
        let (signal, mut table) = (Arc::<Signal>::default(), self.0.lock());
        table.next_id += 1;
        let id = table.next_id;
        if let Awaited::Topic(Topic::Prefix(prefix)) = &awaited {
            *table.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        table.signals.entry(awaited.clone()).or_default().insert(id, signal.clone());
        Subscription { waiters: self, awaited, id, signal }
    }

    /// Wakes those that wait for this revision, an earlier one, or one of the topics.
    pub fn wake(&self, revision: i64, topics: BTreeSet<Topic>) {
        let table = self.0.lock();
        let reached = table.signals.range(..=Awaited::Revision(revision));
        reached.flat_map(|(_, signals)| signals.values()).for_each(|signal| signal.raise());
        let mut prefixes = BTreeSet::new();
        for topic in &topics {
            if let Topic::Key(key) = topic {
                prefixes.extend(table.prefix_lengths.range(..=key.len()).filter_map(|(length, _)| key.get(..*length)));
            }
        }
        let prefixes: Vec<_> = prefixes.into_iter().map(|prefix| Topic::Prefix(prefix.to_owned())).collect();
        let changed = topics.into_iter().chain(prefixes).filter_map(|topic| table.signals.get(&Awaited::Topic(topic)));
        changed.flat_map(BTreeMap::values).for_each(|signal| signal.raise());
    }

    pub fn wake_all(&self) {
        self.0.lock().signals.values().flat_map(BTreeMap::values).for_each(|signal| signal.raise());
    }

    /// The subscriptions to topics.
    pub fn blocked(&self) -> usize {
        let table = self.0.lock();
        table.signals.range(Awaited::Topic(Topic::Services)..).map(|(_, signals)| signals.len()).sum()
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut table = self.waiters.0.lock();
        let signals = table.signals.get_mut(&self.awaited).expect("a subscription is listed until it is dropped");
        signals.remove(&self.id);
        if signals.is_empty() {
            table.signals.remove(&self.awaited);
        }
        if let Awaited::Topic(Topic::Prefix(prefix)) = &self.awaited {
            let count = table.prefix_lengths.get_mut(&prefix.len()).expect("its length is counted");
            *count -= 1;
            if *count == 0 {
                table.prefix_lengths.remove(&prefix.len());
            }
        }
    }
}
