//! The table engines of the nodes: their compaction, their invariants, and the power cuts that end a process within a write.

use super::World;
use crate::invariants::Broken;
use stdx::NodeId;

impl World {
    /// A tick of a node's compaction thread.
    pub(super) fn compact(&mut self, id: NodeId, round: u64) {
        let is_healed = self.healed;
        let Some(tables) = self.nodes.tables_of(id) else { return };
        tables.compact(round);
        if is_healed {
            tables.undo_unnoticed_rot();
        }
        self.check_engine(id);
        self.end_if_cut(id);
    }

    /// Collects the counts and violations of a node's engine.
    pub(super) fn check_engine(&mut self, id: NodeId) {
        let Some(tables) = self.nodes.tables_of(id) else { return };
        let (counts, checked) = (tables.take_counts(), tables.check());
        self.counts.merge(&counts);
        self.judge_engine(id, checked);
    }

    /// Compares every engine with its model.
    pub(super) fn compare_engines(&mut self) {
        for id in self.nodes.ids() {
            let checked = self.nodes.tables_of(id).map_or(Ok(()), |tables| tables.check_contents());
            self.judge_engine(id, checked);
        }
    }

    fn judge_engine(&mut self, id: NodeId, checked: Result<(), Broken>) {
        self.require(checked.map_err(|why| format!("on {id}, {why}")));
    }

    /// Kills a process if the power has failed within a write of its engine.
    pub(super) fn end_if_cut(&mut self, id: NodeId) {
        if let Some(down) = self.nodes.get(&id).filter(|slot| slot.disks.is_engine_halted()).map(|slot| slot.down) {
            self.note(format!("{id} loses power while its engine writes"));
            self.kill(id, down);
        }
    }
}
