//! The steps of steady replication: a leader proposes, sends and commits, and a follower appends at the end of its log.
//!
//! raft-rs would copy each entry into its unstable list and into protobuf messages, and this crate out of them again. These functions
//! work on its state directly. Each has the same result as the raft-rs call that it names, and changes nothing in any case that it
//! declines: elections, conflicts, probing, snapshots and leadership transfers are raft-rs's alone, and so is counting a quorum.

use crate::convert::entry_from_raft;
use crate::log::{Log, OlderEntries};
use crate::message::{Entry, EntryKind, Message, MessageKind};
use crate::ready::Position;
use bytes::Bytes;
use raft::{INVALID_INDEX, Progress, ProgressState, Raft, RaftLog, StateRole};
use stdx::NodeId;

/// An upper bound of what raft-rs counts for an entry beyond its payload.
const ENTRY_OVERHEAD_MAX: u64 = 64;

/// Whether raft-rs holds no entry and no snapshot that the store lacks.
#[inline]
pub(crate) fn is_stored<L: OlderEntries>(log: &RaftLog<Log<L>>) -> bool {
    log.unstable.entries.is_empty() && log.unstable.snapshot.is_none()
}

/// Moves the entries that raft-rs has appended into the store. A snapshot before them must be there already.
#[inline]
pub(crate) fn store_unstable<L: OlderEntries>(log: &mut RaftLog<Log<L>>) {
    if let Some((index, term)) = log.unstable.entries.last().map(|last| (last.index, last.term)) {
        log.unstable.entries.iter().for_each(|entry| log.store.append(entry_from_raft(entry)));
        log.stable_entries(index, term);
    }
}

#[inline]
fn append<L: OlderEntries>(log: &mut RaftLog<Log<L>>, entry: Entry) {
    assert_eq!(entry.index, log.unstable.offset, "a steady append replaces no entry");
    log.unstable.offset += 1;
    log.store.append(entry);
}

/// `Raft::append_entry`, on a leader.
#[inline]
pub(crate) fn propose<L: OlderEntries>(raft: &mut Raft<Log<L>>, kind: EntryKind, data: Bytes) -> Position {
    store_unstable(&mut raft.raft_log);
    let (term, index) = (raft.term, raft.raft_log.store.last().index + 1);
    append(&mut raft.raft_log, Entry { term, index, kind, data });
    Position { term, index }
}

#[inline]
fn is_streaming(progress: &Progress) -> bool {
    progress.state == ProgressState::Replicate
        && progress.pending_request_snapshot == INVALID_INDEX
        && !progress.ins.full()
}

/// `Raft::send_append`, for a follower that lacks exactly the unwritten entries, if they fit into one message.
#[inline]
pub(crate) fn send_append<L: OlderEntries>(raft: &mut Raft<Log<L>>, to: NodeId) -> Option<Box<Message>> {
    let (log, progress) = (&raft.raft_log, raft.prs().get(to.0)?);
    let (first, last) = (log.store.first_unwritten(), log.store.last().index);
    let is_next = is_streaming(progress) && progress.matched > 0 && progress.next_idx == first && first <= last;
    let bytes = || log.store.unwritten().map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD_MAX).sum::<u64>();
    if !is_next || !is_stored(log) || (first < last && bytes() > raft.max_msg_size) {
        return None;
    }
    let log_term = raft::Storage::term(&log.store, first - 1).ok()?;
    let message = Box::new(Message {
        index: first - 1,
        log_term,
        commit: log.committed,
        entries: log.store.copy_unwritten(),
        ..Message::new(MessageKind::Append, NodeId(raft.id), to, raft.term)
    });
    raft.mut_prs().get_mut(to.0)?.update_state(last);
    Some(message)
}

/// `Raft::step`, for the known leader's `Append` that continues the log. The message becomes its response, and the caller restarts the
/// election timer. Returns whether it was such a message.
#[inline]
pub(crate) fn step_append<L: OlderEntries>(raft: &mut Raft<Log<L>>, message: &mut Message) -> bool {
    let continues = raft.state == StateRole::Follower
        && (message.term, message.from.0) == (raft.term, raft.leader_id)
        && raft.pending_request_snapshot == INVALID_INDEX
        && is_stored(&raft.raft_log)
        && raft.raft_log.store.last() == Position { term: message.log_term, index: message.index };
    if !continues {
        return false;
    }
    let log = &mut raft.raft_log;
    std::mem::take(&mut message.entries).into_iter().for_each(|entry| append(log, entry));
    let last = log.store.last().index;
    log.committed = log.committed.max(message.commit.min(last));
    let commit = log.committed;
    *message = Message {
        index: last,
        commit,
        ..Message::new(MessageKind::AppendResponse, message.to, message.from, message.term)
    };
    true
}

/// `Raft::step`, for the `AppendResponse` of a follower that has been sent the whole log. Returns whether it was such a message.
#[inline]
pub(crate) fn step_response<L: OlderEntries>(raft: &mut Raft<Log<L>>, message: &Message) -> bool {
    let is_steady = raft.state == StateRole::Leader
        && message.term == raft.term
        && !message.reject
        && raft.lead_transferee.is_none()
        && !raft.should_bcast_commit()
        && is_stored(&raft.raft_log);
    let (committed, last) = (raft.raft_log.committed, raft.raft_log.store.last().index);
    let progress = raft.mut_prs().get_mut(message.from.0);
    let Some(progress) = progress.filter(|it| is_steady && is_streaming(it) && it.next_idx > last) else {
        return false;
    };
    progress.recent_active = true;
    progress.update_committed(message.commit);
    if progress.maybe_update(message.index) {
        progress.ins.free_to(message.index);
        if message.index > committed {
            raft.maybe_commit();
        }
    }
    true
}

/// `Raft::on_persist_entries`, if that cannot commit anything: on a follower, or on a leader that needs a peer and has heard from none.
/// Returns whether that was the case.
#[inline]
pub(crate) fn persist<L: OlderEntries>(raft: &mut Raft<Log<L>>, last: Position, is_sole_voter: bool) -> bool {
    let (id, committed, is_leader) = (raft.id, raft.raft_log.committed, raft.state == StateRole::Leader);
    let is_ahead = |(member, progress): (&u64, &Progress)| *member != id && progress.matched > committed;
    if is_leader && (is_sole_voter || raft.prs().iter().any(is_ahead)) {
        return false;
    }
    if raft.raft_log.maybe_persist(last.index, last.term)
        && is_leader
        && let Some(own) = raft.mut_prs().get_mut(id)
    {
        own.maybe_update(last.index);
    }
    true
}

#[cfg(test)]
mod tests;
