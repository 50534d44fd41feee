//! The backlogs of consumer groups among the metrics: a bounded number of series, those that are furthest behind.

use crate::clock;
use crate::node::Node;
use node::Backlog;
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Groups that are shown, of all shards that this node leads.
const GROUPS_MAX: usize = 200;
/// Characters of a name that are shown. A longer name is cut, and ends with a digest of the whole.
const NAME_CHARS_MAX: usize = 128;
/// Bytes of that digest: enough that nobody finds two names with the same one.
const DIGEST_BYTES: usize = 16;

/// Adds what the groups of streams led here have before them.
pub(super) fn write(node: &Node, out: &mut String) {
    let (table, wall) = (node.shared.table(), clock::wall());
    let mut all: Vec<(&str, Backlog)> = Vec::new();
    for shard in table.serving().filter(|shard| shard.leader() == Some(node.id)) {
        let namespace = table.map.namespaces.get(&shard.namespace).map_or("", |n| n.name.as_str());
        all.extend(shard.backlogs(wall).into_iter().map(|backlog| (namespace, backlog)));
    }
    all.sort_by_key(|(_, backlog)| Reverse((backlog.lag, backlog.pending)));
    all.truncate(GROUPS_MAX);
    // While a slot moves, two shards may report the same group; a page with a series twice would be refused.
    let series: BTreeMap<String, Backlog> = all.into_iter().rev().map(|(n, b)| (labels(n, &b), b)).collect();
    let mut metric = |name: &str, help: &str, value: fn(&Backlog) -> Option<u64>| {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "# HELP polder_{name} {help}\n# TYPE polder_{name} gauge");
        for (labels, value) in series.iter().filter_map(|(labels, b)| Some((labels, value(b)?))) {
            let _ = writeln!(out, "polder_{name}{{{labels}}} {value}");
        }
    };
    metric("stream_group_lag", "Entries that a consumer group has not delivered.", |b| b.lag);
    metric("stream_group_pending", "Entries that nobody acknowledged.", |b| Some(b.pending));
}

fn labels(namespace: &str, backlog: &Backlog) -> String {
    let [namespace, stream, group] = [namespace.as_bytes(), &backlog.stream, &backlog.group].map(label_value);
    format!("namespace=\"{namespace}\",db=\"{}\",stream=\"{stream}\",group=\"{group}\"", backlog.db)
}

/// A name as it stands between the quotes of a label. Different names give different values.
fn label_value(name: &[u8]) -> String {
    let shown = stdx::escape::prefix(name, NAME_CHARS_MAX);
    let mut value = stdx::escape(shown).to_string();
    if shown.len() < name.len() {
        value.push('…');
        value.extend(Sha256::digest(name).iter().take(DIGEST_BYTES).map(|byte| format!("{byte:02x}")));
    }
    // The quoting of the exposition format, which Prometheus removes.
    value.replace('\\', "\\\\").replace('"', "\\\"")
}

#[cfg(test)]
mod tests {
    use super::label_value;

    #[test]
    fn names_do_not_end_their_label() {
        assert_eq!(label_value(b"a\"b\\c\nd\xff"), r#"a\"b\\c\\x0ad\\xff"#);
    }

    #[test]
    fn long_names_are_cut_and_stay_distinct() {
        let longest = "ü".repeat(128);
        assert_eq!(label_value(longest.as_bytes()), longest);
        let [a, b] = ["a", "b"].map(|end| label_value((longest.clone() + &end.repeat(1000)).as_bytes()));
        assert!(a != b && a.starts_with(&longest) && a.chars().count() == 128 + 33, "{a}\n{b}");
    }
}
