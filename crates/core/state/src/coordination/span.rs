//! Key ranges, as etcd's `key` and `range_end` express them.

use bytes::Bytes;
use std::collections::BTreeMap;

/// A single key or a key range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Span {
    /// This key.
    One(Bytes),
    /// Keys from `start` to before `end`; without an end, to the last.
    Range { start: Bytes, end: Option<Bytes> },
}

/// The `range_end` of an unbounded range.
const TO_THE_LAST: &[u8] = b"\0";

impl Span {
    /// The span of a request's `key` and `range_end`.
    pub(crate) fn new(key: &Bytes, range_end: &Bytes) -> Span {
        match &range_end[..] {
            b"" => Span::One(key.clone()),
            TO_THE_LAST => Span::Range { start: key.clone(), end: None },
            _ => Span::Range { start: key.clone(), end: Some(range_end.clone()) },
        }
    }

    /// The rest of a range after `key`; `None` for a single key.
    pub(crate) fn behind(&self, key: &[u8]) -> Option<Span> {
        let Span::Range { end, .. } = self else { return None };
        Some(Span::Range { start: [key, b"\0"].concat().into(), end: end.clone() })
    }

    /// Whether a key may lie in both.
    pub(crate) fn overlaps(&self, other: &Span) -> bool {
        self.has(other.start()) || other.has(self.start())
    }

    fn start(&self) -> &Bytes {
        let (Span::One(start) | Span::Range { start, .. }) = self;
        start
    }

    /// Whether `key` lies in it.
    pub(crate) fn has(&self, key: &Bytes) -> bool {
        match self {
            Span::One(one) => one == key,
            Span::Range { start, end } => start <= key && end.as_ref().is_none_or(|end| key < end),
        }
    }

    /// The inclusive start and the exclusive end, if any.
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        match self {
            Span::One(key) => {
                let behind = [&key[..], b"\0"].concat().into();
                (key, Some(behind))
            }
            Span::Range { start, end } => (start, end),
        }
    }

    /// Whether the union of `others` contains this span.
    pub(crate) fn is_covered_by(&self, mut others: impl Iterator<Item = Span>) -> bool {
        let (start, end) = match self {
            Span::One(key) => return others.any(|span| span.has(key)),
            Span::Range { start, end } => (start, end),
        };
        let mut ranges: Vec<_> = others.map(Span::into_range).collect();
        ranges.sort();
        let mut reached = start.clone();
        for (from, to) in ranges {
            if from > reached {
                return false;
            }
            match to {
                None => return true,
                Some(to) if to > reached => reached = to,
                Some(_) => continue,
            }
            if end.as_ref().is_some_and(|end| reached >= *end) {
                return true;
            }
        }
        false
    }
}

/// The keys that a transaction deletes, as disjoint ranges ordered by start. A lookup is logarithmic.
///
/// An unbounded deletion covers nothing, because etcd lets a transaction put keys into it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cover(BTreeMap<Bytes, Bytes>);

impl Cover {
    /// Adds a span.
    pub(crate) fn add(&mut self, span: Span) {
        match span {
            Span::Range { end: None, .. } => {}
            span => {
                if let (start, Some(end)) = span.into_range()
                    && start < end
                {
                    self.add_range(start, end);
                }
            }
        }
    }

    fn add_range(&mut self, mut start: Bytes, mut end: Bytes) {
        if let Some((before, its_end)) = self.0.range(..=start.clone()).next_back()
            && *its_end >= start
        {
            (start, end) = (before.clone(), end.max(its_end.clone()));
        }
        while let Some((next, its_end)) = self.0.range(start.clone()..).next()
            && *next <= end
        {
            let next = next.clone();
            end = end.max(its_end.clone());
            self.0.remove(&next);
        }
        self.0.insert(start, end);
    }

    /// Adds all ranges of `other`.
    pub(crate) fn extend(&mut self, other: Cover) {
        other.0.into_iter().for_each(|(start, end)| self.add_range(start, end));
    }

    /// Whether `key` is covered.
    pub(crate) fn has(&self, key: &Bytes) -> bool {
        self.0.range(..=key.clone()).next_back().is_some_and(|(_, end)| key < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: &'static str, end: &'static str) -> Span {
        Span::new(&Bytes::from_static(start.as_bytes()), &Bytes::from_static(end.as_bytes()))
    }

    fn check(spans: &[(&'static str, &'static str)], covered: &str, ranges: usize) {
        let mut cover = Cover::default();
        spans.iter().for_each(|(start, end)| cover.add(span(start, end)));
        let found: String = ('a'..='i').filter(|c| cover.has(&Bytes::from(c.to_string()))).collect();
        assert_eq!((found.as_str(), cover.0.len()), (covered, ranges), "{spans:?}");
    }

    #[test]
    fn spans_join_where_they_touch() {
        check(&[], "", 0);
        check(&[("b", ""), ("d", "")], "bd", 2);
        check(&[("b", "d"), ("d", "f")], "bcde", 1);
        check(&[("d", "f"), ("b", "d")], "bcde", 1);
        check(&[("b", "c"), ("f", "g"), ("a", "h")], "abcdefg", 1);
        check(&[("f", "b"), ("c", "\0")], "", 0);
        check(&[("b", "e"), ("c", "")], "bcd", 1);
    }
    #[test]
    fn permissions_add_up() {
        let covered = |asked: (&'static str, &'static str), by: &[(&'static str, &'static str)]| {
            span(asked.0, asked.1).is_covered_by(by.iter().map(|(start, end)| span(start, end)))
        };
        let halves = [("c", "e"), ("a", "c")];
        for asked in [("a", ""), ("b", ""), ("a", "e"), ("b", "d"), ("d", "d\x01")] {
            assert!(covered(asked, &halves), "{asked:?}");
        }
        for asked in [("e", ""), ("a", "f"), ("a", "\0"), ("\0", "b"), ("e", "f"), ("x", "b")] {
            assert!(!covered(asked, &halves), "{asked:?}");
        }
        assert!(covered(("b", "\0"), &[("a", "\0")]) && !covered(("b", "\0"), &[("c", "\0")]));
        assert!(covered(("k", "k\0"), &[("k", "")]) && !covered(("k", "l"), &[("k", "")]));
        assert!(!covered(("a", "b"), &[]) && !covered(("a", ""), &[]));
    }
}
