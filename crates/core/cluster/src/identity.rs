//! Checks a peer's identity, from the introduction that opens every connection between nodes.
//!
//! Two processes that act as one node would vote twice, which can lose writes, so the second process is rejected.
//!
//! Outdated data directories are found by their lineage (`directories`). Releases before 0.3 keep none, so their directories are judged
//! here, by the count of their starts.

use std::fmt;
use std::time::Duration;
use stdx::WallMs;

/// One process of a node, as it introduces itself.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Incarnation {
    /// Drawn when the process started; 0 for a caller that only asks, and does not act as the node.
    pub boot: u64,
    /// The number of its data directory.
    pub directory: u64,
    /// The map version at which that directory joined; 0 for an initial member. A directory with a higher one has replaced it.
    pub joined: u64,
    /// How many processes the directory has had, this one included; 0 where that is not known.
    pub number: u64,
    /// Whether it judges its directory itself, by its peers' ledgers.
    pub keeps_ledger: bool,
}

/// Why a node's identity is rejected. The messages suit both sides.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process runs as the node.
    #[error(
        "another process runs as node {0}: stop one of the two, or give this one an ID and a new data_dir of its own"
    )]
    Runs(u64),
    /// The node has since joined with a new data directory.
    #[error(
        "node {0} has since run with another data_dir, which joined the cluster later than this one: start it with that \
         one; or move this one aside, and the node is rebuilt from its peers"
    )]
    Replaced(u64),
    /// The data directory is a stale copy.
    #[error(
        "node {0} has run since this copy of its data_dir was made, and the copy lacks acknowledged writes: start it \
         with the original, which has had more starts; or move the copy aside, and the node is rebuilt from its peers"
    )]
    Copied(u64),
}

/// Checks the incarnation `theirs` of a node. `joined` is from the node's record in the cluster map, `last` is the incarnation
/// that was last accepted, and `runs` says whether that is still reachable.
///
/// # Errors
/// Why it is rejected.
pub fn believe(
    node: u64,
    joined: u64,
    last: Option<&Incarnation>,
    runs: bool,
    theirs: &Incarnation,
) -> Result<(), IdentityError> {
    let is_counted = theirs.number != 0 && !(theirs.keeps_ledger && last.is_none_or(|last| last.keeps_ledger));
    if is_counted && theirs.joined < joined.max(last.map_or(0, |last| last.joined)) {
        return Err(IdentityError::Replaced(node));
    }
    let Some(last) = last.filter(|last| theirs.boot != 0 && theirs.boot != last.boot) else { return Ok(()) };
    if runs {
        return Err(IdentityError::Runs(node));
    }
    if last.directory == theirs.directory && is_counted && theirs.number <= last.number {
        return Err(IdentityError::Copied(node));
    }
    Ok(())
}

/// Wall clocks that differ by more are set wrong: synchronised ones differ by milliseconds.
pub const CLOCKS_APART_MAX: Duration = Duration::from_secs(60);

/// The offset between two wall clocks, in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Skew(i64);

impl Skew {
    /// The offset of `theirs` from `ours`. `None` if they agree, or either is unknown.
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

    const FIRST: Incarnation = Incarnation { boot: 100, directory: 7, joined: 0, number: 5, keeps_ledger: false };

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
        check(Some(&FIRST), false, Incarnation { boot: 101, directory: 8, joined: 4, number: 1, ..FIRST }, Ok(()));
    }

    #[test]
    fn a_directory_that_was_replaced_does_not_come_back() {
        let second = Incarnation { boot: 101, directory: 8, joined: 4, number: 1, ..FIRST };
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
    fn processes_with_ledgers_are_only_kept_from_running_twice() {
        let last = Incarnation { directory: 8, joined: 4, keeps_ledger: true, ..FIRST };
        for next in [Incarnation { boot: 101, ..last }, Incarnation { boot: 101, keeps_ledger: true, ..FIRST }] {
            check(Some(&last), false, next, Ok(()));
            check(Some(&last), true, next, Err(IdentityError::Runs(3)));
        }
        let after_upgrade = Incarnation { boot: 101, keeps_ledger: true, ..FIRST };
        check(Some(&FIRST), false, after_upgrade, Err(IdentityError::Copied(3)));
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
