//! A state machine that its senders may step.
//!
//! A stage has a thread, which steps it on timeouts and when no sender does. But a wake-up costs more than a step, in
//! CPU time and above all in latency, and a write crosses many stages. So a sender that finds the thread asleep steps
//! the machine on its own thread. Under load that would turn a few large steps into many small ones, so the sender then
//! wakes the thread instead.
//!
//! A sender must hold no lock that a step may need. Only the holder of the machine takes from the queue, so inputs are
//! handled in order.

use crate::inbox::{Hurry, Outlet, Quiet, Round};
use crate::worker::pace::Crowd;
use crate::{Step, clock};
use parking_lot::Mutex;
use platform::AbortOnPanic;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;

/// How many steps in a row a sender does, before it leaves the rest to the thread.
const STEPS_MAX: usize = 4;
/// Inputs within a millisecond that tell load from single requests: a write takes five on its leader, and one client sends up to four.
const CROWD: usize = 24;

/// What a stage steps.
pub trait Machine<T> {
    /// Handles the inputs, which may be none, and leaves them empty. Returns for how long the next ones are worth waiting for,
    /// other than urgent ones. `now` was read after all of the inputs had arrived.
    fn step(&mut self, inputs: &mut Vec<T>, now: Mono) -> Duration;

    /// How long it can wait for inputs.
    fn timeout(&self) -> Duration;

    /// After a step that asked for quiet: whether the input that ends the quiet needs no step of its own, because another must follow.
    fn is_patient(&self) -> bool {
        false
    }

    /// No step follows.
    fn end(&mut self);
}

/// See the module.
pub struct Stage<T, M> {
    queue: Outlet<T>,
    machine: Mutex<Held<M>>,
    crowded: AtomicBool,
}

struct Held<M> {
    machine: M,
    crowd: Crowd,
}

impl<T, M: Machine<T>> Stage<T, M> {
    /// A machine behind its queue.
    pub fn new(queue: Outlet<T>, machine: M) -> Stage<T, M> {
        let held = Held { machine, crowd: Crowd::new(clock::now()) };
        Stage { queue, machine: Mutex::new(held), crowded: AtomicBool::new(false) }
    }

    /// Runs as the stage's thread until it is stopped. The last inputs are handled here, never by a sender.
    pub fn run(&self) {
        let (mut inputs, mut quiet) = (Vec::new(), Duration::ZERO);
        loop {
            let timeout = self.machine.lock().machine.timeout();
            let round = self.queue.wait(timeout, quiet);
            let mut held = self.machine.lock();
            self.queue.take(&mut inputs);
            quiet = self.step(&mut held, &mut inputs);
            if round == Round::Stop {
                held.machine.end();
                return;
            }
        }
    }

    /// Returns for how long the machine wants quiet.
    #[inline]
    fn step(&self, held: &mut Held<M>, inputs: &mut Vec<T>) -> Duration {
        // Read after the inputs were taken: an earlier reading, before a pause of the process, would shorten the time for
        // which a replica protects the sender's lease.
        let now = clock::now();
        held.crowd.add(inputs.len(), now);
        self.crowded.store(held.crowd.size() >= CROWD, Relaxed);
        // A task that panics is caught; the machine must not be stepped after that.
        let guard = AbortOnPanic;
        let quiet = held.machine.step(inputs, now);
        drop(guard);
        assert!(inputs.is_empty(), "a step handles everything");
        quiet
    }
}

