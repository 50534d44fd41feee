//! The expiry of a Redis key under a retention rule.
//!
//! A key whose expiry comes from a rule remembers the expiry that its client asked for, and the rule's age, in a [`Cap`]. A write
//! never lengthens that expiry while it keeps the TTL. Only the backfill does, after the rule was lengthened or removed.

use crate::records::{Cap, Head};
use std::num::NonZeroU64;

/// The head to store for a write that asks for `head`. `stored` is the key's head before the write.
pub(crate) fn on_write(head: Head, stored: Option<Head>, max_age_ms: Option<u64>, now_ms: u64) -> Head {
    let kept = stored.filter(|stored| stored.expire_ms == head.expire_ms).and_then(|stored| stored.cap);
    // A renamed or copied key brings its cap along.
    let brought = head.cap.filter(|_| stored.is_none());
    let Some(max_age_ms) = max_age_ms.and_then(NonZeroU64::new) else { return Head { cap: kept, ..head } };
    let cap = kept.or(brought.map(|cap| Cap { max_age_ms, ..cap }));
    let (expire_ms, limit_ms) = (head.expire_ms.unwrap_or(u64::MAX), now_ms.saturating_add(max_age_ms.get()));
    if expire_ms <= limit_ms {
        return Head { cap, ..head };
    }
    let own_expire_ms = cap.map_or(expire_ms, |cap| cap.own_expire_ms);
    Head { expire_ms: Some(limit_ms), cap: Some(Cap { own_expire_ms, max_age_ms }), ..head }
}

/// The head of a stored key after a change of the rules.
pub(crate) fn on_new_rule(head: Head, max_age_ms: Option<u64>, now_ms: u64) -> Head {
    let expire_ms = head.expire_ms.unwrap_or(u64::MAX);
    let own_expire_ms = head.cap.map_or(expire_ms, |cap| cap.own_expire_ms);
    let limited = max_age_ms.and_then(NonZeroU64::new).map(|max_age_ms| {
        let added_ms = head.cap.map_or(0, |cap| max_age_ms.get().saturating_sub(cap.max_age_ms.get()));
        (expire_ms.saturating_add(added_ms).min(now_ms.saturating_add(max_age_ms.get())), max_age_ms)
    });
    match limited.filter(|(limit_ms, _)| *limit_ms < own_expire_ms) {
        Some((at, max_age_ms)) => Head { expire_ms: Some(at), cap: Some(Cap { own_expire_ms, max_age_ms }), ..head },
        None => Head { expire_ms: (own_expire_ms < u64::MAX).then_some(own_expire_ms), cap: None, ..head },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{Flags, Record, Type, write_value};

    fn head(expire_ms: Option<u64>) -> Head {
        Head::new(Type::String, Flags::NONE, expire_ms)
    }

    #[test]
    fn a_lengthened_or_removed_rule_takes_its_expiry_back() {
        for own in [None, Some(5_000)] {
            let capped = on_new_rule(head(own), Some(100), 1_000);
            assert_eq!(capped.expire_ms, Some(1_100));
            assert_eq!(on_new_rule(capped, Some(100), 1_050), capped, "another rule has changed");
            assert_eq!(on_new_rule(capped, Some(900), 1_050).expire_ms, Some(1_900));
            assert_eq!(on_new_rule(capped, Some(9_000), 1_050).expire_ms, own.or(Some(10_000)));
            assert_eq!(on_new_rule(capped, Some(10), 1_050).expire_ms, Some(1_060));
            assert_eq!(on_new_rule(capped, None, 1_050), head(own));
        }
        assert_eq!(on_new_rule(head(Some(1_050)), Some(100), 1_000), head(Some(1_050)));
    }

    #[test]
    fn a_write_that_keeps_the_ttl_keeps_the_cap() {
        let stored = on_write(head(None), None, Some(100), 1_000);
        for max_age_ms in [Some(100), Some(900), None] {
            assert_eq!(on_write(head(stored.expire_ms), Some(stored), max_age_ms, 1_050), stored);
        }
        let expiring = Head { expire_ms: Some(1_060), ..stored };
        assert_eq!(on_write(expiring, Some(stored), Some(100), 1_050), head(Some(1_060)));
        assert_eq!(on_write(stored, None, Some(100), 1_050), stored, "renamed within the rule");
        assert_eq!(on_write(stored, None, None, 1_050), head(Some(1_100)), "renamed out of it");
    }

    #[test]
    fn golden_cap() {
        let (capped, mut value) = (on_write(head(Some(9)), None, Some(2), 1), Vec::new());
        write_value(&mut value, capped, &[b"v"]);
        assert_eq!(
            value,
            [&[0x81, 0x80, 0, 0, 0, 0, 0, 0, 3][..], &9_u64.to_be_bytes(), &2_u64.to_be_bytes(), b"v"].concat()
        );
        assert_eq!(Record::decode(&value.into()).unwrap().head, capped);
    }
}
