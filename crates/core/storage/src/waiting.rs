//! Whether the current thread may wait for a table read.
//!
//! A *miss* is a read that neither the engine's caches nor the page cache can answer. Its effect depends on the enclosing scope:
//!
//! | scope | on a miss |
//! |---|---|
//! | none | the thread waits |
//! | [`counting_waits`] | the thread waits, and the scope reports it |
//! | [`without_waiting`] | the read fails, and the scope returns the [`Miss`] for another thread to fetch |
//!
//! The rule belongs to the thread, not to a view, so that it covers snapshots, range deletions and every layer above the engine.
//!
//! Invariant: `without_waiting` never returns a result that was computed after a failed read, even if the caller ignored the error.

use crate::{EngineError, View};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::ops::ControlFlow;

/// Bytes that a fetch charges for each record, besides its key and value.
const RECORD_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Unwatched,
    Counted,
    Refused,
    /// A read was refused.
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Unwatched) };
    static WAITS: Cell<u64> = const { Cell::new(0) };
    static MISS: RefCell<Option<Wanted>> = const { RefCell::new(None) };
}

/// A read that has to come from the disk. [`crate::Replica::fetch`] brings it into the caches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Miss(Option<Box<Wanted>>);

/// The target of a missed read, in engine keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    Key(Vec<u8>),
    Range { start: Vec<u8>, end: Vec<u8>, is_reverse: bool },
}

impl Miss {
    pub(crate) fn of_key(key: &[u8]) -> Miss {
        Miss(Some(Box::new(Wanted::Key(key.to_vec()))))
    }

    /// Whether the lookup would really wait. For a range it is assumed.
    pub(crate) fn needs_disk(&self, engine: &dyn View) -> bool {
        let Some(Wanted::Key(key)) = self.0.as_deref() else { return true };
        without_waiting(|| engine.get(key)).is_err()
    }

    /// Repeats the read, limited to `range_bytes` for a range. Returns the record of a point lookup. Errors are ignored: the reader's
    /// retry reports them.
    pub(crate) fn fetch(&self, engine: &dyn View, range_bytes: usize) -> Option<(&[u8], Bytes)> {
        let mut left = range_bytes;
        let mut visit = |key: &[u8], value: &Bytes| {
            left = left.saturating_sub(RECORD_BYTES + key.len() + value.len());
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let read = || match self.0.as_deref()? {
            Wanted::Key(key) => Some((&key[..], engine.get(key).ok()??)),
            Wanted::Range { start, end, is_reverse } => {
                let scan = if *is_reverse { View::scan_reverse } else { View::scan };
                scan(engine, start, end, &mut visit).ok().and(None)
            }
        };
        in_mode(Mode::Unwatched, read).0
    }
}

/// Returns the result of `work`, and the mode at its end.
#[inline(always)]
fn in_mode<T>(mode: Mode, work: impl FnOnce() -> T) -> (T, Mode) {
    let outer = RestoreOnPanic(MODE.replace(mode));
    let result = work();
    (result, MODE.replace(ManuallyDrop::new(outer).0))
}

/// The mode of the enclosing scope. A thread that survives a panic must not go on refusing reads.
struct RestoreOnPanic(Mode);

impl Drop for RestoreOnPanic {
    fn drop(&mut self) {
        MODE.set(self.0);
        MISS.set(None);
    }
}

/// Runs `work` on data that is in memory, until it calls [`allow_waiting`].
///
/// # Errors
/// The first read that needs the disk. It has failed with [`EngineError::Miss`].
#[inline(always)]
pub fn without_waiting<T>(work: impl FnOnce() -> T) -> Result<T, Miss> {
    match in_mode(Mode::Refused, work) {
        (_, Mode::Missed) => Err(Miss(MISS.take().map(Box::new))),
        (result, _) => Ok(result),
    }
}

/// Runs `work`, and returns whether it waited for the disk.
#[inline]
pub fn counting_waits<T>(work: impl FnOnce() -> T) -> (T, bool) {
    let before = WAITS.get();
    let (result, _) = in_mode(Mode::Counted, work);
    (result, WAITS.get() != before)
}

/// Lets the rest of the enclosing [`without_waiting`] wait. Work calls it before its first change, after which it cannot start again.
///
/// # Panics
/// If the work has ignored a miss.
#[inline]
pub fn allow_waiting() {
    match MODE.get() {
        Mode::Refused => MODE.set(Mode::Counted),
        Mode::Missed => panic!("nothing is changed after a miss"),
        Mode::Unwatched | Mode::Counted => {}
    }
}

/// The waits of this thread inside [`counting_waits`], since it started.
#[must_use]
pub fn counted_waits() -> u64 {
    WAITS.get()
}

/// A view calls this before it waits for the disk.
///
/// # Errors
/// `Miss` inside [`without_waiting`].
pub fn before_waiting() -> Result<(), EngineError> {
    match MODE.get() {
        Mode::Unwatched => {}
        Mode::Counted => WAITS.set(WAITS.get() + 1),
        Mode::Refused | Mode::Missed => {
            MODE.set(Mode::Missed);
            return Err(EngineError::Miss);
        }
    }
    Ok(())
}

/// Whether this thread counts or refuses waits.
pub(crate) fn is_watched() -> bool {
    MODE.get() != Mode::Unwatched
}

/// Whether this thread may wait, and counts it.
pub(crate) fn is_counted() -> bool {
    MODE.get() == Mode::Counted
}

/// Records the target of a read, if it is the first miss of its scope.
pub(crate) fn note_miss(error: &EngineError, wanted: impl FnOnce() -> Wanted) {
    if *error == EngineError::Miss {
        MISS.set(MISS.take().or_else(|| Some(wanted())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_miss_still_fails_its_scope() {
        assert!(without_waiting(|| before_waiting().is_ok()).is_err());
        assert_eq!(without_waiting(|| 7), Ok(7));
    }

    #[test]
    fn after_a_change_reads_wait_and_are_counted() {
        let changing = || {
            allow_waiting();
            before_waiting()
        };
        assert_eq!(counting_waits(|| without_waiting(changing)), (Ok(Ok(())), true));
        assert_eq!(counting_waits(|| without_waiting(before_waiting).is_err()), (true, false));
    }

    #[test]
    fn a_panic_ends_its_scope() {
        let panicking = || without_waiting(|| before_waiting().unwrap());
        assert!(std::panic::catch_unwind(panicking).is_err());
        assert_eq!(before_waiting(), Ok(()));
    }

    #[test]
    #[should_panic(expected = "nothing is changed after a miss")]
    fn a_change_after_an_ignored_miss_is_a_bug() {
        let _ = without_waiting(|| {
            let _ = before_waiting();
            allow_waiting();
        });
    }
}