impl<T: Send, M: Machine<T> + Send> Step<T> for Stage<T, M> {
    fn submit(&self, inputs: &mut Vec<T>, mut hurry: Hurry) {
        if self.crowded.load(Relaxed) {
            return self.queue.send_all(inputs, hurry);
        }
        for _ in 0..STEPS_MAX {
            // The holder of the machine checks the queue as it lets go.
            let turn = || self.machine.try_lock();
            let Some(mut held) = turn().or_else(|| self.queue.hand_over(inputs, hurry).then(turn)?) else { return };
            let stepped = self.queue.claim(inputs, hurry).then(|| self.step(&mut held, inputs));
            let quiet = |time: Duration| Quiet { until: clock::now() + time, is_patient: held.machine.is_patient() };
            let quiet = stepped.map(|time| (!time.is_zero()).then(|| quiet(time)));
            if !self.queue.release(held, quiet) {
                return;
            }
            hurry = Hurry::Later;
        }
        self.queue.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::Inbox;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::time::Instant;

    const LONG: Duration = Duration::from_secs(60);

    /// The sender after whose inputs the machine is patient.
    const PATIENT: usize = 9;

    /// Remembers what it saw, and counts it where others can see.
    struct Recorder {
        seen: Vec<(usize, usize)>,
        count: Arc<AtomicUsize>,
        quiet: Duration,
    }

    impl Machine<(usize, usize)> for Recorder {
        fn step(&mut self, inputs: &mut Vec<(usize, usize)>, _: Mono) -> Duration {
            self.count.fetch_add(inputs.len(), SeqCst);
            self.seen.append(inputs);
            self.quiet
        }

        fn is_patient(&self) -> bool {
            self.seen.last().is_some_and(|(sender, _)| *sender == PATIENT)
        }

        fn timeout(&self) -> Duration {
            LONG
        }

        fn end(&mut self) {}
    }

    type Recorded = Stage<(usize, usize), Recorder>;

    fn stage(quiet: Duration) -> (Inbox<(usize, usize)>, Arc<Recorded>, Arc<AtomicUsize>) {
        let (inbox, outlet) = Inbox::new();
        let count = Arc::new(AtomicUsize::new(0));
        let recorder = Recorder { seen: Vec::new(), count: count.clone(), quiet };
        (inbox, Arc::new(Stage::new(outlet, recorder)), count)
    }

    fn until(done: impl Fn() -> bool) {
        let limit = Instant::now() + LONG / 2;
        while !done() {
            assert!(Instant::now() < limit, "something was left in the queue");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_patient_machine_takes_the_end_of_its_quiet_with_the_next_input() {
        let (inbox, stage, count) = stage(LONG);
        let thread = std::thread::spawn({
            let stage = stage.clone();
            move || stage.run()
        });
        until(|| inbox.is_asleep());
        stage.submit(&mut vec![(PATIENT, 0)], Hurry::Soon);
        assert!(inbox.send_if_patient(&mut vec![(0, 1)]));
        assert!(!inbox.send_if_patient(&mut vec![(0, 2)]), "the quiet has ended");
        assert_eq!(count.load(SeqCst), 1);
        stage.submit(&mut vec![(0, 2)], Hurry::Soon);
        assert_eq!(count.load(SeqCst), 3);
        assert!(!inbox.send_if_patient(&mut vec![(0, 3)]), "the last step was not patient");
        stage.submit(&mut vec![(PATIENT, 3)], Hurry::Now);
        stage.submit(&mut vec![(0, 4)], Hurry::Soon);
        assert!(!inbox.send_if_patient(&mut vec![(0, 5)]), "an input waits for the end of the quiet");
        inbox.stop();
        thread.join().unwrap();
    }

    /// Several senders at once, with and without the thread: everything is handled soon, and in each sender's order.
    #[test]
    fn nothing_is_left_behind_and_each_sender_keeps_its_order() {
        const SENDERS: usize = 4;
        const EACH: usize = 5_000;
        let (inbox, stage, count) = stage(Duration::ZERO);
        let thread = std::thread::spawn({
            let stage = stage.clone();
            move || stage.run()
        });
        std::thread::scope(|scope| {
            for sender in 0..SENDERS {
                let (inbox, stage, count) = (&inbox, &stage, &count);
                scope.spawn(move || {
                    for i in 0..EACH {
                        match i % 3 {
                            0 => inbox.send((sender, i)),
                            _ => stage.submit(&mut vec![(sender, i)], Hurry::Soon),
                        }
                        if i % 100 == 0 {
                            // Lets the thread fall asleep, and finds what only the thread's timeout would bring to light.
                            until(|| count.load(SeqCst) > i);
                        }
                    }
                });
            }
        });
        until(|| count.load(SeqCst) == SENDERS * EACH);
        inbox.stop();
        thread.join().expect("the thread ends");
        let seen = &stage.machine.lock().machine.seen;
        for sender in 0..SENDERS {
            assert!(seen.iter().filter(|(s, _)| *s == sender).map(|(_, i)| *i).eq(0..EACH));
        }
    }

    #[test]
    fn a_sender_steps_it_while_the_thread_sleeps() {
        let (inbox, stage, count) = stage(Duration::ZERO);
        stage.submit(&mut vec![(0, 0)], Hurry::Soon);
        assert_eq!(count.load(SeqCst), 0, "the thread is about to look");
        let thread = std::thread::spawn({
            let stage = stage.clone();
            move || stage.run()
        });
        until(|| count.load(SeqCst) == 1 && inbox.is_asleep());
        inbox.send_with((0, 1), Hurry::Later);
        stage.submit(&mut vec![(0, 2)], Hurry::Soon);
        assert_eq!(stage.machine.lock().machine.seen, [(0, 0), (0, 1), (0, 2)]);
        assert!(inbox.is_asleep(), "nobody was woken");
        inbox.stop();
        thread.join().expect("the thread ends");
    }

    #[test]
    fn what_does_not_hurry_waits_while_the_machine_wants_quiet() {
        let (inbox, stage, count) = stage(LONG);
        let thread = std::thread::spawn({
            let stage = stage.clone();
            move || stage.run()
        });
        until(|| inbox.is_asleep());
        stage.submit(&mut vec![(0, 0)], Hurry::Soon);
        assert_eq!(count.load(SeqCst), 1);
        stage.submit(&mut vec![(0, 1)], Hurry::Soon);
        assert_eq!(count.load(SeqCst), 1, "the machine wants quiet");
        stage.submit(&mut vec![(0, 2)], Hurry::Now);
        assert_eq!(count.load(SeqCst), 3);
        inbox.stop();
        thread.join().expect("the thread ends");
    }
}
