//! What a later version wrote, on a node that does not know its form yet: one state side without its consensus side.

use crate::support::{BEGIN, WALL, bootstrapped_with};
use cluster::Layout;
use consensus::{Entry, EntryKind};
use node::{StateEvent, StateInput, StateSide};
use stdx::ShardId;
use storage::{Batch, Op};

/// The shard with the cluster's own records.
const SYSTEM: ShardId = ShardId(0);

/// Every replica that is not upgraded yet applies the same record. If each discarded its data, no copy would remain.
#[test]
fn a_cluster_map_of_a_later_version_leaves_the_replica_as_it_is() {
    let (mut side, handle, _store): (StateSide<()>, _, _) = bootstrapped_with(SYSTEM);
    assert_eq!(handle.layout, Layout::System);
    // As crates/core/node/src/worker/entry.rs draws it: version, proposer, sequence, stamp, batch.
    let mut data = vec![1];
    [2, 1, WALL.0].into_iter().for_each(|number: u64| data.extend(number.to_le_bytes()));
    let map = Op::Put("/polder/map".into(), r#"{"version":7,"regions":[]}"#.into());
    Batch { ops: vec![map] }.encode(&mut data);
    let entry = Entry { index: 2, term: 1, kind: EntryKind::Normal, data: data.into() };
    side.handle(StateInput::Event(StateEvent::Committed(SYSTEM, vec![entry])), BEGIN, WALL, &mut Vec::new());
    assert_eq!((handle.applied(), handle.is_quarantined()), (2, false));
}
