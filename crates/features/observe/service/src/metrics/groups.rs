//! Backlogs of consumer groups. The number of series is bounded: those furthest behind are shown.

use host::{Node, clock};
use node::Backlog;
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use telemetry::Registry;

/// Groups that are shown, of all shards that this node leads.
const GROUPS_MAX: usize = 200;
/// Characters of a name that are shown. A longer name is cut, and ends with a digest of the whole.
const NAME_CHARS_MAX: usize = 128;
/// Bytes of that digest: enough that nobody finds two names with the same one.
const DIGEST_BYTES: usize = 16;
/// How long one scrape searches for the streams that were written before the node started.
const SEARCH_TIME: Duration = Duration::from_millis(50);

/// The backlogs of the shards that this node leads, each with its namespace. Blocks on the disk.
pub(super) fn read(node: &Node) -> Vec<(String, Backlog)> {
    let (table, wall, search_until) = (node.shared.table(), clock::wall(), clock::now() + SEARCH_TIME);
    let mut all = Vec::new();
    for shard in table.serving().filter(|shard| shard.leader() == Some(node.id)) {
        shard.search_streams(|| clock::now() < search_until);
        let namespace = table.map.namespaces.get(&shard.namespace).map_or("", |n| n.name.as_str());
        let shown =
            |backlog: Backlog| Backlog { stream: node.gateway.audit.key_name(namespace, &backlog.stream), ..backlog };
        all.extend(shard.backlogs(wall).into_iter().map(|backlog| (namespace.to_owned(), shown(backlog))));
    }
    all
}

pub(super) fn collect(mut all: Vec<(String, Backlog)>, metrics: &mut Registry) {
    all.sort_by_key(|(_, backlog)| Reverse((backlog.lag, backlog.pending)));
    all.truncate(GROUPS_MAX);
    // While a slot moves, two shards may report the same group. The larger backlog comes last, and wins.
    let series: BTreeMap<_, Backlog> = all.into_iter().rev().map(|(n, b)| (labels(&n, &b), b)).collect();
    let mut gauges = |name, help, value: fn(&Backlog) -> Option<u64>| {
        let mut family = metrics.gauges(name, help);
        for (labels, backlog) in &series {
            if let Some(value) = value(backlog) {
                family.set(&labels.each_ref().map(|(name, text)| (*name, text.as_str())), value);
            }
        }
    };
    gauges("polder_stream_group_lag", "Entries that a consumer group has not delivered.", |b| b.lag);
    gauges("polder_stream_group_pending", "Entries delivered but not acknowledged.", |b| Some(b.pending));
}

fn labels(namespace: &str, backlog: &Backlog) -> [(&'static str, String); 4] {
    let [namespace, stream, group] = [namespace.as_bytes(), &backlog.stream, &backlog.group].map(label_value);
    [("namespace", namespace), ("db", backlog.db.to_string()), ("stream", stream), ("group", group)]
}

/// A name as the value of a label. Different names give different values.
fn label_value(name: &[u8]) -> String {
    let shown = stdx::escape::prefix(name, NAME_CHARS_MAX);
    let mut value = stdx::escape(shown).to_string();
    if shown.len() < name.len() {
        value.push('…');
        value.extend(Sha256::digest(name).iter().take(DIGEST_BYTES).map(|byte| format!("{byte:02x}")));
    }
    value
}

#[cfg(test)]
mod tests {
    use super::label_value;

    #[test]
    fn control_characters_and_invalid_bytes_are_escaped() {
        assert_eq!(label_value(b"a\"b\\c\nd\xff"), r#"a"b\c\x0ad\xff"#);
    }

    #[test]
    fn long_names_are_cut_and_stay_distinct() {
        let longest = "ü".repeat(128);
        assert_eq!(label_value(longest.as_bytes()), longest);
        let [a, b] = ["a", "b"].map(|end| label_value((longest.clone() + &end.repeat(1000)).as_bytes()));
        assert!(a != b && a.starts_with(&longest) && a.chars().count() == 128 + 33, "{a}\n{b}");
    }
}
