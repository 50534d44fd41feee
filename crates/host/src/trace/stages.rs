//! Turns the timelines of a request into a tree of stages. docs/operate/troubleshooting.md says what each stage covers.

use super::context::new_trace_id;
use super::hop::Hop;
use super::request::{CANCELLED, Leg, Request};
use super::timeline::{ClockReading, Timeline, difference};
use stdx::{Mono, NodeId, ShardId};

/// One node's part in a leg.
#[derive(Debug)]
pub struct Part {
    /// The node that has the replica.
    pub node: NodeId,
    /// The times that it has reported.
    pub timeline: Timeline,
    /// The node may have more to report.
    pub is_open: bool,
}

/// A round trip to a shard, while its timelines are looked up.
#[derive(Debug)]
pub struct LegDraft {
    leg: Leg,
    /// The node that served it.
    pub server: Part,
    /// The other replicas, if the reply waited for a log entry.
    pub followers: Vec<Part>,
}

impl LegDraft {
    fn new(leg: Leg, here: NodeId) -> Option<LegDraft> {
        let (node, timeline) = match leg.hop {
            Hop::None => return None,
            Hop::Local(milestones) => (here, milestones.into()),
            Hop::Forwarded { node, shard, id, .. } => {
                (node, Timeline { shard: shard.0, forward_id: id, ..Timeline::default() })
            }
        };
        Some(LegDraft { leg, server: Part { node, timeline, is_open: true }, followers: Vec::new() })
    }

    /// Adds the replicas that are to be asked about the server's log entry.
    pub(crate) fn add_followers(&mut self, replicas: impl Iterator<Item = NodeId>) {
        let Timeline { shard, index, .. } = self.server.timeline;
        let timeline = Timeline { shard, index, ..Timeline::default() };
        let others = replicas.filter(|node| index != 0 && *node != self.server.node);
        self.followers = others.map(|node| Part { node, timeline, is_open: true }).collect();
    }
}

/// A request whose timelines are looked up.
#[derive(Debug)]
pub struct Draft {
    /// The request.
    pub request: Request,
    /// Its round trips, with what is known of each.
    pub legs: Vec<LegDraft>,
}

impl Draft {
    /// A draft with what node `here` knows by itself.
    pub fn new(request: Request, here: NodeId) -> Draft {
        let legs = request.details.legs.iter().filter_map(|leg| LegDraft::new(*leg, here)).collect();
        Draft { request, legs }
    }

    /// Whether no follower has more to report.
    pub fn is_complete(&self) -> bool {
        self.legs.iter().flat_map(|leg| &leg.followers).all(|follower| !follower.is_open)
    }

    /// Builds the trace from what is known.
    pub fn finish(self, here: NodeId, clock: ClockReading) -> Trace {
        let Draft { request, legs } = self;
        let mut tree = Tree::default();
        let mut idle_since = request.start.0;
        for leg in legs {
            let end = leg.leg.end.0;
            tree.add_leg(leg, here, idle_since);
            idle_since = end;
        }
        // A fast request that stayed in the gateway is a single span.
        if tree.stages.is_empty() && request.is_slow && request.details.error != Some(CANCELLED) {
            tree.add("gateway", here, 0, request.start.0, request.end.0);
        }
        let id = request.sampling.parent.map_or_else(new_trace_id, |parent| u128::from_be_bytes(parent.trace_id));
        Trace { id, node: here, clock, request, stages: tree.stages }
    }
}

/// A finished trace. Its root span is the request.
#[derive(Debug)]
pub struct Trace {
    pub(super) id: u128,
    /// The client's node, whose monotonic clock all times are on.
    pub(super) node: NodeId,
    pub(super) clock: ClockReading,
    pub(super) request: Request,
    /// In depth-first order.
    pub(super) stages: Vec<Stage>,
}

