//! Evaluates blocked commands again when their keys are touched.

use super::Leader;
use crate::replica::{Context, Step};
use bytes::Bytes;
use command::slot_of;
use state::Content;
use state::cross_shard::Key;
use storage::EngineError;

impl<R: Clone> Leader<R> {
    /// Evaluates the blocked commands of touched keys again, until no touched key is left.
    #[inline(always)]
    pub(super) fn serve_blocked(&mut self, cx: &mut Context<'_, R>) -> Step {
        let has_keys = self.proposer.blocked.awaited.touched() > 0 || self.transactions.subscriptions().has_freed();
        if has_keys { self.serve_touched(cx) } else { Ok(()) }
    }

    fn serve_touched(&mut self, cx: &mut Context<'_, R>) -> Step {
        while let Some((db, key, served)) =
            self.transactions.subscriptions().next_to_serve(&mut self.proposer.blocked.awaited)
        {
            if cx.handle().slots().contains(slot_of(&key)) {
                self.serve_own_key(db, &key, served, cx)?;
            } else {
                self.serve_foreign_key(db, &key, cx)?;
            }
        }
        Ok(())
    }

    /// Evaluates all waiters of a key again, because its owner's wake does not cover them.
    #[cold]
    fn serve_foreign_key(&mut self, db: u16, key: &Bytes, cx: &mut Context<'_, R>) -> Step {
        let mut after = 0;
        while let Some(ticket) = self.proposer.blocked.next_of(db, key, after, |_| true) {
            after = ticket;
            self.reevaluate(ticket, cx)?;
        }
        Ok(())
    }

    fn serve_own_key(&mut self, db: u16, name: &Bytes, mut after: u64, cx: &mut Context<'_, R>) -> Step {
        let key = self.transactions.is_active().then(|| Key::new(db, name));
        loop {
            let env = cx.state.env(db, 2, cx.wall);
            let found = self.proposer.build(cx, |builder, on| builder.content_of(on, env, name));
            self.proposer.drop_empty_entry();
            let found = found?;
            let kind = found.map(|found| found.kind);
            let next = self.proposer.blocked.next(db, name, after, kind);
            if let Some(key) = &key {
                self.proposer.blocked.note_type(db, name, kind);
                if self.transactions.wake_subscribers(key, found, (after, next), &mut self.proposer, cx) {
                    return Ok(());
                }
            }
            let Some(ticket) = next else { return Ok(()) };
            after = ticket;
            let is_consumer = key.is_some() && self.proposer.blocked.is_consumer(ticket);
            if self.reevaluate(ticket, cx)?
                && let Some((key, found)) = key.as_ref().zip(found).filter(|_| is_consumer)
            {
                let served = if found.elements.is_some() { 0 } else { self.wake_readers_after(ticket, key, found, cx) };
                self.transactions.begin_own_turn(key, served, &mut self.proposer, cx);
            }
        }
    }

    /// Has a stream's later readers follow one into its transaction, since it may take nothing. Returns the last ticket.
    fn wake_readers_after(&mut self, mut after: u64, key: &Key, found: Content, cx: &mut Context<'_, R>) -> u64 {
        while let Some(ticket) = self.proposer.blocked.next(key.db(), &key.name, after, Some(found.kind)) {
            after = ticket;
            self.transactions.claim(ticket, key, false, &mut self.proposer, cx);
        }
        after
    }

    /// Returns whether the command has begun a transaction.
    fn reevaluate(&mut self, ticket: u64, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let Some(waiting) = self.proposer.lift_waiter(ticket, cx) else { return Ok(false) };
        let touched = self.proposer.blocked.awaited.touched();
        let evaluated = self.run(&waiting.task, cx.env_of(&waiting.task), cx);
        let proposer = &mut self.proposer;
        let evaluated = match evaluated {
            Ok(Some(evaluated)) => evaluated,
            Ok(None) => {
                proposer.blocked.awaited.clear_touched(touched);
                let mut task = proposer.blocked.leave(ticket, waiting);
                task.renew(cx.now);
                self.transactions.begin(task, Some(ticket), proposer, cx);
                return Ok(true);
            }
            Err(error) => {
                proposer.blocked.put_back(ticket, waiting, None);
                return Err(error);
            }
        };
        if let Some(wait) = &evaluated.wait {
            // The attempt may have recorded itself in the key. That must wake no other wait, or two would wake each other for ever.
            proposer.blocked.awaited.clear_touched(touched);
            proposer.drop_empty_entry();
            proposer.blocked.put_back(ticket, waiting, wait.due_ms);
            return Ok(false);
        }
        let mut task = proposer.blocked.leave(ticket, waiting);
        task.renew(cx.now);
        proposer.answer(ticket, task, evaluated, cx);
        proposer.seal_if_large(cx);
        Ok(false)
    }
}
