//! CLIENT PAUSE: commands of clients wait before they are taken up, on every node.
//!
//! ```text
//!   CLIENT PAUSE ─ in its turn ─▶ Pauses ─ cluster::Pause ─▶ the other nodes, and whoever is linked later
//!                                   │
//!   Session::command ─ in force? ───┴─▶ Action::Hold ─▶ the connection says the same again when the time is up, or when
//!                                                       something else was said about pauses
//! ```
//!
//! The latest that was said anywhere holds everywhere: a node that missed something learns it when it is linked again. The client
//! that asked has its answer before other nodes have heard: what their clients write until then is written.

use super::commands::LOOK_AGAIN;
use cluster::{NamespaceId, Pause};
use command::Args;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};
use std::time::Duration;
use stdx::{Mono, WallMs};

/// What was said last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Said {
    /// The wall clock's time when it was said, or later: rises with whatever is said.
    stamp: u64,
    /// Whether those wait, too, that change nothing.
    pub(super) everything: bool,
    until: Mono,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// `None` for the built-in namespaces, which share theirs.
    namespace: Option<NamespaceId>,
    /// Until when the latest pause goes on: while there is none, a command costs a load.
    until: AtomicU64,
    said: Mutex<Said>,
}

/// A command that waits for the end of a pause.
#[derive(Debug)]
pub struct Held {
    /// Its words.
    pub words: Args,
    /// When they are to be given again at the latest.
    pub until: Mono,
    stamp: u64,
    pauses: Arc<Pauses>,
}

impl Held {
    /// It is looked at again now and then: the script that it runs may have become known here.
    pub(super) fn new(words: Args, pause: Said, pauses: Arc<Pauses>, now: Mono) -> Held {
        Held { words, until: pause.until.min(now + LOOK_AGAIN), stamp: pause.stamp, pauses }
    }

    /// Whether the pause was changed or ended since the command was held.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.pauses.said.lock().stamp != self.stamp
    }
}

impl Pauses {
    /// Those of one namespace.
    pub(crate) fn of(namespace: NamespaceId) -> Pauses {
        Pauses { namespace: Some(namespace), ..Pauses::default() }
    }

    /// The pause that goes on.
    pub(super) fn in_force(&self, now: Mono) -> Option<Said> {
        if self.until.load(Acquire) <= now.0 {
            return None;
        }
        Some(*self.said.lock()).filter(|said| said.until > now)
    }

    /// CLIENT PAUSE. What an earlier one that goes on lets wait, and for how long, stays so.
    pub(super) fn begin(&self, everything: bool, length: Duration, now: Mono, wall: WallMs) {
        let before = self.in_force(now);
        self.say(wall, |said| {
            said.everything = everything || before.is_some_and(|before| before.everything);
            said.until = before.map_or(now, |before| before.until).max(now + length);
        });
    }

    /// CLIENT UNPAUSE.
    pub(super) fn end(&self, wall: WallMs) {
        self.say(wall, |said| (said.everything, said.until) = (false, Mono(0)));
    }

    fn say(&self, wall: WallMs, change: impl FnOnce(&mut Said)) {
        let mut said = self.said.lock();
        said.stamp = wall.0.max(said.stamp + 1);
        change(&mut said);
        self.until.store(said.until.0, Release);
    }

    /// Another node says this; whether it is news.
    pub(super) fn adopt(&self, pause: Pause, now: Mono) -> bool {
        let mut said = self.said.lock();
        if pause.stamp <= said.stamp {
            return false;
        }
        let until = if pause.left_ms == 0 { Mono(0) } else { now + Duration::from_millis(pause.left_ms) };
        *said = Said { stamp: pause.stamp, everything: pause.everything, until };
        self.until.store(until.0, Release);
        true
    }

    /// What another node is to know; `None` while nothing was ever said.
    #[must_use]
    pub fn latest(&self, now: Mono) -> Option<Pause> {
        let said = *self.said.lock();
        let left_ms = u64::try_from(said.until.since(now).as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        (said.stamp > 0).then_some(Pause {
            namespace: self.namespace,
            stamp: said.stamp,
            everything: said.everything,
            left_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGIN: Mono = Mono(1_000_000_000);

    fn after(ms: u64) -> Mono {
        BEGIN + Duration::from_millis(ms)
    }

    /// What holds at a time, as (whether everything waits, milliseconds left).
    fn left(pauses: &Pauses, ms: u64) -> Option<(bool, u64)> {
        let pause = pauses.in_force(after(ms))?;
        Some((pause.everything, pause.until.since(after(ms)).as_millis() as u64))
    }

    #[test]
    fn the_longer_pause_and_the_wider_one_hold() {
        let pauses = Pauses::default();
        assert_eq!((left(&pauses, 0), pauses.latest(BEGIN)), (None, None));
        pauses.begin(false, Duration::from_millis(300), BEGIN, WallMs(7));
        pauses.begin(true, Duration::from_millis(100), BEGIN, WallMs(7));
        pauses.begin(false, Duration::from_millis(200), BEGIN, WallMs(7));
        assert_eq!(
            (left(&pauses, 0), left(&pauses, 299), left(&pauses, 300)),
            (Some((true, 300)), Some((true, 1)), None)
        );
        // What is over leaves nothing to the next one.
        pauses.begin(false, Duration::from_millis(10), after(300), WallMs(7));
        assert_eq!(left(&pauses, 300), Some((false, 10)));
        pauses.end(WallMs(7));
        assert_eq!(left(&pauses, 300), None);
    }

    #[test]
    fn the_latest_that_was_said_anywhere_holds_everywhere() {
        let [here, there] = [Pauses::default(), Pauses::default()];
        here.begin(true, Duration::from_millis(300), BEGIN, WallMs(50));
        let pause = here.latest(BEGIN).expect("something was said");
        assert!(there.adopt(pause, after(5)));
        assert_eq!(left(&there, 5), Some((true, 300)));
        // The other node's clock is behind, and what it says is later all the same.
        there.end(WallMs(20));
        let end = there.latest(after(10)).expect("something was said");
        assert!(here.adopt(end, after(10)));
        assert_eq!(left(&here, 10), None);
        assert!(!there.adopt(pause, after(15)), "a message that comes late");
        assert_eq!(left(&there, 15), None);
    }
}
