//! Holds the leaders of a `single` namespace at one instant while their snapshots are taken, so that an export divides no transaction.

use cluster::{Control, CutStep, ExportedShard, Marked};
use command::{Reply, SlotRange};
use host::Node;
use node::RouteTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{NodeId, ShardId};
use tokio::task::JoinSet;

/// The longest that a shard acknowledges no write for an export.
const HOLD_MS: u32 = 500;

/// The shards that apply nothing until the release, each with its leader's term.
pub(super) struct Cut {
    id: u64,
    marks: Vec<(ExportedShard, u64)>,
}

impl Cut {
    pub(super) async fn mark(node: &Arc<Node>, shards: &[(ShardId, SlotRange)]) -> Cut {
        let (id, mut marks) = (node.calls.draw_id(), JoinSet::new());
        for &(shard, slots) in shards {
            let (node, step) = (node.clone(), CutStep::Mark { cut: id, hold_ms: HOLD_MS, measure: false });
            marks.spawn(async move {
                let Marked { index, term, .. } =
                    Marked::of_reply(&node.ask_leader(shard, Control::Cut(step)).await.ok()?)?;
                Some((ExportedShard { shard, slots, index }, term))
            });
        }
        Cut { id, marks: marks.join_all().await.into_iter().flatten().collect() }
    }

    /// The shards by their leaders, if all `expected` are marked. Followers go on applying, so their snapshots would not do.
    pub(super) fn by_leader(
        &self,
        table: &RouteTable,
        expected: usize,
    ) -> Option<BTreeMap<NodeId, Vec<ExportedShard>>> {
        let mut by_leader: BTreeMap<NodeId, Vec<ExportedShard>> = BTreeMap::new();
        for (marked, term) in &self.marks {
            let leader = table.shards.get(&marked.shard).filter(|handle| handle.term() == *term)?.leader()?;
            by_leader.entry(leader).or_default().push(*marked);
        }
        (self.marks.len() == expected).then_some(by_leader)
    }

    /// Returns whether every marked shard has held until now.
    pub(super) async fn release(self, node: &Arc<Node>) -> bool {
        let mut releases = JoinSet::new();
        for (ExportedShard { shard, index, .. }, _) in self.marks {
            let (node, step) = (node.clone(), CutStep::Release { cut: self.id, index });
            releases.spawn(async move { node.ask_leader(shard, Control::Cut(step)).await == Ok(Reply::Integer(1)) });
        }
        releases.join_all().await.into_iter().all(|has_held| has_held)
    }
}
