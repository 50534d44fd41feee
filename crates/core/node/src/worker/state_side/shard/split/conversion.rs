//! Runs the conversion that precedes the first split of a `single` namespace (`state::conversion`).

use crate::worker::state_side::context::Context;
use crate::worker::state_side::shard::{Shard, Step};
use cluster::Layout;
use command::{SessionId, SlotRange};

impl<R: Clone> Shard<R> {
    pub(super) fn needs_conversion(&self) -> bool {
        self.handle.layout == Layout::Colocated && self.handle.slots() == SlotRange::ALL && !self.overlay.is_converted()
    }

    /// Takes a step. Each step logs an entry, whose commit starts the next.
    pub(super) fn convert(&mut self, cx: &mut Context<'_, R>) -> Step {
        let is_step_open = self.split.conversion_step.is_some() && (self.builder.is_some() || !self.pending.is_empty());
        if !self.evaluates() || is_step_open || !self.overlay.locks.is_empty() {
            return Ok(());
        }
        if !self.is_offloaded {
            self.deferred.split = true;
            return Ok(());
        }
        self.split.conversion_step = Some(self.next_sequence);
        let (env, bytes) = (self.env(0, 2, cx.wall), self.split.config.part_bytes);
        self.build(cx.rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.prove_time();
            builder.convert(on, env, bytes)
        })
    }
}
