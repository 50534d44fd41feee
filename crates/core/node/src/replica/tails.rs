//! Requests that wait for the events of a coordination keyspace.
//!
//! Events are read from applied state, so every replica serves them. A waiting request costs nothing until the
//! namespace's revision rises.
//!
//! Invariant: at most `TAILS_MAX` requests wait, unless a read error has kept some from being answered.

use super::{Context, Step};
use crate::io::{StateOutput, Task};
use crate::read::{SnapshotRead, read_keyspace};
use command::Fault;
use state::coordination::revision;
use std::time::Duration;
use stdx::{Mono, WallMs};
use storage::without_waiting;

/// Requests that wait for events of one namespace on one node; one more is refused as overload. Each node needs one.
const TAILS_MAX: usize = 1_024;

/// A request that waits for events.
struct Tail<R> {
    task: Task<R>,
    after: i64,
    until: Mono,
    arrived: WallMs,
}

pub struct Tails<R>(Vec<Tail<R>>);

impl<R> Default for Tails<R> {
    fn default() -> Tails<R> {
        Tails(Vec::new())
    }
}

impl<R> Tails<R> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Answers a request for events, or lets it wait for the next one.
    pub fn add(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Step {
        let Some((after, wait_ms)) = task.request.work.awaited_events() else { return Ok(()) };
        let until = cx.now + Duration::from_millis(u64::from(wait_ms));
        let tail = Tail { task, after, until, arrived: cx.wall };
        cx.handle().be_eager_until(until);
        let reached = revision(&cx.state.store.read());
        match reached {
            Ok(reached) if reached > after || until <= cx.now || cx.conditions.is_draining => {
                return self.answer(vec![tail], cx);
            }
            Ok(_) if self.0.len() >= TAILS_MAX => cx.reply(tail.task, Err(Fault::Overloaded)),
            _ => self.0.push(tail),
        }
        reached.map(drop)
    }

    /// Answers `tails`. After a read error the unanswered ones keep waiting, until the quarantine bounces them.
    fn answer(&mut self, tails: Vec<Tail<R>>, cx: &mut Context<'_, R>) -> Step {
        let (mut tails, store) = (tails.into_iter(), &cx.state.store);
        while let Some(tail) = tails.next() {
            let work = &tail.task.request.work;
            let answer = match without_waiting(|| read_keyspace(&store.read(), work)) {
                Ok(answer) => answer,
                // A watcher that catches up reads old revisions, each with many lookups.
                Err(_) => match SnapshotRead::take(&cx.state.handle, &tail.task.request, tail.arrived, 0) {
                    Ok(Some(read)) => {
                        cx.out.push(StateOutput::Read(tail.task.to, read));
                        continue;
                    }
                    Ok(None) => read_keyspace(&store.read(), work),
                    Err(error) => Err(error),
                },
            };
            match answer {
                Ok(reply) => cx.out.extend(reply.map(|reply| StateOutput::Reply(tail.task.to, Ok(reply)))),
                Err(error) => {
                    self.0.push(tail);
                    self.0.extend(tails);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Answers the requests for which there are new events.
    pub fn serve(&mut self, cx: &mut Context<'_, R>) -> Step {
        if self.0.is_empty() {
            return Ok(());
        }
        let reached = revision(&cx.state.store.read())?;
        self.end(|tail| reached > tail.after, cx)
    }

    /// Answers the requests whose wait has timed out, without events.
    pub fn end_due(&mut self, cx: &mut Context<'_, R>) -> Step {
        let now = cx.now;
        self.end(|tail| now >= tail.until, cx)
    }

    pub fn end_all(&mut self, cx: &mut Context<'_, R>) -> Step {
        self.end(|_| true, cx)
    }

    fn end(&mut self, has_ended: impl Fn(&Tail<R>) -> bool, cx: &mut Context<'_, R>) -> Step {
        let ended = self.0.extract_if(.., |tail| has_ended(tail)).collect();
        self.answer(ended, cx)
    }

    /// Bounces all waiting requests, because this replica cannot be read.
    pub fn bounce_all(&mut self, cx: &mut Context<'_, R>) {
        self.0.drain(..).for_each(|tail| cx.bounce(tail.task));
    }
}