/// What a stage is in a call between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Internal,
    /// It waits for this peer.
    Client(NodeId),
    /// It serves a shard's request: for a peer, or locally.
    Server {
        shard: ShardId,
        index: u64,
        is_remote: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Stage {
    pub name: &'static str,
    pub node: NodeId,
    /// The number of stages that contain it.
    pub depth: usize,
    pub start: Mono,
    pub end: Mono,
    pub role: Role,
}

#[derive(Default)]
struct Tree {
    stages: Vec<Stage>,
}

impl Tree {
    /// Adds a stage if both of its times are known.
    fn add(&mut self, name: &'static str, node: NodeId, depth: usize, start: u64, end: u64) -> Option<&mut Stage> {
        if start == 0 || end == 0 {
            return None;
        }
        let (start, end) = (Mono(start), Mono(end.max(start)));
        self.stages.push(Stage { name, node, depth, start, end, role: Role::Internal });
        self.stages.last_mut()
    }

    fn add_leg(&mut self, mut draft: LegDraft, here: NodeId, idle_since: u64) {
        let (end, server) = (draft.leg.end.0, &mut draft.server);
        let Hop::Forwarded { sent: Mono(sent), .. } = draft.leg.hop else {
            self.add("gateway", here, 0, idle_since, server.timeline.queued);
            // A request that was refused or sent back has no time of its answer.
            if server.timeline.answered == 0 {
                server.timeline.answered = end;
            }
            return self.add_execution(draft, 0);
        };
        self.add("gateway", here, 0, idle_since, sent);
        if let Some(forward) = self.add("forward", here, 0, sent, end) {
            forward.role = Role::Client(server.node);
        }
        // The peer's work lies within the round trip, whatever its clock says.
        let timeline = &mut server.timeline;
        timeline.shift(difference(end, timeline.answered).min(0));
        timeline.shift(difference(sent, timeline.queued).max(0));
        self.add_execution(draft, 1);
    }

    fn add_execution(&mut self, draft: LegDraft, depth: usize) {
        let Part { node, timeline, .. } = draft.server;
        let Timeline { shard, index, queued, evaluate_start, proposed, committed, answered, .. } = timeline;
        let Some(execute) = self.add("execute", node, depth, queued, answered) else { return };
        execute.role = Role::Server { shard: ShardId(shard), index, is_remote: depth > 0 };
        let depth = depth + 1;
        self.add("queue", node, depth, queued, if evaluate_start == 0 { answered } else { evaluate_start });
        // Reads outside the workers have no record of their evaluation, and are answered when it ends.
        let evaluate_end = match timeline.evaluate_end {
            0 if index == 0 => answered,
            0 => evaluate_start,
            end => end,
        };
        self.add("evaluate", node, depth, evaluate_start, evaluate_end);
        if proposed == 0 {
            if evaluate_end < answered {
                self.add("wait", node, depth, evaluate_end, answered);
            }
            return;
        }
        // A request without effects may wait for an entry that was proposed, or even committed, before its evaluation.
        let replicate_start = proposed.max(evaluate_end);
        let committed = (committed != 0 && committed <= answered).then(|| committed.max(replicate_start));
        self.add("batch", node, depth, evaluate_end, replicate_start);
        self.add("replicate", node, depth, replicate_start, committed.unwrap_or(answered));
        self.add("fsync", node, depth + 1, timeline.sync_start, timeline.sync_end);
        for Part { node, mut timeline, .. } in draft.followers {
            if timeline.sync_start != 0 {
                timeline.shift(difference(proposed, timeline.sync_start).max(0));
            }
            self.add("fsync", node, depth + 1, timeline.sync_start, timeline.sync_end);
            self.add("apply", node, depth + 1, timeline.apply_start, timeline.apply_end);
        }
        self.add("apply", node, depth, committed.unwrap_or(0), answered);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stages of a request that node 4 forwarded to node 1 at 110, and whose answer came at 200.
    fn check(server: Timeline, follower: Timeline, expected: &str) {
        let hop = Hop::Forwarded { node: NodeId(1), shard: ShardId(1), id: 9, sent: Mono(110) };
        let mut draft = LegDraft::new(Leg { hop, end: Mono(200) }, NodeId(4)).unwrap();
        draft.server.timeline = server;
        draft.followers.push(Part { node: NodeId(2), timeline: follower, is_open: false });
        let mut tree = Tree::default();
        tree.add_leg(draft, NodeId(4), 100);
        let show = |s: &Stage| format!("{}{}@{} {}-{}", ".".repeat(s.depth), s.name, s.node.0, s.start.0, s.end.0);
        assert_eq!(tree.stages.iter().map(show).collect::<Vec<_>>().join(", "), expected);
    }

    #[test]
    fn a_write_has_its_stages_in_order() {
        let server = Timeline {
            index: 5,
            queued: 120,
            evaluate_start: 125,
            evaluate_end: 130,
            proposed: 135,
            sync_start: 140,
            sync_end: 160,
            committed: 180,
            answered: 190,
            ..Timeline::default()
        };
        // This follower's clock is behind.
        let follower = Timeline { sync_start: 35, sync_end: 70, ..Timeline::default() };
        let expected = "gateway@4 100-110, forward@4 110-200, .execute@1 120-190, ..queue@1 120-125, ..evaluate@1 125-130, \
                        ..batch@1 130-135, ..replicate@1 135-180, ...fsync@1 140-160, ...fsync@2 135-170, ..apply@1 180-190";
        check(server, follower, expected);
    }

    #[test]
    fn a_skewed_read_is_moved_into_the_round_trip() {
        let server = Timeline { queued: 900, evaluate_start: 900, answered: 910, ..Timeline::default() };
        let expected =
            "gateway@4 100-110, forward@4 110-200, .execute@1 190-200, ..queue@1 190-190, ..evaluate@1 190-200";
        check(server, Timeline::default(), expected);
    }

    #[test]
    fn a_node_without_a_record_has_no_stages() {
        check(Timeline::default(), Timeline::default(), "gateway@4 100-110, forward@4 110-200");
    }
}
