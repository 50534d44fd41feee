//! The host of a script: runs its commands in the transaction of the calling command.

use super::server::Served;
use crate::cross_shard;
use crate::ctx::{Ctx, EFFECTS_LIMIT_BYTES};
use crate::dispatch;
use crate::eviction::OUT_OF_MEMORY;
use crate::parse::is;
use crate::publish::publish;
use crate::reply::{Outcome, Stop};
use crate::sites::ReadKeys;
use crate::stats::{DataStats, ExpiryCount};
use access::User;
use command::{Args, ChannelKind, Channels, Command, Flag, Reply, Slot, Trait, introspect, named, slot_of};
use script::{Halt, Host};
use std::sync::Arc;
use std::time::Duration;
use storage::EngineError;

/// The most entries of the expiry index that `INFO` visits in a script.
const EXPIRY_ENTRIES_MAX: u64 = 200_000;

/// Runs the commands of one script invocation.
pub(super) struct Caller<'c, 'a> {
    pub(super) ctx: &'c mut Ctx<'a>,
    pub(super) served: Option<Served>,
    /// The user whose ACL applies to the script's commands; `None` is unrestricted.
    pub(super) user: Option<Arc<User>>,
    /// Whether the script may write.
    pub(super) writes: bool,
    /// Whether the script may call `denyoom` commands while the shard is full.
    pub(super) allow_oom: bool,
    /// Whether it has called a write command. After that, a full shard refuses none of its commands, since that would
    /// stop the script halfway.
    pub(super) wrote: bool,
    pub(super) sharded: bool,
    /// In a sharded namespace, the slot of the script's keys; without keys it may use none.
    pub(super) slot: Option<Slot>,
    /// What it has read, in a site that refuses conditions.
    pub(super) read_keys: Option<ReadKeys>,
    /// Why the run was halted.
    pub(super) failure: Option<EngineError>,
}

impl Host for Caller<'_, '_> {
    fn call(&mut self, words: Args, resp3: bool) -> Result<Reply, Halt> {
        let command = match self.check(words) {
            Ok(command) => command,
            Err(refused) => return Ok(refused),
        };
        if let Some(reply) = self.local(&command) {
            return Ok(reply);
        }
        self.ctx.env.resp3 = resp3;
        let outcome = match command.name() {
            "publish" | "spublish" => publish(self.ctx, self.served.as_ref(), &command),
            _ if dispatch::find(&command).is_none() => self.ask_server(&command),
            _ => self.run(&command),
        };
        match outcome {
            Ok(reply) | Err(Stop::Reply(reply)) => Ok(reply),
            Err(Stop::Engine(error)) => {
                self.failure = Some(error);
                Err(Halt)
            }
        }
    }

    fn may_call(&mut self, words: &Args) -> Option<bool> {
        let spec = named(words)?;
        Some(self.user.as_ref().is_none_or(|user| user.check(spec, words).is_ok()))
    }

    fn take_excused_time(&mut self) -> Duration {
        self.ctx.deadline.as_mut().map(|deadline| std::mem::take(&mut deadline.excused)).unwrap_or_default()
    }
}

impl Caller<'_, '_> {
    fn run(&mut self, command: &Command) -> Outcome {
        if let Some(read_keys) = &mut self.read_keys {
            read_keys.check(self.ctx, command)?;
        }
        // What a script reads can end up in its writes.
        crate::sites::check_time(self.ctx, command)?;
        dispatch::run(self.ctx, command)
    }

    /// Parses a script's command, and checks that the script may run it.
    fn check(&mut self, words: Args) -> Result<Command, Reply> {
        let refuse = |line| Err(Reply::error(line));
        let Some(spec) = named(&words) else { return refuse("ERR Unknown Redis command called from script") };
        if !spec.arity.allows(words.len()) {
            return refuse("ERR Wrong number of args calling Redis command from script");
        }
        if spec.flags.has(Flag::NoScript) {
            return refuse("ERR This Redis command is not allowed from script");
        }
        if let Some(user) = &self.user
            && let Err(denied) = user.check(spec, &words)
        {
            let line = format!("ERR ACL failure in script: {}", denied.explain(user, spec));
            return Err(Reply::Error(line.into()));
        }
        if (spec.is_write() || spec.flags.has(Flag::MayReplicate)) && !self.writes {
            return refuse("ERR Write commands are not allowed from read-only scripts.");
        }
        let is_full = self.ctx.full && !self.allow_oom && !self.wrote;
        if spec.flags.has(Flag::DenyOom) && (is_full || self.ctx.is_overdrawn()) {
            return refuse(self.ctx.oom_error(OUT_OF_MEMORY));
        }
        let command = Command::parse(words)?;
        if self.sharded {
            self.check_slots(&command)?;
        }
        if self.ctx.effects_bytes() > EFFECTS_LIMIT_BYTES {
            return refuse("ERR the effects of the script exceed 64 MiB; this command was not run");
        }
        self.wrote |= spec.is_write();
        if spec.flags.has(Flag::DenyOom)
            && let Ok(staging) = self.ctx.staging()
            && !staging.draft.script_adds
        {
            staging.draft.script_adds = !command.is_read_form();
        }
        Ok(command)
    }

