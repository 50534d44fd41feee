//! EVAL, EVALSHA, FCALL, SCRIPT and FUNCTION. A script is one evaluation, like EXEC: its commands run in one
//! transaction, and only their effects are replicated.
//!
//! A script that fails keeps its earlier writes, as in Redis. A script that exceeds its limits is undone, which is safe
//! because none of its effects were proposed yet.

mod cache;
mod deadline;
mod functions;
mod host;
mod library;
mod loan;
mod server;

pub use script::Limits as ScriptLimits;
pub use server::ScriptServer;

pub(crate) use cache::{ScriptIndex, adopt as adopt_script, merged as merged_scripts};
pub(crate) use deadline::Deadline;
pub(crate) use functions::reset_library;
pub(crate) use library::{code as library_code, codes as library_codes};
pub(crate) use loan::Loan;
pub(crate) use server::Served;

use crate::cross_shard::SpawnThread;
use crate::ctx::Ctx;
use crate::dispatch::{Row, led, reads};
use crate::env::Layout;
use crate::parse::{int_arg, is};
use crate::reply::{Outcome, Stop, fail, fail_with};
use access::User;
use bytes::Bytes;
use command::{Command, Reply, slot_of};
use host::Caller;
use loan::Lending;
use script::{Ended, Flags, Interpreter, Ran, Script, Sha, header};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const FUNCTION_ROWS: &[Row] = &functions::ROWS;

pub(crate) const ROWS: &[Row] = &[
    led("eval", |ctx, cmd| eval(ctx, cmd, true)),
    led("eval_ro", |ctx, cmd| eval(ctx, cmd, false)),
    led("evalsha", |ctx, cmd| evalsha(ctx, cmd, true)),
    led("evalsha_ro", |ctx, cmd| evalsha(ctx, cmd, false)),
    led("script|load", load),
    reads("script|exists", exists),
    led("script|flush", flush),
];

/// The longest body of a script, bytes: it is compiled in one go.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Runs the scripts of one shard. Only compiled code and the variables of libraries survive from one run to the next.
pub struct Scripts {
    limits: ScriptLimits,
    interpreter: Option<Interpreter>,
    user: Option<Arc<User>>,
    served: Option<Served>,
    spawn_thread: Option<SpawnThread>,
    lending: Lending,
}

impl Scripts {
    /// With `limits` for every script. The interpreter is made when the first one runs.
    #[must_use]
    pub fn new(limits: ScriptLimits) -> Scripts {
        Scripts { limits, interpreter: None, user: None, served: None, spawn_thread: None, lending: Lending::default() }
    }

    /// Lets scripts of `namespace` ask `server`, which also sets their time limit.
    #[must_use]
    pub fn served_by(self, server: Option<Arc<dyn ScriptServer>>, namespace: u32) -> Scripts {
        Scripts { served: server.map(|server| Served { server, namespace }), ..self }
    }

    /// Lets transactions across shards suspend their scripts. Without threads, a script starts over after each miss.
    #[must_use]
    pub fn with_threads(self, spawn_thread: Option<SpawnThread>) -> Scripts {
        Scripts { spawn_thread, ..self }
    }

    pub(crate) fn spawn_thread(&self) -> Option<SpawnThread> {
        self.spawn_thread
    }

    /// How long a script may run, if the server has a limit.
    #[must_use]
    pub fn time_limit(&self) -> Option<Duration> {
        self.served.as_ref().map(|served| served.server.time_limit())
    }

    /// Sets the user whose ACL applies to the following scripts; `None` is unrestricted.
    pub fn act_for(&mut self, user: Option<&Arc<User>>) {
        self.user = user.cloned();
    }

    pub(crate) fn served(&self) -> Option<&Served> {
        self.served.as_ref()
    }

    /// Frees the interpreter's memory.
    pub fn rest(&mut self) {
        self.interpreter = None;
    }

    fn interpreter(&mut self) -> Outcome<&mut Interpreter> {
        match &mut self.interpreter {
            Some(interpreter) => Ok(interpreter),
            empty => {
                let spare = self.lending.take_spare().map_or_else(|| Interpreter::new(self.limits), Ok);
                Ok(empty.insert(spare.or_else(fail_with)?))
            }
        }
    }

    /// Compiles a body once.
    fn compile(&mut self, sha: Sha, body: &[u8]) -> Outcome<Flags> {
        let (flags, start) = header(body).or_else(fail_with)?;
        let interpreter = self.interpreter()?;
        if !interpreter.has(sha) {
            interpreter.compile(sha, &body[start..]).or_else(fail_with)?;
        }
        Ok(flags)
    }

