//! The backlogs of consumer groups among the metrics: a bounded number of series, those that are furthest behind.

use crate::clock;
use crate::node::Node;
use node::Backlog;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Groups that are shown, of all shards that this node leads.
const GROUPS_MAX: usize = 200;
/// Characters of a name that are shown.
const NAME_CHARS_MAX: usize = 128;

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
    // Names that look alike when they are cut are one series: a page with one twice would be refused.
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
    let (stream, group) = (shown(&backlog.stream), shown(&backlog.group));
    format!("namespace=\"{namespace}\",db=\"{}\",stream=\"{stream}\",group=\"{group}\"", backlog.db)
}

/// A name as the value of a label.
fn shown(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name);
    let name: String = name.chars().take(NAME_CHARS_MAX).collect();
    name.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::shown;

    #[test]
    fn names_do_not_end_their_label() {
        assert_eq!(shown(b"a\"b\\c\nd"), r#"a\"b\\c\nd"#);
        assert_eq!(shown("\u{fc}".repeat(200).as_bytes()), "\u{fc}".repeat(128));
    }
}
