//! A leader's part in an erasure: the ledger on the system shard, and settling on every shard.
//!
//! A deleted key leaves records behind: the members of a large collection, compacted etcd history, and stored replies that quote it.
//! A shard has *settled* once those of all earlier deletions are deleted too.
//!
//! Invariant: the leader keeps nothing between two messages. The progress of a settling travels in them, so any leader can go on.

use super::{AppliedState, Context, Proposer, audit};
use bytes::Bytes;
use cluster::Layout;
use command::{Reply, SessionId};
use erasure::{Message, Settling, ledger};
use layer::session_keys;
use state::records::Kind;
use state::records::coordination::{HEAD_KEY, Head};
use state::subjects::SessionKeys;
use state::{Evaluated, Merged, Overlay};
use std::ops::ControlFlow;
use stdx::Mono;
use storage::{EngineError, View};

/// Records of garbage that one message deletes, in addition to the leader's background deletion.
const COLLECT_STEP: usize = 1000;

/// Evaluates an encoded `erasure::Message`.
pub fn handle<R: Clone>(
    encoded: &Bytes,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let is_system = cx.handle().layout == Layout::System;
    let is_ready = !cx.handle().awaits_slots() && !cx.state.is_retired() && !cx.handle().is_restoring();
    match serde_json::from_slice(encoded) {
        Ok(Message::Ledger(command)) if is_system => audit::with_log(proposer, cx, |records, now| {
            let answer = ledger::handle(records, command, now)?;
            Ok(answer.map_or_else(|why| Reply::Error(format!("ERR {why}").into()), Reply::Bulk))
        }),
        Ok(Message::Settle(mut settling)) if is_ready => {
            let is_proposed = settle(&mut settling, proposer, cx)?;
            let reply = Reply::Bulk(serde_json::to_vec(&settling).expect("numbers have a JSON form").into());
            Ok(Evaluated { unproven: is_proposed, ..Evaluated::plain(reply) })
        }
        Ok(Message::Subject(request)) if is_ready && !is_system => serve_subject(&request, proposer, cx),
        Ok(_) => Ok(Evaluated::plain(Reply::error("ERR it is being split, merged or restored"))),
        Err(_) => Ok(Evaluated::plain(Reply::error("ERR the erasure message does not decode"))),
    }
}

fn serve_subject<R: Clone>(
    request: &privacy::Request,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let env = cx.env();
    proposer.build(cx, |builder, on| {
        let salt = state::coordination::value_of(&Merged::new(on.base, on.overlay), session_keys::SALT.as_bytes())?;
        let prefixes = salt.map(|salt| session_keys::prefixes_of_user(&salt, &request.subject));
        let sessions = prefixes.map(|[records, data]| SessionKeys { records, data });
        builder.on_behalf_of(SessionId::default());
        builder.serve_subject(on, env, request, sessions.as_ref())
    })
}

/// Advances the settling. Returns whether the answer must wait for the entry under construction.
fn settle<R: Clone>(
    settling: &mut Settling,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<bool, EngineError> {
    if settling.replies_gone && settling.garbage_gone {
        // An earlier answer said so, and was sent only after its entry was committed.
        let index = *settling.index.get_or_insert(cx.state.applied.index);
        settling.archived = cx.handle().needed_by_backups().is_none_or(|archived| archived >= index);
        return Ok(false);
    }
    if !settling.replies_gone {
        // A time of another leader's monotonic clock means nothing here.
        let since = settling.since.filter(|(term, _)| *term == proposer.term).map(|(_, since)| Mono(since));
        settling.since = Some((proposer.term, since.unwrap_or(cx.now).0));
        settling.replies_gone = proposer.scrub_replies(since, cx)?;
    }
    if !settling.garbage_gone {
        settling.garbage_gone = match cx.handle().layout {
            Layout::Colocated | Layout::Sharded => collect_garbage(proposer, cx)?,
            Layout::Coordination | Layout::System => is_history_collected(&mut settling.compacted, cx.state)?,
        };
    }
    proposer.force_entry(cx);
    Ok(true)
}

/// Deletes some garbage. Returns whether none is left.
fn collect_garbage<R: Clone>(proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
    if !has_garbage(&proposer.overlay, cx.state)? {
        return Ok(true);
    }
    let env = cx.env();
    proposer.build(cx, |builder, on| {
        builder.on_behalf_of(SessionId::default());
        builder.collect_garbage(on, env, COLLECT_STEP)
    })?;
    Ok(!has_garbage(&proposer.overlay, cx.state)?)
}

fn has_garbage(overlay: &Overlay, state: &AppliedState) -> Result<bool, EngineError> {
    let (kind, mut is_found) = (Kind::Garbage as u8, false);
    Merged::new(&state.store.long_read_view(), overlay).scan(&[kind], &[kind + 1], &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found)
}

/// Whether the history that was compacted at the first call is deleted.
fn is_history_collected(compacted: &mut Option<i64>, state: &AppliedState) -> Result<bool, EngineError> {
    let stored = state.store.long_read_view().get(&HEAD_KEY)?;
    let head = stored.map(|value| Head::decode(&value)).transpose()?.unwrap_or_default();
    Ok(head.collected >= *compacted.get_or_insert(head.compacted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::{Bench, SHARD};

    #[test]
    fn a_shard_has_settled_only_when_the_members_of_a_deleted_key_are_gone() {
        let (mut bench, mut settling) = (Bench::new(SHARD), Settling::default());
        let members: String = (0..2 * COLLECT_STEP).map(|n| format!(" m{n}")).collect();
        bench.execute(&format!("SADD large{members}"));
        bench.execute("DEL large");
        let mut steps = 0;
        while bench.run(|proposer, cx| settle(&mut settling, proposer, cx)).unwrap() {
            bench.commit();
            steps += 1;
            assert_eq!(settling.garbage_gone, !has_garbage(&bench.proposer.overlay, &bench.state).unwrap());
        }
        assert!(steps > 1, "each step is bounded");
        assert_eq!(settling.index, Some(bench.state.applied.index));
    }
}
