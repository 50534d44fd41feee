//! A leader's part in an erasure: the ledger on the system shard, and settling on every shard.
//!
//! A deleted key leaves records behind: the members of a large collection, compacted etcd history, and stored replies that quote it.
//! A shard has *settled* once those of all earlier deletions are deleted too.

use super::Shard;
use crate::worker::state_side::context::Context;
use bytes::Bytes;
use cluster::Layout;
use command::{Reply, SessionId};
use erasure::{Message, Settling, ledger};
use state::records::Kind;
use state::records::coordination::{HEAD_KEY, Head};
use state::{Evaluated, Merged};
use std::ops::ControlFlow;
use stdx::{Mono, Rng, WallMs};
use storage::{EngineError, View};

/// Records of garbage that one message deletes, in addition to the leader's background deletion.
const COLLECT_STEP: usize = 1000;

impl<R: Clone> Shard<R> {
    /// Evaluates an encoded `erasure::Message`.
    pub(super) fn erasure_message(
        &mut self,
        encoded: &Bytes,
        cx: &mut Context<'_, R>,
    ) -> Result<Evaluated, EngineError> {
        let is_ready = !self.handle.awaits_slots() && !self.split.is_retired() && !self.handle.is_restoring();
        let reply = match serde_json::from_slice(encoded) {
            Ok(Message::Ledger(command)) if self.handle.layout == Layout::System => {
                let env = self.env(0, 2, cx.wall);
                return self.with_audit_log(env, cx.rng, |records| {
                    let answer = ledger::handle(records, command, WallMs(env.now_ms))?;
                    Ok(answer.map_or_else(|why| Reply::Error(format!("ERR {why}").into()), Reply::Bulk))
                });
            }
            Ok(Message::Settle(mut settling)) if is_ready => {
                let is_proposed = self.settle_remains(&mut settling, cx)?;
                let reply = Reply::Bulk(serde_json::to_vec(&settling).expect("numbers have a JSON form").into());
                return Ok(Evaluated { unproven: is_proposed, ..Evaluated::plain(reply) });
            }
            Ok(Message::Subject(request)) if is_ready && self.handle.layout != Layout::System => {
                let env = self.env(0, 2, cx.wall);
                return self.serve_subject(&request, env, cx.rng);
            }
            Ok(_) => Reply::error("ERR it is being split, merged or restored"),
            Err(_) => Reply::error("ERR the erasure message does not decode"),
        };
        Ok(Evaluated::plain(reply))
    }

    /// Advances the settling. Returns whether the answer must wait for the entry under construction.
    fn settle_remains(&mut self, settling: &mut Settling, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        if settling.replies_gone && settling.garbage_gone {
            // An earlier answer said so, and was sent only after its entry was committed.
            let index = *settling.index.get_or_insert(self.applied.index);
            settling.archived = self.handle.needed_by_backups().is_none_or(|archived| archived >= index);
            return Ok(false);
        }
        if !settling.replies_gone {
            settling.replies_gone = self.scrub_replies(settling, cx)?;
        }
        if !settling.garbage_gone {
            settling.garbage_gone = match self.handle.layout {
                Layout::Colocated | Layout::Sharded => self.collect_all_garbage(cx.wall, cx.rng)?,
                Layout::Coordination | Layout::System => self.is_history_collected(&mut settling.compacted)?,
            };
        }
        self.build(cx.rng, |builder, _| builder.prove_time());
        Ok(true)
    }

    fn scrub_replies(&mut self, settling: &mut Settling, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        // Replies become records when their entry is sealed.
        self.seal(cx);
        self.load_replies(cx.now)?;
        let (term, stored) =
            (self.leader_state.map_or(0, |leader_state| leader_state.term), self.stored.get_or_insert_default());
        let since = match settling.since {
            Some((asked_term, since)) if asked_term == term => Mono(since),
            _ => {
                stored.drop_deferred();
                cx.now
            }
        };
        settling.since = Some((term, since.0));
        let scrubbed = stored.scrub(&Merged::new(&self.replica.long_read_view(), &self.overlay), since, cx.now)?;
        if scrubbed.has_changes {
            self.build(cx.rng, |builder, _| builder.prove_time());
            self.seal(cx);
        }
        Ok(scrubbed.is_complete)
    }

    /// Deletes some garbage. Returns whether none is left.
    fn collect_all_garbage(&mut self, wall: WallMs, rng: &mut Rng) -> Result<bool, EngineError> {
        if !self.has_garbage()? {
            return Ok(true);
        }
        let env = self.env(0, 2, wall);
        self.build(rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.collect_garbage(on, env, COLLECT_STEP)
        })?;
        Ok(!self.has_garbage()?)
    }

    fn has_garbage(&self) -> Result<bool, EngineError> {
        let (kind, mut is_found) = (Kind::Garbage as u8, false);
        Merged::new(&self.replica.long_read_view(), &self.overlay).scan(&[kind], &[kind + 1], &mut |_, _| {
            is_found = true;
            ControlFlow::Break(())
        })?;
        Ok(is_found)
    }

    /// Whether the history that was compacted at the first call is deleted.
    fn is_history_collected(&self, compacted: &mut Option<i64>) -> Result<bool, EngineError> {
        let stored = self.replica.long_read_view().get(&HEAD_KEY)?;
        let head = stored.map(|value| Head::decode(&value)).transpose()?.unwrap_or_default();
        Ok(head.collected >= *compacted.get_or_insert(head.compacted))
    }
}
