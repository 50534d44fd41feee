//! The real-time order of operations, which checkers walk through.

use stdx::Mono;

/// The beginnings and ends of operations in the order of time, as (time, whether it is a beginning, index). Each operation is given as
/// (index, beginning, end); one of unknown outcome has no end.
///
/// An end at the instant of another operation's beginning comes first. An operation always ends after it begins.
pub(crate) fn timeline(operations: impl Iterator<Item = (usize, Mono, Option<Mono>)>) -> Vec<(Mono, bool, usize)> {
    let mut edges = Vec::new();
    for (index, invoked, ended) in operations {
        edges.push((invoked, true, index));
        edges.extend(ended.map(|ended| (ended.max(Mono(invoked.0.saturating_add(1))), false, index)));
    }
    edges.sort_unstable();
    edges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_follows_its_own_beginning_and_precedes_others_of_the_same_instant() {
        let edges = timeline([(0, Mono(5), None), (1, Mono(4), Some(Mono(4)))].into_iter());
        assert_eq!(edges, [(Mono(4), true, 1), (Mono(5), false, 1), (Mono(5), true, 0)]);
    }
}
