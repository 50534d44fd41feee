//! The one place that decides which machine a control message is for.

use bytes::Bytes;
use cluster::placement::Load;
use cluster::{
    AdminCommand, Check, CheckpointStep, Control, CutStep, Handoff, Layout, RestoreMessage, RestorePublication,
    RestoreStep, UserImport,
};
use state::split::Mark;
use stdx::{NodeId, ShardId};

/// The receiver of a control message. The variants are in the order in which a task passes their receivers.
#[derive(Clone, Copy)]
pub enum Route<'a> {
    // The worker sees these on arrival. What it does not answer goes on.
    /// The worker holds the shard's events, and the leader confirms in order.
    Cut(CutStep),
    Planner(Report),
    /// The worker collects the reports of formed shards, and the leader evaluates all other commands.
    Admin(&'a AdminCommand),

    // The leader takes these on arrival, even while it evaluates nothing.
    Feed(&'a Bytes),
    Transactions(&'a Bytes),
    PartAck(Mark),
    /// Validations are answered beside the worker. One that reaches it has lost its race with a leader change, and fails.
    Validate,

    // The leader logs these in entries of their own, in the order of its queue.
    Restore(&'a RestoreMessage),
    Check(&'a Check),

    // The leader evaluates these like commands.
    Ping,
    Echo(&'a Bytes),
    Handoff(&'a Handoff),
    Erasure(&'a Bytes),
    Audit(&'a Bytes),
    PublishRestore(&'a RestorePublication, Option<(&'a UserImport, &'a Bytes)>),
    StandbyCheckpoint(u32, CheckpointStep, &'a Bytes),
    /// No machine of this shard takes the message.
    Misdirected,
}

/// A message that the system shard's leader answers from memory.
#[derive(Clone, Copy)]
pub enum Report {
    Load(ShardId, Load),
    NoSpace(ShardId, NodeId),
    RenewRestore(u32),
    ClusterView,
}

/// Where a message to a shard of this layout goes.
pub fn route(control: &Control, layout: Layout) -> Route<'_> {
    let is_system = layout == Layout::System;
    match control {
        Control::Cut(step) => Route::Cut(*step),
        Control::Site(message) => Route::Feed(&message.0),
        Control::Transactions(messages) => Route::Transactions(&messages.0),
        Control::Handoff(Handoff::Ack(mark)) => Route::PartAck(*mark),
        Control::Handoff(handoff) => Route::Handoff(handoff),
        Control::Check(step) => Route::Check(step),
        Control::Ping => Route::Ping,
        Control::Echo(payload) => Route::Echo(payload),
        Control::Validate(_) => Route::Validate,
        Control::Erasure(message) => Route::Erasure(&message.0),
        Control::Restore(message) if !is_system => Route::Restore(message),
        // All further messages are for the system shard.
        _ if !is_system => Route::Misdirected,
        Control::Admin(command) => Route::Admin(command),
        Control::Audit(message) => Route::Audit(&message.0),
        Control::Load(shard, load) => Route::Planner(Report::Load(*shard, *load)),
        Control::NoSpace(shard, node) => Route::Planner(Report::NoSpace(*shard, *node)),
        Control::ClusterView => Route::Planner(Report::ClusterView),
        Control::Restore(message) => match &message.step {
            RestoreStep::Renew(restore) => Route::Planner(Report::RenewRestore(*restore)),
            RestoreStep::Checkpoint(restore, step) => Route::StandbyCheckpoint(*restore, *step, &message.payload),
            RestoreStep::Publish { publication, users } => {
                Route::PublishRestore(publication, users.as_ref().zip(Some(&message.payload)))
            }
            _ => Route::Misdirected,
        },
    }
}