    /// Runs a script within `left` of the `limits` that apply otherwise.
    fn run(
        &mut self,
        script: Script<'_>,
        left: ScriptLimits,
        limits: ScriptLimits,
        caller: &mut Caller<'_, '_>,
    ) -> Outcome<Ran> {
        let is_logged = script.function.is_some() && self.lending.is_tentative();
        let interpreter = self.interpreter()?;
        if is_logged && !interpreter.open_journal() {
            return Ok(Ran::Ended(Ended::Memory));
        }
        interpreter.set_limits(left);
        let ran = interpreter.run(script, caller);
        interpreter.set_limits(limits);
        let has_changed_variables = interpreter.has_changed_variables();
        if script.function.is_some() {
            self.lending.note_call(script.sha, has_changed_variables);
        }
        Ok(ran)
    }
}

impl Default for Scripts {
    fn default() -> Scripts {
        Scripts::new(ScriptLimits::DEFAULT)
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scripts").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The keys and arguments of a script invocation.
struct Call<'a> {
    keys: &'a [Bytes],
    arguments: &'a [Bytes],
    /// Whether the command allows the script to write.
    writes: bool,
}

impl<'a> Call<'a> {
    fn parse(cmd: &'a Command, writes: bool) -> Outcome<Call<'a>> {
        Call::new(int_arg(&cmd.args[2])?, &cmd.args[3..], writes)
    }

    /// With the first `count` words of `rest` as keys.
    fn new(count: i64, rest: &'a [Bytes], writes: bool) -> Outcome<Call<'a>> {
        let Ok(count) = usize::try_from(count) else { return fail("ERR Number of keys can't be negative") };
        if count > rest.len() {
            return fail("ERR Number of keys can't be greater than number of args");
        }
        Ok(Call { keys: &rest[..count], arguments: &rest[count..], writes })
    }
}

fn eval(ctx: &mut Ctx<'_>, cmd: &Command, writes: bool) -> Outcome {
    let call = Call::parse(cmd, writes)?;
    let body = &cmd.args[1];
    let sha = checked(body)?;
    with_scripts(ctx, |ctx, scripts| {
        let flags = scripts.compile(sha, body)?;

        cache::keep(ctx, sha, body, false)?;
        run(ctx, scripts, Target { sha, function: None, flags }, &call)
    })
}

/// The error of `EVALSHA` for an unknown digest.
pub const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

fn evalsha(ctx: &mut Ctx<'_>, cmd: &Command, writes: bool) -> Outcome {
    let Some(sha) = Sha::parse(&cmd.args[1]) else { return fail(NO_SCRIPT) };
    let call = Call::parse(cmd, writes)?;
    let Some(body) = cache::find(ctx, sha)? else { return fail(NO_SCRIPT) };
    with_scripts(ctx, |ctx, scripts| {
        let flags = scripts.compile(sha, &body)?;
        run(ctx, scripts, Target { sha, function: None, flags }, &call)
    })
}

/// Whether the script or function that a command runs has the flag `no-writes`.
pub(crate) fn declares_no_writes(ctx: &Ctx<'_>, cmd: &Command) -> Outcome<bool> {
    let name = &cmd.args[1];
    let body = match cmd.spec.name {
        "eval" => Some(name.clone()),
        "evalsha" => Sha::parse(name).map(|sha| cache::find(ctx, sha)).transpose()?.flatten(),
        "fcall" => {
            let library = library::with_function(ctx, name)?;
            let flags = library.and_then(|library| library.function(name).map(|f| f.flags.of_run()));
            return Ok(flags.is_some_and(|flags| flags.no_writes));
        }
        _ => None,
    };
    Ok(body.is_some_and(|body| header(&body).is_ok_and(|(flags, _)| flags.no_writes)))
}

/// The digest of a body that is not too long.
fn checked(body: &[u8]) -> Outcome<Sha> {
    if body.len() > BODY_BYTES_MAX {
        return fail("ERR the script exceeds Polder's limit of 1 MiB");
    }
    Ok(Sha::of(body))
}

/// Takes the interpreter out of the context while it works on the context.
fn with_scripts<'a, T>(ctx: &mut Ctx<'a>, work: impl FnOnce(&mut Ctx<'a>, &mut Scripts) -> Outcome<T>) -> Outcome<T> {
    let Some(scripts) = ctx.scripts.take() else { return fail("ERR This Redis command is not allowed from script") };
    scripts.reclaim();
    let outcome = work(ctx, scripts);
    if scripts.interpreter.as_ref().is_some_and(Interpreter::is_overgrown) {
        scripts.rest();
    }
    ctx.scripts = Some(scripts);
    outcome
}

/// A script, or a function of a library.
#[derive(Clone, Copy)]
struct Target<'a> {
    sha: Sha,
    function: Option<&'a str>,
    flags: Flags,
}

fn run(ctx: &mut Ctx<'_>, scripts: &mut Scripts, target: Target<'_>, call: &Call<'_>) -> Outcome {
    let Target { sha, function, flags } = target;
    if !call.writes && !flags.undeclared && !flags.no_writes {
        return fail("ERR Can not execute a script with write flag using *_ro command.");
    }
    let sharded = ctx.env.layout == Layout::Sharded;
    if sharded && flags.no_cluster {
        return fail("ERR Can not run script on cluster, 'no-cluster' flag is set.");
    }
    if ctx.full && call.writes && !(flags.undeclared || flags.allow_oom || flags.no_writes) {
        return fail(
            ctx.oom_error("OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"),
        );
    }
    let env = ctx.env;
    ctx.staging()?.save();
    let seed = ctx.rng.next_u64() as u32;
    let slot = call.keys.first().map(|key| slot_of(key));
    let (writes, user) = (call.writes && !flags.no_writes, scripts.user.clone());
    let allow_oom = flags.allow_oom;
    let served = scripts.served.clone();
    let (reduced_time, throttled) =
        served.as_ref().and_then(|served| served.server.reduced_limit(served.namespace, user.as_deref())).unzip();
    let time = reduced_time.or_else(|| scripts.time_limit());
    let limits = time.map_or(scripts.limits, |time| scripts.limits.with_time(time));
    let script = Script { sha, function, keys: call.keys, arguments: call.arguments, seed };
    let left = ctx.speculation.as_ref().map_or(limits, |speculation| speculation.begin_script(limits));
    ctx.deadline = left.time.map(|(limit, clock)| Deadline::after(limit, clock));
    let read_keys = crate::sites::ReadKeys::of_script(ctx).filter(|_| writes);
    let mut caller = Caller {
        ctx: &mut *ctx,
        served,
        user,
        writes,
        allow_oom,
        wrote: false,
        sharded,
        slot,
        read_keys,
        failure: None,
    };
    let ran = scripts.run(script, left, limits, &mut caller)?;
    let failure = caller.failure.take().filter(|error| *error != deadline::stopped());
    let deadline = ctx.deadline.take();
    let ran = if deadline.as_ref().is_some_and(Deadline::has_stopped) { Ran::Ended(Ended::Time) } else { ran };
    let is_late = matches!(ran, Ran::Ended(Ended::Time));
    let failure = failure.or(ctx.speculation.as_ref().and_then(|run| run.end_script(deadline, is_late).err()));
    (ctx.env.db, ctx.env.resp3) = (env.db, env.resp3);
    if matches!(ran, Ran::Ended(_)) {
        scripts.rest();
    }
    match (ran, failure) {
        (_, Some(error)) => Err(Stop::Engine(error)),
        (Ran::Reply(reply), None) => {
            ctx.staging()?.keep();
            Ok(reply)
        }
        (Ran::Ended(why), None) => {
            ctx.staging()?.undo();
            if let (Ended::Time, None, Some(served)) = (why, &throttled, &scripts.served) {
                served.server.timed_out(served.namespace, scripts.user.as_deref());
            }
            fail_with(throttled.filter(|_| why == Ended::Time).unwrap_or_else(|| why.to_string()))
        }
        (Ran::Halted, None) => {
            ctx.staging()?.undo();
            fail("ERR the script was ended; nothing was written")
        }
    }
}

fn load(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let body = &cmd.args[2];
    let sha = checked(body)?;
    with_scripts(ctx, |ctx, scripts| scripts.compile(sha, body).and_then(|_| cache::keep(ctx, sha, body, true)))?;
    Ok(Reply::Bulk(sha.to_string().into()))
}

fn exists(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut found = Vec::with_capacity(cmd.args.len() - 2);
    for word in &cmd.args[2..] {
        let known = match Sha::parse(word) {
            Some(sha) => cache::find(ctx, sha)?.is_some(),
            None => false,
        };
        found.push(Reply::Integer(known.into()));
    }
    Ok(Reply::Array(found))
}

fn flush(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    match &cmd.args[2..] {
        [] => {}
        [mode] if is(mode, "sync") || is(mode, "async") => {}
        _ => return fail("ERR SCRIPT FLUSH only support SYNC|ASYNC option"),
    }
    cache::flush(ctx)?;
    if let Some(scripts) = &mut ctx.scripts {
        scripts.rest();
    }
    Ok(Reply::OK)
}
