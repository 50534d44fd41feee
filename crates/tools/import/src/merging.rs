//! What an available namespace refuses, for a dry run. A real import gets these refusals from the target.

use crate::report::Reason;
use bytes::Bytes;
use command::MERGED_VALUE_BYTES_MAX;
use state::rdb::Value;

/// Why sites cannot merge a value or a part of one, if they cannot.
pub fn refusal(value: &Value) -> Option<Reason> {
    let is_large = |bytes: &Bytes| bytes.len() > MERGED_VALUE_BYTES_MAX;
    let is_too_large = match value {
        Value::List(_) | Value::Stream(_) | Value::ExpiringHash(_) => return Some(Reason::UnmergeableType),
        Value::String(value) => is_large(value),
        Value::Set(members) => members.iter().any(is_large),
        Value::SortedSet(members) => members.iter().any(|(_, member)| is_large(member)),
        Value::Hash(pairs) => pairs.iter().any(|(field, value)| is_large(field) || is_large(value)),
    };
    is_too_large.then_some(Reason::UnmergeableSize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_large_elements_do_not_merge() {
        let [largest, too_large] = [0, 1].map(|more| Bytes::from(vec![0; MERGED_VALUE_BYTES_MAX + more]));
        for (value, expected) in [
            (Value::List(vec!["a".into()]), Some(Reason::UnmergeableType)),
            (Value::String(largest.clone()), None),
            (Value::Set(vec![largest; 2]), None),
            (Value::String(too_large.clone()), Some(Reason::UnmergeableSize)),
            (Value::SortedSet(vec![(1.0, too_large.clone())]), Some(Reason::UnmergeableSize)),
            (Value::Hash(vec![("a".into(), too_large)]), Some(Reason::UnmergeableSize)),
        ] {
            assert_eq!(refusal(&value), expected);
        }
    }
}
