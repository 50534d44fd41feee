//! Building the next log entry: commands that arrive together are evaluated one after another into one batch.
//!
//! Invariants:
//! - Within one overlay, a builder's sequence is greater than that of every earlier non-empty builder.
//! - Every savepoint is kept or undone before the entry is finished.
//! - `Evaluated::observed` ≤ the builder's sequence.

use crate::awaited::Awaited;
use crate::ctx::{Access, Ctx};
use crate::dispatch;
use crate::env::Env;
use crate::eviction;
use crate::notifications::Notice;
use crate::overlay::Overlay;
use crate::records::{Flags, Record};
use crate::reply::Stop;
use crate::scripting::Scripts;
use crate::sites;
use crate::staging::{Draft, Staging};
use crate::touched::Touched;
use crate::wait::{Content, Wait};
use crate::watches::Watches;
use bytes::Bytes;
use command::{ChangedKeys, Command, Fault, Flag, Reply, SessionId};
use std::cell::Cell;
use stdx::Rng;
use storage::{Batch, EngineError, View};

/// The leader state that evaluation uses. Entries may be applied to `base` between two calls, each together with
/// `Overlay::retire`, but not during a call.
pub struct LeaderContext<'a> {
    /// Applied state.
    pub base: &'a dyn View,
    /// Effects that are proposed but not applied.
    pub overlay: &'a mut Overlay,
    /// The keys under WATCH.
    pub watches: &'a mut Watches,
    /// The keys that blocked clients wait for.
    pub awaited: &'a mut Awaited,
    /// Randomness.
    pub rng: &'a mut Rng,
    /// The script runtime.
    pub scripts: &'a mut Scripts,
}

/// One evaluated unit of work.
#[derive(Clone, Debug, PartialEq)]
pub struct Evaluated {
    /// The reply to send once the entry is applied.
    pub reply: Reply,
    /// Whether the entry under construction holds effects of this work.
    pub effects: bool,
    /// The newest proposal whose effects the reply depends on. A reply without effects of its own may be sent once that
    /// proposal is applied; `None`: at once, if the leader lease is valid.
    pub observed: Option<u64>,
    /// Whether the reply depends on a key's expiry at a time that no applied entry proves. It may then be sent only
    /// after an entry stamped no earlier. See `ProposalBuilder::prove_time`.
    pub unproven: bool,
    /// Set if a blocking command found nothing. It may wait, or get the empty `reply`.
    pub wait: Option<Box<Wait>>,
}

impl Evaluated {
    /// A reply that has no effects and depends on no proposal.
    #[must_use]
    pub fn plain(reply: Reply) -> Evaluated {
        Evaluated { reply, effects: false, observed: None, unproven: false, wait: None }
    }
}

/// The commands of one EXEC.
#[derive(Clone, Copy, Debug)]
pub struct Transaction<'a> {
    /// In order. SELECT among them changes the database of those after it.
    pub commands: &'a [Command],
}

/// The batch of proposal `sequence` as it grows.
///
/// Dropping a builder that is not empty without proposing its batch leaves the overlay wrong: `Overlay::clear` it.
#[derive(Debug)]
pub struct ProposalBuilder {
    draft: Draft,
}

impl ProposalBuilder {
    /// A builder for the proposal numbered `sequence`, which must exceed every earlier one of this term. The number of
    /// a builder that stayed empty may be reused.
    #[must_use]
    pub fn new(sequence: u64) -> ProposalBuilder {
        ProposalBuilder { draft: Draft::new(sequence) }
    }

