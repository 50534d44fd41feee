//! Clients follow topics with blocking queries, and take their indexes from one member to another.
//!
//! - A result is the same from its index to its revision, on every member. So it never changes without its index rising.
//! - A linearizable read is no older than one that ended before it began.
//! - A blocking query does not sleep on once its member's view has a change of its result.

use super::{CALLER, Client, catalog, health};
use layer::Transport;
use registry::kv::{Operation, Verb};
use registry::{Consistency, Error, Indexed, Topic, View};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

const WOKEN: &str = "query woken by a change";
const TIMED_OUT: &str = "query that timed out";
const FUTURE_INDEX: &str = "index ahead of the view";
const KEY_DELETED: &str = "query woken by a deletion";
pub const CASES: &[&str] = &[WOKEN, TIMED_OUT, FUTURE_INDEX, KEY_DELETED];

const TREE: &str = "tree/";
const KEYS: u64 = 4;
const ABSENT: &str = "None";
const WAIT_MS_MAX: u64 = 600;
/// The end of a query's wait. A change that the view had before it must have woken the query.
const GRACE: Duration = Duration::from_millis(5);

/// What clients have read.
#[derive(Default)]
pub struct Results {
    /// The results of each topic, by the revision that they were read at.
    by_topic: BTreeMap<Topic, BTreeMap<i64, Indexed<String>>>,
    /// The highest index of any linearizable read.
    linearized: i64,
}

impl Results {
    fn latest(&self, topic: &Topic) -> Option<Indexed<String>> {
        self.by_topic.get(topic)?.values().next_back().cloned()
    }

    fn record(&mut self, topic: &Topic, new: &Indexed<String>) -> Result<(), String> {
        let results = self.by_topic.entry(topic.clone()).or_default();
        let mut overlapping = results.range(new.index..).map(|(_, old)| old).filter(|old| old.index <= new.revision);
        if let Some(old) = overlapping.find(|old| old.value != new.value) {
            let span = |result: &Indexed<String>| format!("revision {} with index {}", result.revision, result.index);
            return Err(format!("{topic:?} differs between {} and {}", span(old), span(new)));
        }
        results.insert(new.revision, new.clone());
        Ok(())
    }
}

fn topics() -> [Topic; 7] {
    [
        Topic::service(catalog::SERVICE),
        Topic::health(health::SERVICE),
        Topic::Services,
        Topic::Nodes,
        Topic::Sessions,
        Topic::Key(format!("{TREE}0")),
        Topic::Prefix(TREE.to_owned()),
    ]
}

fn describe(view: &View, topic: &Topic) -> String {
    let parts: Vec<String> = match topic {
        Topic::Service(_) => vec![format!("{:?}", catalog::ports(view))],
        Topic::Health(name) => {
            view.instances(name).map(|found| format!("{:?}", (found.key(), found.status()))).collect()
        }
        Topic::Services => view.services().map(|(name, _)| name.to_owned()).collect(),
        Topic::Nodes => view.nodes().map(|entry| format!("{}@{}", entry.node.name, entry.node.modify_index)).collect(),
        Topic::Sessions => view.sessions().map(|session| session.id.clone()).collect(),
        other => unreachable!("no client reads {other:?} from the view"),
    };
    parts.join(" ")
}

impl Client {
    pub(super) async fn change_keys(&self) {
        let key = format!("{TREE}{}", self.host.below(KEYS));
        let operation = match self.host.below(8) {
            0 => Operation::new(Verb::DeleteTree, TREE),
            1..4 => Operation::new(Verb::Delete, key),
            _ => Operation { value: self.host.below(3).to_string().into(), ..Operation::new(Verb::Set, key) },
        };
        self.answered(self.registry.kv_write(CALLER, operation).await);
    }

    async fn read_topic(&self, topic: &Topic, consistency: Consistency) -> Result<Indexed<String>, Error> {
        let (registry, floor) = (&self.registry, self.checkers.results.borrow().linearized);
        let result = match topic {
            Topic::Key(key) => registry.kv_get(CALLER, key, consistency).await?.map(|entry| format!("{entry:?}")),
            Topic::Prefix(prefix) => {
                registry.kv_list(CALLER, prefix, false, consistency).await?.map(|entries| format!("{entries:?}"))
            }
            _ => registry.read(topic, consistency, |view, _| describe(view, topic)).await?,
        };
        self.record(topic, &result);
        if consistency == Consistency::Linearizable {
            let revision = result.revision;
            self.host.require(revision >= floor, || {
                format!("a linearizable read of index {floor} was followed by one at revision {revision}")
            });
            let linearized = &mut self.checkers.results.borrow_mut().linearized;
            *linearized = result.index.max(*linearized);
        }
        Ok(result)
    }

    fn record(&self, topic: &Topic, result: &Indexed<String>) {
        self.checkers.results.borrow_mut().record(topic, result).unwrap_or_else(|violation| self.host.fail(violation));
    }

    pub(super) async fn query(&self) {
        let (host, topics) = (&self.host, topics());
        let topic = &topics[host.below(topics.len() as u64) as usize];
        let consistency = if host.one_in(2) { Consistency::Linearizable } else { Consistency::Eventual };
        let known = self.checkers.results.borrow().latest(topic);
        let after = known.as_ref().map_or(0, |known| known.index);
        host.cover(FUTURE_INDEX, after > self.registry.view().revision());
        // The view's revision when the grace period began, if the query did not read during it.
        let (reads, slept_past) = (Cell::new(0), Cell::new(None));
        let until = async {
            host.pause(WAIT_MS_MAX).await;
            let (revision, before) = (self.registry.view().revision(), reads.get());
            host.sleep(GRACE).await;
            slept_past.set((reads.get() == before).then_some(revision));
        };
        let read = |consistency| {
            reads.set(reads.get() + 1);
            self.read_topic(topic, consistency)
        };
        let answer = self.registry.block(topic, consistency, after, until, read).await;
        let (Some(result), Some(known)) = (self.answered(answer), known) else { return };
        self.record(topic, &result);
        let has_changed = result.index > after && result.value != known.value;
        let is_missed = has_changed && slept_past.get().is_some_and(|revision| result.index <= revision);
        host.require(!is_missed, || format!("a query of {topic:?} after {after} slept past index {}", result.index));
        let is_woken = has_changed && reads.get() > 1 && slept_past.get().is_none();
        host.cover(WOKEN, is_woken);
        host.cover(KEY_DELETED, is_woken && result.value == ABSENT);
        host.cover(TIMED_OUT, slept_past.get().is_some());
    }
}
