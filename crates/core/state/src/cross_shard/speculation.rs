//! Commands in a run over fetched records. After a miss the run goes on with wrong data, only to find further misses.

use super::changes::Operation;
use super::fetch::Fullness;
use super::needs::{Listing, Needs};
use super::{Fetched, spans_namespace};
use crate::DATABASES_MAX;
use crate::ctx::Ctx;
use crate::dispatch::{self, Row};
use crate::parse::is;
use crate::reply::{Outcome, Stop};
use bytes::Bytes;
use command::{Command, Reply, Trait};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use storage::EngineError;

/// The commands that a request runs after the first miss, for each run so far. Wrong data may keep a script's loop from ending.
const BLIND_COMMANDS_MAX: u32 = 4_096;

/// From this run on, a script is taken to miss in a loop.
const LOOP_RUNS: u32 = 3;
/// A larger reply is not kept as a guess.
const GUESS_BYTES_MAX: usize = 64 << 10;

/// The state of one run.
#[derive(Debug)]
pub(crate) struct Speculation {
    missed: RefCell<Needs>,
    /// Which run of its attempt it is, from 1.
    pub(super) number: u32,
    guesses: RefCell<Guesses>,
    /// A failed read of the coordinator's shard.
    pub(super) own_failure: RefCell<Option<EngineError>>,
    pub(super) blind_commands: Cell<u32>,
    /// Whether the current command looks for a script on the other shards too.
    pub(super) searches_scripts: Cell<bool>,
    has_flushed_scripts: Cell<bool>,
    /// Whether all shards are locked as a whole.
    pub is_whole: bool,
    listings: BTreeSet<Listing>,
    pub fullness: Fullness,
}

/// Stand-ins for the replies of commands that have missed. A nil would end most loops with an error, at one miss for each run.
#[derive(Debug, Default)]
struct Guesses {
    /// The latest true reply of each command.
    latest: BTreeMap<&'static str, Reply>,
    /// The calls that got one. A loop that repeats a call follows a chain, and must end.
    guessed: BTreeSet<Vec<Bytes>>,
}

impl Guesses {
    fn reply_to(&mut self, command: &Command, reply: Reply, has_missed: bool) -> Reply {
        if has_missed {
            let guess = self.latest.get(command.spec.name).filter(|_| self.guessed.insert(command.args.to_vec()));
            return guess.cloned().unwrap_or(reply);
        }
        if reply.size_bytes() <= GUESS_BYTES_MAX {
            self.latest.insert(command.spec.name, reply.clone());
        }
        reply
    }
}

/// Unwinds a command that cannot go on without a record.
pub(super) fn missed() -> EngineError {
    EngineError::Io("a transaction has not fetched a record".to_owned())
}

impl Speculation {
    pub(super) fn new(fetched: &Fetched) -> Speculation {
        Speculation {
            missed: RefCell::default(),
            number: fetched.runs,
            guesses: RefCell::default(),
            own_failure: RefCell::default(),
            blind_commands: Cell::new(0),
            searches_scripts: Cell::new(false),
            has_flushed_scripts: Cell::new(false),
            is_whole: fetched.is_whole(),
            listings: fetched.listings(),
            fullness: fetched.shards.values().map(|shard| shard.fullness).max().unwrap_or_default(),
        }
    }

    pub(super) fn miss(&self, note: impl FnOnce(&mut Needs)) {
        note(&mut self.missed.borrow_mut());
    }

    pub(super) fn has_missed(&self) -> bool {
        !self.missed.borrow().is_empty()
    }

    pub(super) fn has_missed_span(&self) -> bool {
        !self.missed.borrow().spans.is_empty()
    }

    pub(super) fn take_missed(&self) -> Needs {
        self.missed.take()
    }

    /// Fails unless all shards are locked as a whole.
    pub fn require_whole(&self) -> Result<(), EngineError> {
        if self.is_whole {
            return Ok(());
        }
        self.miss(|needs| needs.is_whole = true);
        Err(missed())
    }

    /// Fails unless the names that a command walks were fetched.
    fn require_listing(&self, ctx: &mut Ctx<'_>, command: &Command) -> Outcome<()> {
        let all = Bytes::from_static(b"*");
        let pattern = match command.spec.name {
            "keys" => Some(command.args[1].clone()),
            "scan" => {
                let option = command.args[2..].chunks_exact(2).rfind(|option| is(&option[0], "match"));
                Some(option.map_or(all, |option| option[1].clone()))
            }
            // The run may have deleted the keys of a sample.
            "randomkey" => (ctx.effects_bytes() > 0).then_some(all),
            _ => return Ok(()),
        };
        let listing = Listing { db: ctx.keyspace(ctx.env.db)?, pattern };
        if listing.db >= DATABASES_MAX.into() || self.listings.contains(&listing) {
            return Ok(());
        }
        self.miss(|needs| {
            needs.listings.push(listing);
            needs.is_whole = true;
        });
        Err(missed().into())
    }
}

pub(super) fn run_command(speculation: &Speculation, ctx: &mut Ctx<'_>, row: &Row, command: &Command) -> Outcome {
    // The participants record the accesses.
    ctx.touches = false;
    let blind = speculation.blind_commands.get() + u32::from(speculation.has_missed());
    if speculation.blind_commands.replace(blind) > BLIND_COMMANDS_MAX.saturating_mul(speculation.number)
        && ctx.in_script()
    {
        return Err(missed().into());
    }
    let is_by_digest = command.spec.has(Trait::ScriptByDigest);
    speculation.searches_scripts.set(is_by_digest && !speculation.has_flushed_scripts.get());
    let misses = speculation.missed.borrow().len();
    let reply = run_or_undo(speculation, ctx, row, command)?;
    if speculation.number < LOOP_RUNS || !ctx.in_script() {
        return Ok(reply);
    }
    Ok(speculation.guesses.borrow_mut().reply_to(command, reply, speculation.missed.borrow().len() > misses))
}

fn run_or_undo(speculation: &Speculation, ctx: &mut Ctx<'_>, row: &Row, command: &Command) -> Outcome {
    let depth = ctx.staging()?.savepoints();
    ctx.staging()?.save();
    let outcome = if spans_namespace(command) {
        run_on_namespace(speculation, ctx, row, command)
    } else {
        dispatch::run_row(ctx, row, command)
    };
    if !matches!(outcome, Err(Stop::Engine(_))) {
        ctx.staging()?.keep();
        return outcome;
    }
    ctx.staging()?.undo_to(depth);
    if speculation.has_missed() { Ok(Reply::Null) } else { outcome }
}

fn run_on_namespace(speculation: &Speculation, ctx: &mut Ctx<'_>, row: &Row, command: &Command) -> Outcome {
    speculation.require_listing(ctx, command)?;
    speculation.require_whole()?;
    let writes_before = ctx.staging()?.draft.writes;
    // Settings have no effect within a run, and the gateway has validated them.
    let reply = if command.spec.has(Trait::Configures) { Reply::OK } else { dispatch::run_row(ctx, row, command)? };
    if command.spec.has(Trait::FlushesScripts) {
        speculation.has_flushed_scripts.set(true);
    }
    let is_empty_flush = command.spec.has(Trait::FlushesKeys) && ctx.staging()?.draft.writes == writes_before;
    // Libraries are sent as records, because compiling them again could fail.
    if row.writes && !is_empty_flush && !command.spec.has(Trait::Libraries) {
        Operation::record(ctx, command)?;
    }
    Ok(reply)
}
