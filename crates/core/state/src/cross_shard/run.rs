//! Evaluates a batch of requests over fetched records, in a private overlay.

use super::changes::divide;
use super::view::FetchedView;
use super::{Changes, Fetched, Needs, Speculation};
use crate::env::Env;
use crate::notifications::Notice;
use crate::overlay::{Merged, Overlay};
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::{Awaited, Watches, dispatch, eviction};
use access::User;
use command::{Command, Flag, Reply, SlotRange};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Rng;
use storage::EngineError;

/// A batch ends after the request that takes its effects beyond this size, so that later requests keep their own limits.
const BATCH_EFFECTS_BYTES: usize = 1 << 20;

/// One request of a batch.
#[derive(Debug)]
pub struct Call<'a> {
    /// One command, or those of an `EXEC`.
    pub commands: &'a [Command],
    /// Whether it is an `EXEC`.
    pub is_exec: bool,
    /// Its environment, with the transaction's time.
    pub env: Env,
    /// The user whose ACL applies to its scripts.
    pub user: Option<&'a Arc<User>>,
    /// The same in every run, so that random commands name the same records.
    pub seed: u64,
    /// Its reply in place of an evaluation.
    pub refusal: Option<Reply>,
    /// Whether a script that adds data is refused, because a disk is full.
    pub forbids_growth: bool,
    /// Whether it has blocked before. If it blocks again it leaves no effects, which would wake it at once.
    pub has_blocked: bool,
}

/// The result of a run.
#[derive(Debug)]
pub enum Run {
    /// It must be repeated once this is fetched.
    Missed(Needs),
    /// It had all its records.
    Done(Finished),
    /// A fetched record does not decode. It may be another shard's, so the coordinator's replica is not at fault.
    Damaged(EngineError),
}

/// The replies and effects of a complete run.
#[derive(Debug)]
pub struct Finished {
    /// One for each of the first calls. The others were not evaluated.
    pub evaluated: Vec<Evaluated>,
    /// By the first slot of their shard.
    pub changes: BTreeMap<u16, Changes>,
    /// Keyspace events and the messages of scripts.
    pub notices: Vec<Notice>,
}

impl Fetched {
    /// Runs `calls` in order. `own` is the coordinator's shard, which begins at `own_slot` and is not changed.
    ///
    /// # Errors
    /// When the coordinator's engine cannot read.
    pub fn run(&mut self, own: &mut LeaderContext<'_>, own_slot: u16, calls: &[Call<'_>]) -> Result<Run, EngineError> {
        self.runs += 1;
        let speculation = Rc::new(Speculation::new(self));
        let run = self.speculate(own, own_slot, calls, &speculation);
        speculation.own_failure.take().map_or_else(|| Ok(run.unwrap_or_else(Run::Damaged)), Err)
    }

    fn speculate(
        &self,
        own: &mut LeaderContext<'_>,
        own_slot: u16,
        calls: &[Call<'_>],
        speculation: &Rc<Speculation>,
    ) -> Result<Run, EngineError> {
        let on = &mut LeaderContext {
            base: &FetchedView { fetched: self, own: &Merged::new(own.base, own.overlay), speculation },
            overlay: &mut Overlay::with_hash_seed(own.rng.next_u64()),
            watches: &mut Watches::new(),
            awaited: &mut Awaited::default(),
            rng: &mut Rng::new(0),
            scripts: own.scripts,
        };
        // No site has transactions.
        on.overlay.numbers.knows_site = true;
        let (mut builder, mut evaluated) = (ProposalBuilder::new(1), Vec::new());
        for call in calls {
            evaluated.push(call.evaluate(&mut builder, on, speculation)?);
            if builder.size() > BATCH_EFFECTS_BYTES {
                break;
            }
        }
        if speculation.has_missed() {
            return Ok(Run::Missed(speculation.take_missed()));
        }
        let (counted, totals) = (&on.overlay.accesses.counters, &own.overlay.accesses.counters);
        totals.hits.fetch_add(counted.hits.load(Relaxed), Relaxed);
        totals.misses.fetch_add(counted.misses.load(Relaxed), Relaxed);
        let (notices, mut staging) = (builder.take_notices(), builder.staging(on));
        let (batch, versions) = (staging.take_batch(), self.next_version()..staging.next_version()?);
        let changes = divide(batch, self, own_slot, staging.keyspaces()?, versions);
        Ok(Run::Done(Finished { evaluated, changes, notices }))
    }
}

impl Call<'_> {
    fn evaluate(
        &self,
        builder: &mut ProposalBuilder,
        on: &mut LeaderContext<'_>,
        speculation: &Rc<Speculation>,
    ) -> Result<Evaluated, EngineError> {
        if let Some(refusal) = &self.refusal {
            return Ok(Evaluated::plain(refusal.clone()));
        }
        // No shard's log proves the transaction's time yet.
        let env = Env { slots: SlotRange::ALL, proven_ms: 0, storage_limit: speculation.fullness.quota, ..self.env };
        *on.rng = Rng::new(self.seed);
        on.scripts.act_for(self.user);
        speculation.blind_commands.set(0);
        let evaluate = |builder: &mut ProposalBuilder, on: &mut LeaderContext<'_>| {
            builder.run(on, env, |ctx| {
                ctx.speculation = Some(speculation.clone());
                match self.commands {
                    [command] if !self.is_exec => {
                        eviction::admit(ctx, command).and_then(|()| dispatch::run(ctx, command))
                    }
                    commands => eviction::admit_all(ctx, commands).and_then(|()| dispatch::run_all(ctx, commands)),
                }
            })
        };
        builder.staging(on).save();
        let evaluated =
            if self.forbids_growth { builder.without_growth(on, env, evaluate) } else { evaluate(builder, on) }?;
        let wait = evaluated.wait.filter(|_| !self.is_exec && self.commands[0].spec.flags.has(Flag::Blocking));
        let is_undone = wait.is_some() && self.has_blocked;
        if is_undone {
            builder.staging(on).undo()
        } else {
            builder.staging(on).keep()
        }
        Ok(Evaluated { wait, effects: evaluated.effects && !is_undone, observed: None, ..evaluated })
    }
}
