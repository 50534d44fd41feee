//! The queues in front of a worker's threads.
//!
//! A queue has no limit of its own. External inputs are admitted by count before they are sent (`Admission`). Internal
//! ones are bounded by their producer: the log writer answers each write set once, the consensus side passes on only
//! the entries that it was allowed to take, and the state side has at most the admitted tasks.
//!
//! The receiver takes all items at once, so a batch costs one lock. A wake-up costs more than most items, so they are
//! rare: an item that matters only with a later one causes none, and a receiver that waits for the disk sleeps through
//! other items.
//!
//! A sender can also avoid the wake-up: while the receiver sleeps, it may `claim` the items and do the work (`worker::Stage`).

use crate::clock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use stdx::Mono;

#[derive(Debug)]
struct Shared<T> {
    queue: Mutex<Queue<T>>,
    ready: Condvar,
}

#[derive(Debug)]
struct Queue<T> {
    items: Vec<T>,
    /// The highest urgency among the items.
    hurry: Hurry,
    asleep: Asleep,
    /// What the last step has asked for, if a sender took it.
    quiet: Option<Quiet>,
    stop: bool,
}

/// A time in which only `Hurry::Now` wakes a receiver that sleeps lightly.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quiet {
    pub until: Mono,
    /// See `Machine::is_patient`. It holds only until the next items are taken.
    pub is_patient: bool,
}

impl<T> Queue<T> {
    /// Leaves `items` empty.
    #[inline]
    fn push(&mut self, hurry: Hurry, items: &mut Vec<T>) {
        if self.items.is_empty() {
            std::mem::swap(&mut self.items, items)
        } else {
            self.items.append(items)
        }
        self.hurry = self.hurry.max(hurry);
    }

    fn take(&mut self, out: &mut Vec<T>) {
        debug_assert!(out.is_empty(), "what was received before has been handled");
        std::mem::swap(&mut self.items, out);
        (self.hurry, self.quiet) = (Hurry::Later, None);
    }

    fn round(&self) -> Round {
        if self.stop { Round::Stop } else { Round::Go }
    }

    /// Whether the receiver sleeps, and items of this urgency must be handled at once, by it or by a sender.
    #[inline]
    fn is_due(&self, hurry: Hurry) -> bool {
        match (self.asleep, hurry) {
            (Asleep::No, _) | (_, Hurry::Later) | (Asleep::Quietly, Hurry::Soon) => false,
            (Asleep::Lightly, Hurry::Soon) => self.quiet.is_none_or(|quiet| clock::now() >= quiet.until),
            (_, Hurry::Now) => true,
        }
    }
}

/// What wakes the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Asleep {
    /// It is awake, or about to look anyway.
    No,
    /// Only `Hurry::Now` wakes it. It takes the other items then.
    Quietly,
    /// It waits for anything.
    Lightly,
}

/// The urgency of an item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Hurry {
    /// It is needed only with whatever comes next, or at the receiver's timeout.
    Later,
    /// The receiver shall act on it, but may collect more of the kind for a moment.
    Soon,
    /// The receiver waits for this.
    Now,
}

impl<T> Shared<T> {
    #[inline]
    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        // A thread that panicked under the lock was only pushing, so the queue is intact.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn change_and_wake(&self, hurry: Hurry, f: impl FnOnce(&mut Queue<T>)) {
        let mut queue = self.lock();
        f(&mut queue);
        let due = hurry > Hurry::Later && queue.is_due(queue.hurry);
        if due {
            queue.asleep = Asleep::No;
        }
        drop(queue);
        if due {
            self.ready.notify_one();
        }
    }
}

/// The sending side of a thread's queue.
#[derive(Debug)]
pub struct Inbox<T>(Arc<Shared<T>>);

/// The receiving side. There is one.
#[derive(Debug)]
pub struct Outlet<T>(Arc<Shared<T>>);

/// Whether a thread goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Round {
    /// It does.
    Go,
    /// It ends after what it was given.
    Stop,
}

impl<T> Inbox<T> {
    /// A queue.
    #[must_use]
    pub fn new() -> (Inbox<T>, Outlet<T>) {
        let queue =
            Mutex::new(Queue { items: Vec::new(), hurry: Hurry::Later, asleep: Asleep::No, quiet: None, stop: false });
        let shared = Arc::new(Shared { queue, ready: Condvar::new() });
        (Inbox(shared.clone()), Outlet(shared))
    }

    /// Sends one thing.
    pub fn send(&self, item: T) {
        self.send_with(item, Hurry::Soon);
    }

    /// The same with another urgency.
    #[inline]
    pub fn send_with(&self, item: T, hurry: Hurry) {
        self.0.change_and_wake(hurry, |queue| {
            queue.items.push(item);
            queue.hurry = queue.hurry.max(hurry);
        });
    }

