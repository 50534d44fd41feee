//! Bounds the handshakes in progress.
//!
//! A plain limit would let stalled handshakes lock everybody out until they time out. So when the limit is reached, the oldest one
//! gives way to a new connection, once it has had time enough for any working client.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A younger handshake keeps its slot, so that a burst of honest clients waits in the backlog instead of evicting each other.
const PROTECTED_AGE: Duration = Duration::from_secs(1);
/// How often a connection that waits for a slot looks again.
const WAIT_POLL: Duration = Duration::from_millis(2);

pub struct Pending {
    limit: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    next: u64,
    /// Oldest first. Dropping a sender evicts its slot.
    taken: BTreeMap<u64, (Instant, watch::Sender<()>)>,
}

/// The right to one handshake, until it is dropped or evicted.
pub struct Slot {
    pending: Arc<Pending>,
    number: u64,
    eviction: watch::Receiver<()>,
}

impl Pending {
    pub fn new(limit: usize) -> Arc<Pending> {
        Arc::new(Pending { limit, slots: Mutex::default() })
    }

    pub async fn admit(self: &Arc<Self>) -> Slot {
        loop {
            if let Some(slot) = self.try_admit(Instant::now()) {
                return slot;
            }
            tokio::time::sleep(WAIT_POLL).await;
        }
    }

    fn try_admit(self: &Arc<Self>, now: Instant) -> Option<Slot> {
        let mut slots = self.slots.lock();
        if slots.taken.len() >= self.limit {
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
        let (pending, start) = (Pending::new(2), Instant::now());
        let is_evicted = |slot: &Slot| slot.eviction.has_changed().is_err();
        let (first, second) = (pending.try_admit(start).unwrap(), pending.try_admit(start).unwrap());
        assert!(pending.try_admit(start + PROTECTED_AGE / 2).is_none());
        let third = pending.try_admit(start + PROTECTED_AGE).unwrap();
        assert_eq!([&first, &second, &third].map(is_evicted), [true, false, false]);
        drop(third);
        let _fourth = pending.try_admit(start + PROTECTED_AGE).unwrap();
        assert!(!is_evicted(&second), "a finished handshake frees its slot");
    }
}
