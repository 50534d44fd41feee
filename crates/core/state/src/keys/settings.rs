//! The CONFIG parameters of a namespace. Each shard stores them, and its leader applies them. The gateway validates the
//! values and sends them to every shard.

use crate::ctx::{Access, Ctx};
use crate::eviction::{self, Policy};
use crate::notifications::NotifyFlags;
use crate::parse::{integer, is};
use crate::reply::{Outcome, SYNTAX, fail};
use command::{Command, Reply};

/// Takes `notify-keyspace-events`, `maxmemory`, `maxmemory-policy`, `maxmemory-samples` and `shards` (how many shards
/// share the limit), each with a value.
pub(super) fn set(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let before = ctx.staging()?.budget()?.clone();
    let mut budget = before.clone();
    let (mut limit, mut shards) = (budget.limit, budget.shards);
    for pair in cmd.args[2..].chunks(2) {
        let [name, value] = pair else { return fail(SYNTAX) };
        let number = integer(value).and_then(|n| u64::try_from(n).ok());
        match (number, Policy::named(value)) {
            _ if is(name, "notify-keyspace-events") => match NotifyFlags::parse(&String::from_utf8_lossy(value)) {
                Ok(notified) => ctx.staging()?.set_notified(notified),
                Err(why) => return fail(why),
            },
            (Some(bytes), _) if is(name, "maxmemory") => limit = bytes,
            (Some(n), _) if is(name, "shards") => shards = u16::try_from(n).unwrap_or(u16::MAX),
            (Some(n), _) if is(name, "maxmemory-samples") => {
                budget.samples = u8::try_from(n.max(1)).unwrap_or(u8::MAX);
            }
            (_, Some(policy)) if is(name, "maxmemory-policy") => budget.policy = policy,
            _ => return fail(SYNTAX),
        }
    }
    budget.set_limit(limit, shards);
    if ctx.env.is_partial() {
        budget.share_by(ctx.env.slots);
    }
    if budget != before {
        eviction::set_budget(ctx, budget)?;
    }
    Ok(Reply::OK)
}

/// Returns all parameters, regardless of the pattern.
pub(super) fn get(ctx: &mut Ctx<'_>, _: &Command) -> Outcome {
    let budget = eviction::budget(ctx)?;
    let notified = match &mut ctx.access {
        Access::Read { view, .. } => NotifyFlags::read(*view)?,
        Access::Write(staging) => staging.notified()?,
    };
    let pair = |name: &str, value: String| (Reply::bulk(name.as_bytes()), Reply::Bulk(value.into()));
    Ok(Reply::Map(vec![
        pair("maxmemory", budget.limit.to_string()),
        pair("maxmemory-policy", budget.policy.name().to_owned()),
        pair("maxmemory-samples", budget.samples.to_string()),
        pair("notify-keyspace-events", notified.letters()),
    ]))
}