    /// Sends everything in `items`, in order, and leaves it empty.
    #[inline]
    pub fn send_all(&self, items: &mut Vec<T>, hurry: Hurry) {
        if !items.is_empty() {
            self.0.change_and_wake(hurry, |queue| queue.push(hurry, items));
        }
    }

    /// Ends a patient quiet, and queues `items` for the next step. Returns false, and does nothing, if they need a step of their own.
    #[inline]
    #[must_use]
    pub(crate) fn send_if_patient(&self, items: &mut Vec<T>) -> bool {
        let mut queue = self.0.lock();
        let is_idle = queue.hurry == Hurry::Later && queue.asleep == Asleep::Lightly;
        let is_patient = queue.quiet.take_if(|quiet| is_idle && quiet.is_patient).is_some();
        if is_patient {
            queue.push(Hurry::Later, items);
        }
        is_patient
    }

    /// Whether the receiver sleeps.
    #[cfg(test)]
    pub(crate) fn is_asleep(&self) -> bool {
        self.0.lock().asleep != Asleep::No
    }

    /// Ends the thread once it has handled what was sent before.
    pub fn stop(&self) {
        self.0.change_and_wake(Hurry::Now, |queue| {
            queue.stop = true;
            queue.hurry = Hurry::Now;
        });
    }
}

impl<T> Outlet<T> {
    /// Waits up to `wait` for something and moves all there is into `out`, which must be empty.
    pub fn receive(&self, wait: Duration, out: &mut Vec<T>) -> Round {
        self.receive_after(wait, Duration::ZERO, out)
    }

    /// The same, with the `quiet` of `wait`.
    pub fn receive_after(&self, wait: Duration, quiet: Duration, out: &mut Vec<T>) -> Round {
        let mut queue = self.wait_locked(wait, quiet);
        queue.take(out);
        queue.round()
    }

    /// Waits up to `wait` for an item above `Hurry::Later`. During the first `quiet`, only `Hurry::Now` ends the wait.
    pub fn wait(&self, wait: Duration, quiet: Duration) -> Round {
        self.wait_locked(wait, quiet).round()
    }

    fn wait_locked(&self, wait: Duration, quiet: Duration) -> MutexGuard<'_, Queue<T>> {
        let mut queue = self.0.lock();
        queue.quiet = None;
        if !quiet.is_zero() && queue.hurry < Hurry::Now {
            queue = self.sleep(queue, Asleep::Quietly, quiet.min(wait));
        }
        if queue.hurry == Hurry::Later {
            queue = self.sleep(queue, Asleep::Lightly, wait.saturating_sub(quiet));
        }
        queue
    }

    /// Moves all there is into `out`, which must be empty.
    pub fn take(&self, out: &mut Vec<T>) {
        self.0.lock().take(out);
    }

    /// Queues `items` like `Inbox::send_all`.
    pub(crate) fn send_all(&self, items: &mut Vec<T>, hurry: Hurry) {
        self.0.change_and_wake(hurry, |queue| queue.push(hurry, items));
    }

    /// Queues `items` without a wake-up. If it returns true, the receiver sleeps, and the sender must wake it or do its work.
    #[must_use]
    pub(crate) fn hand_over(&self, items: &mut Vec<T>, hurry: Hurry) -> bool {
        let mut queue = self.0.lock();
        queue.push(hurry, items);
        queue.is_due(queue.hurry)
    }

    /// For a sender that can do the receiver's work. If `items` or the queued ones are due, puts those before `items` and returns true.
    /// Otherwise it queues `items`.
    #[inline]
    #[must_use]
    pub(crate) fn claim(&self, items: &mut Vec<T>, hurry: Hurry) -> bool {
        let mut queue = self.0.lock();
        let is_due = queue.is_due(queue.hurry.max(hurry));
        if !is_due || !queue.items.is_empty() {
            queue.push(hurry, items);
        }
        if is_due && items.is_empty() {
            queue.take(items);
        } else if is_due {
            queue.quiet = None;
        }
        is_due
    }

    /// Ends a sender's turn, and returns whether something is due. Its `turn` is dropped under the queue's lock, so a sender that
    /// has failed to take one has either queued its items before this check, or gets a turn when it tries again. After a step, only
    /// `Hurry::Now` is due during its `quiet`.
    #[inline]
    #[must_use]
    pub(crate) fn release(&self, turn: impl Sized, quiet: Option<Option<Quiet>>) -> bool {
        let mut queue = self.0.lock();
        if let Some(quiet) = quiet {
            queue.quiet = quiet;
        }
        drop(turn);
        queue.is_due(queue.hurry)
    }

    /// Wakes the receiver.
    pub fn wake(&self) {
        self.0.lock().asleep = Asleep::No;
        self.0.ready.notify_one();
    }

    fn sleep<'q>(&self, mut queue: MutexGuard<'q, Queue<T>>, how: Asleep, wait: Duration) -> MutexGuard<'q, Queue<T>> {
        if queue.stop || wait.is_zero() {
            return queue;
        }
        queue.asleep = how;
        // A spurious wake-up ends the wait early, which only costs a round.
        let mut queue = self.0.ready.wait_timeout(queue, wait).unwrap_or_else(PoisonError::into_inner).0;
        queue.asleep = Asleep::No;
        queue
    }
}

