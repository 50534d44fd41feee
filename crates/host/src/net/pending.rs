//! Bounds the connections that are not served yet: TLS handshakes in progress, and a proxy's connections before their header.
//!
//! A plain limit would let stalled ones lock everybody out until they time out. So when the limit is reached, the oldest one
//! gives way to a new connection, once it has had time enough for any working client.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A younger connection keeps its slot, so that a burst of honest clients waits in the backlog instead of evicting each other.
const PROTECTED_AGE: Duration = Duration::from_secs(1);
/// How often a connection that waits for a slot looks again.
const WAIT_POLL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub struct Pending {
    slots: Mutex<Slots>,
    /// Orders the connections that wait for a slot, so that only the first one polls.
    queue: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Slots {
    next: u64,
    /// Oldest first. Dropping a sender evicts its slot.
    taken: BTreeMap<u64, (Instant, watch::Sender<()>)>,
}

/// The place of one connection, until it is dropped or evicted.
pub struct Slot {
    pending: Arc<Pending>,
    number: u64,
    eviction: watch::Receiver<()>,
}

impl Pending {
    /// Waits for one of `limit()` slots. There is always at least one.
    pub async fn admit(self: &Arc<Self>, limit: impl Fn() -> usize) -> Slot {
        let _first = self.queue.lock().await;
        loop {
            if let Some(slot) = self.try_admit(limit(), Instant::now()) {
                return slot;
            }
            tokio::time::sleep(WAIT_POLL).await;
        }
    }

    fn try_admit(self: &Arc<Self>, limit: usize, now: Instant) -> Option<Slot> {
        let mut slots = self.slots.lock();
        while slots.taken.len() >= limit.max(1) {
            slots.taken.first_entry().filter(|oldest| now - oldest.get().0 >= PROTECTED_AGE)?.remove();
        }
        let (number, (evict, eviction)) = (slots.next, watch::channel(()));
        slots.next += 1;
        slots.taken.insert(number, (now, evict));
        Some(Slot { pending: self.clone(), number, eviction })
    }
}

impl Slot {
    /// Completes once the slot has been given to a newer connection.
    pub async fn evicted(&mut self) {
        // Nothing is ever sent: the sender is gone.
        let _ = self.eviction.changed().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.pending.slots.lock().taken.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_handshake_gives_way_once_it_has_had_its_time() {
        let (pending, start) = (Arc::<Pending>::default(), Instant::now());
        let is_evicted = |slot: &Slot| slot.eviction.has_changed().is_err();
        let (first, second) = (pending.try_admit(2, start).unwrap(), pending.try_admit(2, start).unwrap());
        assert!(pending.try_admit(2, start + PROTECTED_AGE / 2).is_none());
        let third = pending.try_admit(2, start + PROTECTED_AGE).unwrap();
        assert_eq!([&first, &second, &third].map(is_evicted), [true, false, false]);
        drop(third);
        let _fourth = pending.try_admit(2, start + PROTECTED_AGE).unwrap();
        assert!(!is_evicted(&second), "a finished handshake frees its slot");
    }

    #[test]
    fn a_lower_limit_evicts_as_many_as_it_must() {
        let (pending, start) = (Arc::<Pending>::default(), Instant::now());
        let slots = [(); 4].map(|()| pending.try_admit(4, start).unwrap());
        let _newest = pending.try_admit(2, start + PROTECTED_AGE).unwrap();
        assert_eq!(slots.each_ref().map(|slot| slot.eviction.has_changed().is_err()), [true, true, true, false]);
    }
}
