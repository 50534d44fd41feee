//! A consumer group's delivery delay and dead-letter settings: XGROUP SETPOLICY and GETPOLICY.

use super::{manage, missing};
use crate::ctx::Ctx;
use crate::parse::{is, ranged};
use crate::records::Type;
use crate::reply::{Outcome, SYNTAX, fail, fail_with, shown};
use crate::streams::id::Id;
use crate::streams::info::{map, open};
use crate::streams::stream::Stream;
use bytes::Bytes;
use command::{Command, Reply};
use stdx::codec::{Put, Reader};

/// The policy of a group. With the default, the group behaves as in Redis.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Policy {
    /// The delivery limit and its dead-letter stream.
    pub(super) dead_letters: Option<DeadLetters>,
    /// The age, by the time in its ID, that an entry must reach before delivery, in milliseconds.
    pub(super) delay_ms: u64,
}

/// Entries that reach a delivery limit move to another stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DeadLetters {
    /// Most deliveries per entry; not 0.
    pub(super) deliveries_max: u64,
    /// The other stream, of the same database.
    pub(super) key: Bytes,
}

/// The format tag of a policy, which follows its group's counters.
const FORM: u8 = 1;

impl Policy {
    /// The inverse of `encode`; `None` for malformed bytes.
    pub(super) fn decode(r: &mut Reader) -> Option<Policy> {
        if r.remaining() == 0 {
            return Some(Policy::default());
        }
        if r.u8().ok()? != FORM {
            return None;
        }
        let (delay_ms, deliveries_max) = (r.varint().ok()?, r.varint().ok()?);
        let key = r.take(r.remaining()).ok()?;
        let dead_letters = (deliveries_max > 0).then_some(DeadLetters { deliveries_max, key });
        Some(Policy { dead_letters, delay_ms })
    }

    /// Writes nothing for the default policy.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        if *self == Policy::default() {
            return;
        }
        out.push(FORM);
        out.put_varint(self.delay_ms);
        out.put_varint(self.dead_letters.as_ref().map_or(0, |to| to.deliveries_max));
        if let Some(DeadLetters { key, .. }) = &self.dead_letters {
            out.extend_from_slice(key);
        }
    }

    fn parse(words: &[Bytes]) -> Outcome<Policy> {
        let (mut deliveries_max, mut key, mut delay_ms) = (None, None, 0);
        let mut rest = words;
        while !rest.is_empty() {
            rest = match rest {
                [option, n, more @ ..] if is(option, "maxdeliveries") => {
                    deliveries_max = Some(ranged(n, 0, i64::MAX, "ERR MAXDELIVERIES must be 0 or more")? as u64);
                    more
                }
                [option, stream, more @ ..] if is(option, "deadletter") => {
                    key = Some(stream.clone());
                    more
                }
                [option, ms, more @ ..] if is(option, "delay") => {
                    delay_ms = ranged(ms, 0, i64::MAX, "ERR DELAY must be 0 or more milliseconds")? as u64;
                    more
                }
                _ => return fail(SYNTAX),
            };
        }
        let dead_letters = match (deliveries_max, key) {
            (None, None) | (Some(0), _) => None,
            (Some(deliveries_max), Some(key)) => Some(DeadLetters { deliveries_max, key }),
            _ => return fail("ERR MAXDELIVERIES and DEADLETTER are given together"),
        };
        Ok(Policy { dead_letters, delay_ms })
    }

    /// Whether an entry may be delivered for the `time`th time, counted from 1.
    pub(super) fn allows(&self, time: u64) -> bool {
        self.dead_letters.as_ref().is_none_or(|to| time <= to.deliveries_max)
    }

    /// Refuses a policy of a group of `source` whose dead-letter stream is unusable. A command that may write dead
    /// letters calls this before its first change.
    pub(super) fn check(&self, ctx: &mut Ctx<'_>, source: &[u8]) -> Outcome<()> {
        let Some(DeadLetters { key, .. }) = &self.dead_letters else { return Ok(()) };
        let name = ctx.name(key)?;
        let (code, why) = match ctx.open(&name)? {
            _ if key == source => ("ERR", "is the stream itself"),
            None => return Ok(()),
            Some(record) if record.head.kind != Type::Stream => ("WRONGTYPE", "holds another kind of value"),
            Some(record) => match Stream::of(name, record)?.meta.last.ms() {
                u64::MAX => ("ERR", "has exhausted its IDs"),
                _ => return Ok(()),
            },
        };
        fail_with(format!("{code} The dead-letter stream '{}' {why}; nothing was delivered or changed", shown(key)))
    }

    /// The last ID that may be delivered at this time.
    pub(super) fn due_up_to(&self, now_ms: u64) -> Id {
        match self.delay_ms {
            0 => Id::MAX,
            delay_ms => now_ms.checked_sub(delay_ms).map_or(Id::MIN, |ms| Id::new(ms, u64::MAX)),
        }
    }

    /// When an entry becomes deliverable, in milliseconds since the epoch.
    pub(super) fn due_ms(&self, id: Id) -> u64 {
        id.ms().saturating_add(self.delay_ms)
    }
}

/// XGROUP SETPOLICY. The options replace the whole policy; no options clear it.
pub(super) fn set(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let policy = Policy::parse(&cmd.args[4..])?;
    let stream = manage::stream(ctx, cmd)?;
    let mut group = manage::editor(&stream, ctx, cmd)?;
    policy.check(ctx, &cmd.args[2])?;
    group.group.policy = policy;
    group.commit(ctx)?;
    // Entries may have become due for blocked clients.
    ctx.signal(&cmd.args[2])?;
    stream.notify(ctx, "xgroup-setpolicy")?;
    Ok(Reply::OK)
}

pub(super) fn get(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let stream = open(ctx, cmd)?;
    let Some(group) = stream.group(ctx, &cmd.args[3])? else { return missing(&cmd.args[2], &cmd.args[3]) };
    let Policy { dead_letters, delay_ms } = group.policy;
    Ok(map(vec![
        ("max-deliveries", Reply::unsigned(dead_letters.as_ref().map_or(0, |to| to.deliveries_max))),
        ("dead-letter", dead_letters.map_or(Reply::Null, |to| Reply::Bulk(to.key))),
        ("delay", Reply::unsigned(delay_ms)),
    ]))
}