/// How many things of one kind are queued, against a limit.
#[derive(Debug)]
pub struct Admission {
    queued: AtomicUsize,
    limit: usize,
}

impl Admission {
    /// Nothing queued.
    #[must_use]
    pub fn new(limit: usize) -> Admission {
        Admission { queued: AtomicUsize::new(0), limit }
    }

    /// Admits `n` more, or none.
    #[must_use]
    pub fn admit(&self, n: usize) -> bool {
        self.admit_with_reserve(n, 0)
    }

    /// The same under a limit that is higher by `reserve`.
    #[must_use]
    pub(crate) fn admit_with_reserve(&self, n: usize, reserve: usize) -> bool {
        if self.queued.fetch_add(n, Relaxed) + n <= self.limit + reserve {
            return true;
        }
        self.queued.fetch_sub(n, Relaxed);
        false
    }

    /// `n` left the queue.
    pub fn release(&self, n: usize) {
        self.queued.fetch_sub(n, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn admission_is_all_or_nothing() {
        let a = Admission::new(3);
        assert!(a.admit(2));
        assert!(!a.admit(2));
        assert!(a.admit(1));
        a.release(3);
        assert!(a.admit(3));
    }

    #[test]
    fn a_receiver_takes_all_there_is_in_order_and_then_stops() {
        let (inbox, outlet) = Inbox::new();
        let mut out = Vec::new();
        assert_eq!(outlet.receive(Duration::ZERO, &mut out), Round::Go);
        assert_eq!(outlet.receive(Duration::from_millis(1), &mut out), Round::Go);
        inbox.send(1);
        inbox.send_all(&mut vec![2, 3], Hurry::Later);
        inbox.stop();
        assert_eq!(outlet.receive(Duration::from_secs(9), &mut out), Round::Stop);
        assert_eq!(out, [1, 2, 3]);
    }

    #[test]
    fn a_quiet_receiver_is_woken_only_by_what_it_waits_for() {
        let long = Duration::from_secs(60);
        let (inbox, outlet) = Inbox::new();
        let thread = std::thread::spawn(move || {
            let mut out = Vec::new();
            outlet.wait(long, long);
            outlet.take(&mut out);
            out
        });
        while inbox.0.lock().asleep != Asleep::Quietly {
            std::thread::yield_now();
        }
        inbox.send(1);
        inbox.send_all(&mut vec![2], Hurry::Later);
        assert_eq!(inbox.0.lock().asleep, Asleep::Quietly);
        inbox.send_all(&mut vec![3], Hurry::Now);
        assert_eq!(thread.join().unwrap(), [1, 2, 3]);
    }

    #[test]
    fn what_comes_later_wakes_nobody_and_is_taken_along() {
        let (inbox, outlet) = Inbox::new();
        inbox.send_all(&mut vec![1], Hurry::Later);
        let thread = std::thread::spawn(move || {
            let mut out = Vec::new();
            outlet.receive(Duration::from_secs(60), &mut out);
            out
        });
        while !inbox.is_asleep() {
            assert!(!thread.is_finished(), "it keeps nobody awake either");
            std::thread::yield_now();
        }
        inbox.send_all(&mut vec![2], Hurry::Later);
        assert!(inbox.is_asleep());
        inbox.send(3);
        assert_eq!(thread.join().unwrap(), [1, 2, 3]);
    }

    #[test]
    fn a_sleeping_receiver_with_an_empty_queue_stops_at_once() {
        let (inbox, outlet) = Inbox::<()>::new();
        let thread = std::thread::spawn(move || {
            let began = Instant::now();
            (outlet.receive(Duration::from_secs(60), &mut Vec::new()), began.elapsed())
        });
        while !inbox.is_asleep() {
            std::thread::yield_now();
        }
        inbox.stop();
        let (round, waited) = thread.join().unwrap();
        assert_eq!(round, Round::Stop);
        assert!(waited < Duration::from_secs(60), "nobody woke it");
    }

    #[test]
    fn a_sleeping_receiver_is_woken() {
        let (inbox, outlet) = Inbox::new();
        let thread = std::thread::spawn(move || {
            let mut got = Vec::new();
            let mut out = Vec::new();
            while outlet.receive(Duration::from_secs(60), &mut out) == Round::Go {
                got.append(&mut out);
            }
            got.append(&mut out);
            got
        });
        for i in 0..1000 {
            inbox.send(i);
        }
        inbox.stop();
        assert_eq!(thread.join().unwrap(), (0..1000).collect::<Vec<_>>());
    }
}
