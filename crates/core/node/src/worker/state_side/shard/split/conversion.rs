//! Runs the conversion that precedes the first split of a `single` namespace (`state::conversion`).

use crate::io::StateOutput;
use crate::worker::state_side::context::Context;
use crate::worker::state_side::shard::{Shard, Step};
use cluster::{AdminCommand, Layout};
use command::{SessionId, SlotRange};
use state::conversion::Conversion;
use state::split;
use stdx::ShardId;

/// The keys of one step: a millisecond or two of the shard's time.
const STEP_KEYS: usize = 2_000;

impl<R: Clone> Shard<R> {
    pub(super) fn needs_conversion(&self) -> bool {
        self.handle.layout == Layout::Colocated && self.handle.slots() == SlotRange::ALL && !self.overlay.is_converted()
    }

    /// Takes a step before the split into shard `to`. Each step logs an entry, whose commit starts the next.
    pub(super) fn convert(&mut self, to: ShardId, cx: &mut Context<'_, R>) -> Step {
        let is_step_open = self.split.conversion_step.is_some() && (self.builder.is_some() || !self.pending.is_empty());
        if !self.evaluates() || is_step_open || !self.overlay.locks.is_empty() {
            return Ok(());
        }
        if !self.is_offloaded {
            self.deferred.split = true;
            return Ok(());
        }
        self.split.conversion_step = Some(self.next_sequence);
        let env = self.env(0, 2, cx.wall);
        let state = self.build(cx.rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.prove_time();
            builder.convert(on, env, STEP_KEYS)
        })?;
        if let Conversion::Stuck { db, cursor } = state {
            let reason = format!(
                "a collection of over 64 MiB was renamed, and cannot move to the slot of its new name; `SCAN {cursor} COUNT 1` in \
                 database {db} names it. Rename it back, or delete it"
            );
            cx.out.push(StateOutput::SendControl(
                ShardId::SYSTEM,
                AdminCommand::FailResize { shard: self.handle.id.0, reason }.into(),
            ));
            self.split.conversion_step = self.log_alone(split::withhold(to), Vec::new(), cx);
            self.overlay.end_conversion();
        }
        Ok(())
    }
}
