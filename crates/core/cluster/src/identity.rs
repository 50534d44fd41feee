//! Whether a node is who it says it is. What one knows of the other is in the introduction that opens every connection between them.
//!
//! Two processes that act as one node would vote twice, and one that goes on from an old copy of its data has forgotten what it
//! confirmed. Either can lose acknowledged writes, so the one that comes second, or from an older copy, is not spoken with.

use std::fmt;
use std::time::Duration;
use stdx::WallMs;

/// One process of a node, as it introduces itself.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Incarnation {
    /// Drawn when the process started; 0: it does not speak as one, and only asks.
    pub boot: u64,
    /// The number of its data directory.
    pub directory: u64,
    /// The version of the cluster map with which that directory joined; 0 for a founder's. The higher one took the other's place.
    pub joined: u64,
    /// How many processes the directory has had, this one included; 0 where that is not known.
    pub number: u64,
}

/// Why a node is not believed to be who it says it is. Written for both sides.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdentityError {
    /// There are two.
    #[error(
        "another process runs as node {0}: stop one of the two, or give this one an ID and an empty data_dir of its own"
    )]
    Runs(u64),
    /// The node lost its data, or was taken for lost, and began again.
    #[error("node {0} has since run with another data_dir, and this one is out of date: start it with an empty one")]
    Replaced(u64),
    /// Somebody brought a copy back.
    #[error(
        "node {0} has run since this copy of its data_dir was made, and the copy lacks acknowledged writes: start it \
         with its latest data_dir, or with an empty one"
    )]
    Copied(u64),
}

/// What speaks against a process of a node. `joined` is when the node's directory joined by the cluster map, `last` the process that was
/// spoken with last, and `runs` says whether that one is still heard.
///
/// # Errors
/// The doubt.
pub fn believe(
    node: u64,
    joined: u64,
    last: Option<&Incarnation>,
    runs: bool,
    theirs: &Incarnation,
) -> Result<(), IdentityError> {
    if theirs.number != 0 && theirs.joined < joined.max(last.map_or(0, |last| last.joined)) {
        return Err(IdentityError::Replaced(node));
    }
    let Some(last) = last.filter(|last| theirs.boot != 0 && theirs.boot != last.boot) else { return Ok(()) };
    if runs {
        return Err(IdentityError::Runs(node));
    }
    if last.directory == theirs.directory && theirs.number != 0 && theirs.number <= last.number {
        return Err(IdentityError::Copied(node));
    }
    Ok(())
}

/// Wall clocks that differ by more are set wrong: synchronised ones differ by milliseconds.
pub const CLOCKS_APART_MAX: Duration = Duration::from_secs(60);

/// By how many seconds a wall clock is off, as another one sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Skew(i64);

impl Skew {
    /// Of `theirs` against `ours`. `None` when they agree, or one of them is not known.
    #[must_use]
    pub fn between(ours: WallMs, theirs: WallMs) -> Option<Skew> {
        let apart = ours.0.abs_diff(theirs.0);
        let is_off = ours.0 != 0 && theirs.0 != 0 && u128::from(apart) > CLOCKS_APART_MAX.as_millis();
        let seconds = i64::try_from(apart / 1000).unwrap_or(i64::MAX);
        is_off.then_some(Skew(if theirs.0 > ours.0 { seconds } else { -seconds }))
    }
}

/// `90 s ahead of`, `90 s behind`.
impl fmt::Display for Skew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s {}", self.0.unsigned_abs(), if self.0 > 0 { "ahead of" } else { "behind" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Incarnation = Incarnation { boot: 100, directory: 7, joined: 0, number: 5 };

    fn check(last: Option<&Incarnation>, runs: bool, theirs: Incarnation, expected: Result<(), IdentityError>) {
        assert_eq!(believe(3, 0, last, runs, &theirs), expected, "{theirs:?} after {last:?}");
    }

    #[test]
    fn a_process_may_connect_again_and_be_followed_by_the_next() {
        check(None, false, FIRST, Ok(()));
        check(Some(&FIRST), true, FIRST, Ok(()));
        let next = Incarnation { boot: 101, number: 6, ..FIRST };
        check(Some(&FIRST), false, next, Ok(()));
        check(Some(&FIRST), true, next, Err(IdentityError::Runs(3)));
        let asks = Incarnation { boot: 0, number: 0, ..FIRST };
        check(Some(&FIRST), true, asks, Ok(()));
    }

    #[test]
    fn a_copy_is_told_from_what_the_node_went_on_with() {
        check(Some(&FIRST), false, Incarnation { boot: 101, ..FIRST }, Err(IdentityError::Copied(3)));
        check(Some(&FIRST), false, Incarnation { boot: 101, number: 2, ..FIRST }, Err(IdentityError::Copied(3)));
        // A version that does not count its processes, or a full disk.
        check(Some(&FIRST), false, Incarnation { boot: 101, number: 0, ..FIRST }, Ok(()));
        // Another directory counts for itself.
        check(Some(&FIRST), false, Incarnation { boot: 101, directory: 8, joined: 4, number: 1 }, Ok(()));
    }

    #[test]
    fn a_directory_that_was_replaced_does_not_come_back() {
        let second = Incarnation { boot: 101, directory: 8, joined: 4, number: 1 };
        check(Some(&second), false, Incarnation { boot: 102, number: 6, ..FIRST }, Err(IdentityError::Replaced(3)));
        assert_eq!(
            believe(3, 4, None, false, &FIRST),
            Err(IdentityError::Replaced(3)),
            "the cluster map knows it, too"
        );
        assert_eq!(believe(3, 4, None, false, &second), Ok(()));
        assert_eq!(believe(3, 2, None, false, &second), Ok(()), "the map has not heard of it yet");
    }

    #[test]
    fn clocks_may_differ_a_little() {
        let at = |seconds: u64| WallMs(1_700_000_000_000 + seconds * 1000);
        let skew = |theirs| Skew::between(at(3600), theirs).map(|skew| skew.to_string());
        assert_eq!(skew(at(3660)), None);
        assert_eq!(skew(at(7200)).as_deref(), Some("3600 s ahead of"));
        assert_eq!(skew(at(0)).as_deref(), Some("3600 s behind"));
        assert_eq!(skew(WallMs(0)), None, "an older version does not say");
    }
}
