//! DUMP and RESTORE: values as Redis' own payloads.

use crate::ctx::{Ctx, string_head};
use crate::env::Env;
use crate::eviction::Usage;
use crate::members::{Members, check_member};
use crate::notifications::Event;
use crate::parse::{int_arg, is};
use crate::rdb::{self, Value};
use crate::records::{Head, Name, Record, Type, meta_position};
use crate::reply::{Outcome, SYNTAX, fail, fail_with};
use crate::sites;
use crate::{hashes, lists, sets, streams, strings, zsets};
use bytes::Bytes;
use command::{Command, Reply};

pub(super) fn dump(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    let Some(record) = ctx.read(&name)? else { return Ok(Reply::Null) };
    let value = value_of(ctx, &name, record)?;
    Ok(Reply::Bulk(rdb::encode(&value).into()))
}

/// The whole value of a record. Fails if it exceeds the reply limit.
fn value_of(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Value> {
    Ok(match record.head.kind {
        Type::String => Value::String(strings::load(ctx, name, record)?),
        Type::List => Value::List(lists::all(ctx, name, &record)?),
        Type::Set => {
            let members = sets::Reader::of(name, &record)?.all(ctx)?;
            Value::Set(members.into_iter().map(|(member, _)| member).collect())
        }
        Type::SortedSet => {
            Value::SortedSet(zsets::all(ctx, name, &record)?.into_iter().map(|e| (e.score, e.member)).collect())
        }
        Type::Hash => hashes::value(ctx, name, record)?,
        Type::Stream => Value::Stream(streams::all(ctx, name, record)?),
    })
}

/// REPLACE, ABSTTL, and the access statistics from IDLETIME or FREQ.
#[derive(Clone, Copy, Default, Debug)]
struct Options {
    replace: bool,
    absolute: bool,
    usage: Option<Usage>,
}

impl Options {
    fn parse(words: &[Bytes]) -> Outcome<Options> {
        let mut o = Options::default();
        let mut rest = words;
        while let Some((word, more)) = rest.split_first() {
            rest = match more {
                more if is(word, "replace") => {
                    o.replace = true;
                    more
                }
                more if is(word, "absttl") => {
                    o.absolute = true;
                    more
                }
                [seconds, more @ ..] if is(word, "idletime") && o.usage.is_none_or(|u| u.frequency == 0) => {
                    let Ok(idle_s) = u64::try_from(int_arg(seconds)?) else {
                        return fail("ERR Invalid IDLETIME value, must be >= 0");
                    };
                    o.usage = Some(Usage { idle_s, frequency: 0 });
                    more
                }
                [count, more @ ..] if is(word, "freq") && o.usage.is_none_or(|u| u.idle_s == 0) => {
                    let Some(frequency) = u64::try_from(int_arg(count)?).ok().filter(|n| *n <= 255) else {
                        return fail("ERR Invalid FREQ value, must be >= 0 and <= 255");
                    };
                    o.usage = Some(Usage { idle_s: 0, frequency });
                    more
                }
                _ => return fail(SYNTAX),
            };
        }
        Ok(o)
    }
}

const RESTORED: Event = Event::generic("restore");

pub(super) fn restore(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let options = Options::parse(&cmd.args[4..])?;
    let (key, name) = (&cmd.args[1], ctx.name(&cmd.args[1])?);
    let old = ctx.open(&name)?;
    if old.is_some() && !options.replace {
        return fail("BUSYKEY Target key name already exists.");
    }
    let Ok(ttl) = u64::try_from(int_arg(&cmd.args[2])?) else { return fail("ERR Invalid TTL value, must be >= 0") };
    let value = rdb::decode(&cmd.args[3]).or_else(|malformed| fail_with(format!("ERR {malformed}")))?;
    check_names(ctx.env, &value)?;
    let expire_ms = match ttl {
        0 => None,
        at if options.absolute => Some(at),
        ttl => Some(ttl.saturating_add(ctx.env.now_ms)),
    };
    if let Some(at) = expire_ms {
        if options.absolute { sites::check_date(ctx, at) } else { sites::note_ttl(ctx, at) }?;
    }
    if expire_ms.is_some_and(|at| at <= ctx.env.now_ms) {
        if let Some(old) = &old {
            ctx.remove(&name, old)?;
        }
        return Ok(Reply::OK);
    }
    store(ctx, key, &name, old.as_ref(), value)?;
    if let Some(record) = ctx.open(&name)?.filter(|_| expire_ms.is_some()) {
        ctx.update(&name, Some(&record), Head { expire_ms, ..record.head }, &[&record.body])?;
    }
    if let Some(usage) = options.usage {
        let hash = meta_position(name.record()) as u32;
        ctx.accesses().assume(name.keyspace(), hash, ctx.env.now_ms, usage);
    }
    Ok(Reply::OK)
}

/// Refuses names that are too long before anything is written.
fn check_names(env: Env, value: &Value) -> Outcome<()> {
    match value {
        Value::String(_) | Value::List(_) => Ok(()),
        Value::Set(members) => members.iter().try_for_each(|m| check_member(env, "set member", m)),
        Value::SortedSet(entries) => entries.iter().try_for_each(|(_, m)| check_member(env, "sorted set member", m)),
        Value::Hash(pairs) => pairs.iter().try_for_each(|(field, _)| check_member(env, "hash field", field)),
        Value::ExpiringHash(fields) => fields.iter().try_for_each(|field| check_member(env, "hash field", &field.name)),
        Value::Stream(stream) => streams::check_names(env, stream),
    }
}

/// Writes a value, replacing any old value.
fn store(ctx: &mut Ctx<'_>, key: &[u8], name: &Name, old: Option<&Record>, value: Value) -> Outcome<()> {
    match value {
        Value::String(bytes) => {
            strings::put(ctx, name, old, string_head(None), &bytes)?;
            ctx.notify(RESTORED, name)
        }
        Value::List(elements) => lists::store(ctx, key, elements, RESTORED).map(drop),
        Value::Set(members) => sets::store(ctx, key, &members, RESTORED),
        Value::SortedSet(entries) => {
            let mut entries: Vec<_> = entries.into_iter().map(|(s, m)| zsets::Entry::new(s, m)).collect();
            entries.sort_by_cached_key(zsets::Entry::place);
            zsets::store(ctx, key, entries, RESTORED).map(drop)
        }
        Value::Stream(stream) => {
            streams::store(ctx, key, &stream)?;
            ctx.notify(RESTORED, name)
        }
        Value::Hash(pairs) => {
            hashes::store(ctx, key, pairs.iter().map(|(field, value)| (field, value, None)), RESTORED)
        }
        Value::ExpiringHash(fields) => {
            hashes::store(ctx, key, fields.iter().map(|f| (&f.name, &f.value, f.expire_ms)), RESTORED)
        }
    }
}
