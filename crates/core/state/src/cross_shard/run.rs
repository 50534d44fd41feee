//! Evaluates a batch of requests over fetched records, in a private overlay.

use super::changes::divide;
use super::speculation::Mode;
use super::view::FetchedView;
use super::{Changes, Fetched, Key, Needs, Speculation, Transfer, spans_namespace};
use crate::env::Env;
use crate::notifications::Notice;
use crate::overlay::Overlay;
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::{Awaited, Scripts, Watches, dispatch, eviction};
use access::User;
use command::{Command, Flag, Group, Reply, SlotRange};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::Rng;
use storage::{EngineError, View};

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

/// The result of a step of an evaluation.
#[derive(Debug)]
pub enum Run {
    /// The next step follows once this is fetched.
    Missed(Needs),
    /// The next step needs no further records.
    Again,
    /// It had all its records.
    Done(Finished),
    /// A fetched record does not decode. It may be another shard's, so the coordinator's replica is not at fault.
    Damaged(EngineError),
}

/// The replies and effects of a complete run.
#[derive(Debug, Default)]
pub struct Finished {
    /// One for each of the first calls. The others were not evaluated.
    pub evaluated: Vec<Evaluated>,
    /// By the first slot of their shard.
    pub changes: BTreeMap<u16, Changes>,
    /// Keyspace events and the messages of scripts.
    pub notices: Vec<Notice>,
    /// Each must be finished before the changes are prepared.
    pub transfers: Vec<Transfer>,
    /// How many of the first calls need none.
    pub calls_before_transfer: usize,
}

/// The inputs of a run besides its calls.
pub(super) struct Setup {
    pub fetched: Fetched,
    /// The first slot of the coordinator's shard.
    pub own_slot: u16,
    pub hash_seed: u64,
    /// As in [`Overlay`].
    pub renamed_bytes_max: Option<usize>,
}

/// What a run leaves behind.
pub(super) struct Report {
    /// The error is a failed read of the coordinator's shard.
    pub run: Result<Run, EngineError>,
    pub fetched: Fetched,
    /// Whether it was cut short.
    pub is_stopped: bool,
    /// The commands that its scripts called on true values.
    pub commands: u32,
    /// What each script of an exact run has left.
    pub time_left: Vec<Duration>,
    /// What the scripts of all guesses so far have used, if it was one.
    pub guess_time: Duration,
    /// Its keyspace hits and misses.
    pub hits: u64,
    pub misses: u64,
}

/// Runs `calls` in order. `own` is the coordinator's shard.
pub(super) fn run_once(setup: Setup, mode: Mode, own: &dyn View, scripts: &mut Scripts, calls: &[Call<'_>]) -> Report {
    let speculation = &Rc::new(Speculation::new(setup.fetched, mode));
    let on = &mut LeaderContext {
        base: &FetchedView { own, speculation },
        overlay: &mut Overlay::with_hash_seed(setup.hash_seed),
        watches: &mut Watches::recording(),
        awaited: &mut Awaited::default(),
        rng: &mut Rng::new(0),
        scripts,
    };
    on.overlay.renamed_bytes_max = setup.renamed_bytes_max;
    // No site has transactions.
    on.overlay.numbers.knows_site = true;
    let run = evaluate_all(on, setup.own_slot, calls, speculation).unwrap_or_else(Run::Damaged);
    let run = speculation.unfinished().unwrap_or(run);
    let counted = &on.overlay.accesses.counters;
    Report {
        run: speculation.own_failure.take().map_or(Ok(run), Err),
        fetched: speculation.fetched.take(),
        is_stopped: speculation.is_stopped.get(),
        commands: speculation.commands.get(),
        time_left: speculation.take_time_left(),
        guess_time: speculation.guess_time(),
        hits: counted.hits.load(Relaxed),
        misses: counted.misses.load(Relaxed),
    }
}

fn evaluate_all(
    on: &mut LeaderContext<'_>,
    own_slot: u16,
    calls: &[Call<'_>],
    speculation: &Rc<Speculation>,
) -> Result<Run, EngineError> {
    let (mut builder, mut evaluated, mut calls_before_transfer) = (ProposalBuilder::new(1), Vec::new(), 0);
    // The keys that earlier calls have created for blocked commands, which are served only after the batch.
    let mut promised = BTreeSet::new();
    for call in calls {
        if call.may_take_from(&promised) {
            break;
        }
        let recorded = on.watches.recorded();
        evaluated.push(call.evaluate(&mut builder, on, speculation)?);
        let fetched = speculation.fetched.borrow();
        let is_awaited = |key: &&Key| fetched.shards.values().any(|shard| shard.awaited.contains(key));
        promised.extend(on.watches.recorded_since(recorded).iter().filter(is_awaited).cloned());
        calls_before_transfer += usize::from(!speculation.has_transfer.get());
        if builder.size() > BATCH_EFFECTS_BYTES {
            break;
        }
    }
    if speculation.has_missed() {
        return Ok(Run::Again);
    }
    let (notices, touched, mut staging) = (builder.take_notices(), on.watches.take_recorded(), builder.staging(on));
    let (batch, versions) = (staging.take_batch(), speculation.first_version.get()..staging.next_version()?);
    let (changes, transfers) =
        divide(batch, touched, &speculation.fetched.borrow(), own_slot, staging.keyspaces()?, versions)?;
    Ok(Run::Done(Finished { evaluated, changes, notices, transfers, calls_before_transfer }))
}

impl Call<'_> {
    /// This call with other borrowed parts.
    pub(super) fn with<'a>(&self, commands: &'a [Command], user: Option<&'a Arc<User>>) -> Call<'a> {
        let Call { is_exec, env, seed, forbids_growth, has_blocked, .. } = *self;
        Call { commands, is_exec, env, user, seed, refusal: self.refusal.clone(), forbids_growth, has_blocked }
    }

    /// Whether it may remove elements from one of these keys, ahead of the commands that have waited for them.
    fn may_take_from(&self, keys: &BTreeSet<Key>) -> bool {
        let may_take = |command: &Command| {
            let spec = command.spec;
            let only_adds = matches!(spec.group, Group::List | Group::SortedSet | Group::Stream)
                && spec.flags.has(Flag::DenyOom)
                && spec.flags.has(Flag::Fast);
            let may_use_one = spec.group == Group::Scripting
                || spans_namespace(command)
                || command.keys().any(|name| keys.contains(&Key::new(self.env.db, name)));
            may_use_one && !only_adds && !spec.is_readonly()
        };
        !keys.is_empty() && !self.has_blocked && self.commands.iter().any(may_take)
    }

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
        speculation.begin_call();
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
        let recorded = on.watches.recorded();
        let evaluated =
            if self.forbids_growth { builder.without_growth(on, env, evaluate) } else { evaluate(builder, on) }?;
        let wait = evaluated.wait.filter(|_| !self.is_exec && self.commands[0].spec.flags.has(Flag::Blocking));
        let is_undone = wait.is_some() && self.has_blocked;
        if is_undone {
            on.watches.truncate_recorded(recorded);
            builder.staging(on).undo()
        } else {
            builder.staging(on).keep()
        }
        Ok(Evaluated { wait, effects: evaluated.effects && !is_undone, observed: None, ..evaluated })
    }
}
