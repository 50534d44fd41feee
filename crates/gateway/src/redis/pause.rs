//! `CLIENT PAUSE`: delays client commands on every node.
//!
//! ```text
//!   CLIENT PAUSE ─ deferred ─▶ Pauses ─ cluster::Pause ─▶ other nodes, also those that connect later
//!                                 │
//!   ConnectionState::command ─────┴─▶ Action::Paused ─▶ submitted again when the pause expires or changes
//! ```
//!
//! The last writer wins across the cluster, and a node that missed an update gets it when its link is back. The client
//! gets its reply before other nodes know of the pause, so their clients may still write for a moment.

use crate::redis::commands::RECHECK_INTERVAL;
use cluster::{NamespaceId, Pause};
use command::Args;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;
use stdx::{Mono, WallMs};

/// The result of the latest `CLIENT PAUSE` or `UNPAUSE`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PauseState {
    /// Orders updates across nodes: the wall clock in milliseconds, but always above the previous stamp.
    stamp: u64,
    /// Mode `ALL`: reads are paused too.
    pub(super) everything: bool,
    until: Mono,
}

/// The pause state of a namespace.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// `None` for the built-in namespaces, which share one state.
    namespace: Option<NamespaceId>,
    /// A copy of `state.until`, so that a command costs one atomic load while there is no pause.
    until: AtomicU64,
    state: Mutex<PauseState>,
}

/// A command that waits for the end of a pause.
#[derive(Debug)]
pub struct PausedCommand {
    /// The command's arguments.
    pub words: Args,
    /// The latest time at which to submit it again.
    pub until: Mono,
    stamp: u64,
    pauses: Arc<Pauses>,
}

impl PausedCommand {
    /// The command is rechecked periodically: its script may have reached the local replica and declare no writes.
    pub(super) fn new(words: Args, pause: PauseState, pauses: Arc<Pauses>, now: Mono) -> PausedCommand {
        PausedCommand { words, until: pause.until.min(now + RECHECK_INTERVAL), stamp: pause.stamp, pauses }
    }

    /// Whether the pause was changed or ended since the command was paused.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.pauses.state.lock().stamp != self.stamp
    }
}

impl Pauses {
    pub(crate) fn of(namespace: NamespaceId) -> Pauses {
        Pauses { namespace: Some(namespace), ..Pauses::default() }
    }

    pub(super) fn active(&self, now: Mono) -> Option<PauseState> {
        if self.until.load(Acquire) <= now.0 {
            return None;
        }
        Some(*self.state.lock()).filter(|state| state.until > now)
    }

    /// `CLIENT PAUSE`. If a pause is active, the stricter mode and the later end apply.
    pub(super) fn begin(&self, everything: bool, length: Duration, now: Mono, wall: WallMs) {
        let before = self.active(now);
        self.update(wall, |state| {
            state.everything = everything || before.is_some_and(|before| before.everything);
            state.until = before.map_or(now, |before| before.until).max(now + length);
        });
    }

    /// CLIENT UNPAUSE.
    pub(super) fn end(&self, wall: WallMs) {
        self.update(wall, |state| (state.everything, state.until) = (false, Mono(0)));
    }

    fn update(&self, wall: WallMs, change: impl FnOnce(&mut PauseState)) {
        let mut state = self.state.lock();
        state.stamp = wall.0.max(state.stamp + 1);
        change(&mut state);
        self.until.store(state.until.0, Release);
    }

    /// Applies an update from another node. Returns whether it is newer than the current state.
    pub(super) fn adopt(&self, pause: Pause, now: Mono) -> bool {
        let mut state = self.state.lock();
        if pause.stamp <= state.stamp {
            return false;
        }
        let until = if pause.left_ms == 0 { Mono(0) } else { now + Duration::from_millis(pause.left_ms) };
        *state = PauseState { stamp: pause.stamp, everything: pause.everything, until };
        self.until.store(until.0, Release);
        true
    }

    /// The state to send to other nodes; `None` if there has never been an update.
    #[must_use]
    pub fn latest(&self, now: Mono) -> Option<Pause> {
        let state = *self.state.lock();
        let left_ms = u64::try_from(state.until.since(now).as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        (state.stamp > 0).then_some(Pause {
            namespace: self.namespace,
            stamp: state.stamp,
            everything: state.everything,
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

    /// The active pause at a time, as (mode is `ALL`, milliseconds left).
    fn left(pauses: &Pauses, ms: u64) -> Option<(bool, u64)> {
        let pause = pauses.active(after(ms))?;
        Some((pause.everything, pause.until.since(after(ms)).as_millis() as u64))
    }

    #[test]
    fn overlapping_pauses_keep_the_later_end_and_the_stricter_mode() {
        let pauses = Pauses::default();
        assert_eq!((left(&pauses, 0), pauses.latest(BEGIN)), (None, None));
        pauses.begin(false, Duration::from_millis(300), BEGIN, WallMs(7));
        pauses.begin(true, Duration::from_millis(100), BEGIN, WallMs(7));
        pauses.begin(false, Duration::from_millis(200), BEGIN, WallMs(7));
        assert_eq!(
            (left(&pauses, 0), left(&pauses, 299), left(&pauses, 300)),
            (Some((true, 300)), Some((true, 1)), None)
        );
        // An expired pause does not affect the next one.
        pauses.begin(false, Duration::from_millis(10), after(300), WallMs(7));
        assert_eq!(left(&pauses, 300), Some((false, 10)));
        pauses.end(WallMs(7));
        assert_eq!(left(&pauses, 300), None);
    }

    #[test]
    fn the_latest_update_wins_on_every_node() {
        let [here, there] = [Pauses::default(), Pauses::default()];
        here.begin(true, Duration::from_millis(300), BEGIN, WallMs(50));
        let pause = here.latest(BEGIN).expect("something was said");
        assert!(there.adopt(pause, after(5)));
        assert_eq!(left(&there, 5), Some((true, 300)));
        // The other node's clock is behind, but its update still counts as later.
        there.end(WallMs(20));
        let end = there.latest(after(10)).expect("something was said");
        assert!(here.adopt(end, after(10)));
        assert_eq!(left(&here, 10), None);
        assert!(!there.adopt(pause, after(15)), "a message that comes late");
        assert_eq!(left(&there, 15), None);
    }
}