    fn check_slots(&self, command: &Command) -> Result<(), Reply> {
        if !self.sees_all_keys_of(command) {
            return Err(Reply::error(
                "ERR a script in a sharded namespace sees only one shard; send commands on all keys directly, or use a pattern with the hash tag of the script's keys",
            ));
        }
        let channel = (command.spec.channels == Channels::Publish(ChannelKind::Shard)).then(|| &command.args[1]);
        for key in command.keys().chain(channel) {
            match self.slot {
                Some(slot) if slot == slot_of(key) => {}
                Some(_) => {
                    return Err(Reply::error("ERR Script attempted to access keys that do not hash to the same slot"));
                }
                None => {
                    return Err(Reply::error("ERR Script attempted to access a non local key in a cluster node"));
                }
            }
        }
        Ok(())
    }

    /// Whether a command without keys concerns nothing outside the script's slot.
    fn sees_all_keys_of(&self, command: &Command) -> bool {
        let pattern = match command.name() {
            _ if !command.spec.has(Trait::CoversAllKeys) => return true,
            "keys" => command.args.get(1),
            "scan" => {
                command.args[2..].as_chunks().0.iter().rfind(|[name, _]| is(name, "match")).map(|[_, pattern]| pattern)
            }
            _ => None,
        };
        pattern.and_then(|pattern| slot_of_pattern(pattern)).is_some_and(|slot| Some(slot) == self.slot)
    }

    /// Passes on a command that is about the server rather than the data.
    fn ask_server(&mut self, command: &Command) -> Outcome {
        let Some(Served { server, namespace }) = &self.served else { return dispatch::run(self.ctx, command) };
        let mut failure = None;
        let reply = server.call(*namespace, command, &mut |counts_keys| {
            data_stats(self.ctx, counts_keys).map_err(|stop| failure = Some(stop)).unwrap_or_default()
        });
        failure.map_or(Ok(reply), Err)
    }

    /// The commands that need no shard outside of scripts.
    fn local(&self, command: &Command) -> Option<Reply> {
        let text = |n: u64| Reply::Bulk(n.to_string().into());
        Some(match command.name() {
            "time" => {
                // Time stands still while a script runs.
                let ms = self.ctx.env.now_ms;
                Reply::Array(vec![text(ms / 1000), text(ms % 1000 * 1000)])
            }
            "ping" => command.args.get(1).map_or(Reply::Simple("PONG".into()), |word| Reply::Bulk(word.clone())),
            "echo" => Reply::Bulk(command.args[1].clone()),
            _ => return introspect::reply(command),
        })
    }
}

/// The slot of all keys that match a pattern, if it has no wildcard or a hash tag before the first one.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    let tag_bytes = literal.iter().skip_while(|byte| **byte != b'{').skip(1).position(|byte| *byte == b'}');
    (literal == pattern || tag_bytes > Some(0)).then(|| slot_of(literal))
}

/// The size of the shard's data, with the script's own writes.
fn data_stats(ctx: &mut Ctx<'_>, counts_keys: bool) -> Outcome<DataStats> {
    if counts_keys {
        cross_shard::require_all_shards(ctx)?;
    }
    let (mut expiring, held, now_ms) = (ExpiryCount::default(), ctx.held()?, ctx.env.now_ms);
    while counts_keys && expiring.entries() < EXPIRY_ENTRIES_MAX && !expiring.step(&*ctx.staging()?, held, now_ms)? {}
    DataStats::of(ctx, counts_keys.then_some(&expiring))
}
