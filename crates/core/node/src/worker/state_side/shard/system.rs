//! The changes that the system shard's leader makes on its own initiative.

use super::{Shard, Step};
use bytes::Bytes;
use stdx::{Rng, WallMs};

impl<R: Clone> Shard<R> {
    /// Changes the cluster map on the leader's own initiative.
    pub fn amend_map(
        &mut self,
        wall: WallMs,
        rng: &mut Rng,
        change: impl FnOnce(Option<&[u8]>) -> Result<Option<Bytes>, String>,
    ) -> Step {
        if !self.evaluates() {
            return Ok(());
        }
        let env = self.env(0, 2, wall);
        self.build(rng, |builder, on| builder.amend_map(on, env, change))?;
        self.drop_empty_builder();
        Ok(())
    }

    /// Converts the system shard's records to the etcd data model, unless that is done.
    pub fn open_system_keyspace(&mut self, wall: WallMs, rng: &mut Rng) -> Step {
        if !self.evaluates() {
            return Ok(());
        }
        let env = self.env(0, 2, wall);
        self.build(rng, |builder, on| builder.open_system_keyspace(on, env))?;
        self.drop_empty_builder();
        Ok(())
    }
}