    /// Whether there is nothing to propose: no change, no notification, and no time to prove.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.draft.is_empty()
    }

    /// Makes the entry worth proposing for its stamp alone: once it is applied, no leader's time is before that.
    pub fn prove_time(&mut self) {
        self.draft.proves_time = true;
    }

    /// About how many bytes the batch will take in the log; `finish` adds a few dozen per counted keyspace or slot.
    #[must_use]
    pub fn size(&self) -> usize {
        self.draft.size()
    }

    /// A hint that about so many further changes follow.
    pub fn expect_changes(&mut self, count: usize) {
        self.draft.reserve(count);
    }

    /// Also records the changed keys, for client-side caching.
    #[must_use]
    pub fn noting_changes(mut self) -> ProposalBuilder {
        self.draft.touched = Some(Touched::new());
        self
    }

    /// Attributes the following changes to a client connection.
    pub fn on_behalf_of(&mut self, session: SessionId) {
        if let Some(touched) = &mut self.draft.touched {
            touched.by = session;
        }
    }

    /// Takes the changed keys. They are unknown if they were not recorded.
    #[must_use]
    pub fn take_changes(&mut self) -> ChangedKeys {
        let unrecorded = if self.draft.has_touched { ChangedKeys::Unknown } else { ChangedKeys::NONE };
        self.draft.touched.take().map_or(unrecorded, |touched| touched.keys)
    }

    /// Takes the messages to publish when the entry is applied, in order.
    #[must_use]
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.draft.notices)
    }

    /// Evaluates one command.
    ///
    /// # Errors
    /// When the engine cannot read. The caller must then quarantine the replica and drop the builder.
    pub fn evaluate(&mut self, on: &mut LeaderContext<'_>, env: Env, cmd: &Command) -> Result<Evaluated, EngineError> {
        self.run(on, env, |ctx| {
            eviction::admit(ctx, cmd)?;
            let outcome = dispatch::run(ctx, cmd);
            // A script never blocks, even if it calls a blocking command.
            if ctx.wait.is_some() && !cmd.spec.flags.has(Flag::Blocking) {
                ctx.wait = None;
            }
            outcome
        })
    }

    /// Evaluates an EXEC as one unit at one time. A command that fails has its error as its reply, and undoes nothing.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn execute(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        staging: Transaction<'_>,
    ) -> Result<Evaluated, EngineError> {
        let evaluated = self.run(on, env, |ctx| {
            eviction::admit_all(ctx, staging.commands)?;
            dispatch::run_all(ctx, staging.commands)
        })?;
        Ok(Evaluated { wait: None, ..evaluated })
    }

    /// Runs `evaluate` on a full disk. If a script adds data, everything is undone and the reply is the refusal.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn without_growth(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        evaluate: impl FnOnce(&mut Self, &mut LeaderContext<'_>) -> Result<Evaluated, EngineError>,
    ) -> Result<Evaluated, EngineError> {
        self.draft.script_adds = false;
        self.run(on, env, |ctx| ctx.staging().map(Staging::save).map(|()| Reply::Null))?;
        let evaluated = evaluate(self, on)?;
        if self.draft.script_adds {
            let refusal = Reply::Error(Fault::DiskFull.to_string().into());
            return self.run(on, env, |ctx| ctx.staging().map(Staging::undo).map(|()| refusal));
        }
        self.run(on, env, |ctx| ctx.staging().map(Staging::keep).map(|()| Reply::Null))?;
        Ok(evaluated)
    }

    /// What a key holds, including proposed effects.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn content_of(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        key: &[u8],
    ) -> Result<Option<Content>, EngineError> {
        let mut content = None;
        self.run(on, env, |ctx| {
            let name = ctx.name(key)?;
            content = ctx.read_uncounted(&name)?.map(|record| Content::of(&name, &record)).transpose()?;
            Ok(Reply::Null)
        })?;
        Ok(content)
    }

    /// Registers a connection's watch on `keys`. The reply must wait for `observed`: a later read must not see an older
    /// state than the watch starts from.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn watch(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        session: SessionId,
        keys: &[Bytes],
    ) -> Result<Evaluated, EngineError> {
        self.run(on, env, |ctx| {
            for key in keys {
                let name = ctx.name(key)?;
                let record = ctx.get(name.record())?.map(|value| Record::decode(&value)).transpose()?;
                if record.as_ref().is_some_and(|record| record.head.flags.has(Flags::SPILLED)) {
                    // A pending proposal may have changed only its sub-records.
                    ctx.staging()?.observe_all();
                }
                let expire_ms = record.and_then(|record| record.head.gone_ms());
                if let Err(refused) = ctx.staging()?.watches.add(session, env.db, key, expire_ms, env.now_ms) {
                    return Ok(Reply::Error(refused.to_string().into()));
                }
            }
            Ok(Reply::OK)
        })
    }

    /// Logs the changed counters and returns the entry's batch.
    #[must_use]
    pub fn finish(self, on: &mut LeaderContext<'_>) -> Batch {
        self.finish_with(on, Vec::new())
    }

    /// As `finish`, and also puts or deletes these records, which no command sees.
    #[must_use]
    pub fn finish_with(mut self, on: &mut LeaderContext<'_>, records: Vec<(Bytes, Option<Bytes>)>) -> Batch {
        let mut staging = self.staging(on);
        for (key, value) in records {
            match value {
                Some(value) => staging.put(key, value),
                None => staging.delete(key),
            }
        }
        staging.seal();
        staging.take_batch()
    }

    pub(crate) fn staging<'a>(&'a mut self, on: &'a mut LeaderContext<'_>) -> Staging<'a> {
        Staging {
            base: on.base,
            overlay: on.overlay,
            watches: on.watches,
            awaited: on.awaited,
            draft: &mut self.draft,
            observed: Cell::new(None),
        }
    }

    pub(crate) fn run(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        work: impl FnOnce(&mut Ctx<'_>) -> Result<Reply, Stop>,
    ) -> Result<Evaluated, EngineError> {
        self.draft.wrote_sub = false;
        let before = self.draft.writes;
        let mut staging = Staging {
            base: on.base,
            overlay: on.overlay,
            watches: on.watches,
            awaited: on.awaited,
            draft: &mut self.draft,
            observed: Cell::new(None),
        };
        // Load the budget, so that size accounting covers the first change.
        staging.budget()?;
        if env.is_partial() {
            staging.share_budget(env.slots)?;
        }
        let is_site = staging.is_site(on.rng)?;
        let mut ctx = Ctx::new(env, on.rng, Access::Write(staging), Some(on.scripts));
        if is_site {
            ctx.journal = sites::Journal::Recording(Vec::new());
        }
        let reply = match work(&mut ctx) {
            Ok(reply) | Err(Stop::Reply(reply)) => reply,
            Err(Stop::Engine(e)) => return Err(e),
        };
        if is_site && let Err(Stop::Engine(e)) = sites::record(&mut ctx) {
            return Err(e);
        }
        let observed = match &ctx.access {
            Access::Write(staging) => staging.observed.get(),
            Access::Read { .. } => None,
        };
        let unproven = ctx.unproven.get();
        let wait = ctx.wait;
        debug_assert!(observed <= Some(self.draft.sequence), "a reply never depends on a later proposal");
        Ok(Evaluated { reply, effects: self.draft.writes > before, observed, unproven, wait })
    }
}
