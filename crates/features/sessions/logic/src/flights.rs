//! Single flight: of the concurrent touches of one session on a node, one writes and the others wait for it.

use crate::Handle;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// The sessions with a touch under way, and the tasks that wait for each.
#[derive(Default)]
pub struct Flights(Mutex<BTreeMap<Handle, Vec<Waker>>>);

/// The right to write a touch. Dropping it wakes the waiters, also if its request is cancelled.
pub struct Flight<'a> {
    flights: &'a Flights,
    handle: Handle,
}

impl Flights {
    /// Begins a flight. If one is under way, it waits for the end of that and returns `None`.
    pub async fn begin_or_wait(&self, handle: Handle) -> Option<Flight<'_>> {
        let mut has_waited = false;
        poll_fn(|cx| match self.lock().entry(handle) {
            Entry::Vacant(_) if has_waited => Poll::Ready(None),
            Entry::Vacant(entry) => {
                entry.insert(Vec::new());
                Poll::Ready(Some(Flight { flights: self, handle }))
            }
            Entry::Occupied(mut entry) => {
                if !has_waited || !entry.get().iter().any(|waker| waker.will_wake(cx.waker())) {
                    entry.get_mut().push(cx.waker().clone());
                }
                has_waited = true;
                Poll::Pending
            }
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Handle, Vec<Waker>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        let waiters = self.flights.lock().remove(&self.handle);
        waiters.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Context;

    #[test]
    fn a_second_touch_waits_for_the_first_of_the_same_session() {
        let (flights, cx) = (Flights::default(), &mut Context::from_waker(Waker::noop()));
        let [one, other] = [1, 2].map(|byte| Handle::random(&[byte; 32]));
        let Poll::Ready(Some(first)) = pin!(flights.begin_or_wait(one)).poll(cx) else { panic!("none is under way") };
        let mut second = pin!(flights.begin_or_wait(one));
        assert!(second.as_mut().poll(cx).is_pending());
        assert!(matches!(pin!(flights.begin_or_wait(other)).poll(cx), Poll::Ready(Some(_))));
        drop(first);
        assert!(matches!(second.poll(cx), Poll::Ready(None)));
        assert!(flights.lock().is_empty());
    }
}
