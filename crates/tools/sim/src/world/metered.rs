//! A world without faults or workloads, whose frames and steps are counted (`crate::costs`).

use super::machines::Machines;
use super::{Event, World};
use crate::costs::meter::{Meter, Tally, is_raft_heartbeat};
use crate::network::DELAY_MEAN;
use crate::node::{NodeEffect, SimNode, Start};
use crate::plan::Plan;
use bytes::Bytes;
use cluster::{AdminCommand, ClusterMap, PeerMessage};
use command::Reply;
use gateway::Port;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// A request takes this long to its node, as its reply does back.
const CLIENT_DELAY: Duration = Duration::from_micros(100);
/// The first ticks of the nodes are spread over one heartbeat interval, as those of real processes are.
const TICK_SPREAD: Duration = Duration::from_millis(100);

impl World {
    /// Starts every node with `map`.
    ///
    /// # Errors
    /// When a node cannot start.
    pub fn metered(plan: Plan, mut map: ClusterMap, round_trip: Duration, meter: Meter) -> Result<World, String> {
        let mut world = World::with_map(plan, map.clone());
        // Otherwise each node would change the map to announce its engine.
        for (id, record) in &mut map.nodes {
            let slot = world.nodes.get_mut(&NodeId(*id)).ok_or("the map has a node that the plan lacks")?;
            record.engine = Start::create_engine(&mut slot.disks, &mut world.disks)?;
        }
        world.bootstrap_map = Arc::new(map);
        world.nodes.latest = world.bootstrap_map.clone();
        world.meter = Some(meter);
        let ids = world.nodes.ids();
        for (from, to) in ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to))).filter(|(a, b)| a != b) {
            world.network.slow(from, to, (round_trip / 2).saturating_sub(DELAY_MEAN));
        }
        world.run_until_reply(world.now)?;
        world.agenda.cancel(|event| matches!(event, Event::Tick(..) | Event::Checkpoint));
        for id in ids {
            let offset = TICK_SPREAD.mul_f64(world.steps.unit());
            world.after(offset, Event::Tick(id, world.nodes[&id].incarnation, 0));
        }
        Ok(world)
    }

    /// Runs until replies reach a connection, or else until `end`.
    ///
    /// # Errors
    /// The invariant that was broken.
    pub fn run_until_reply(&mut self, end: Mono) -> Result<Option<(u64, Vec<Reply>)>, String> {
        while let Some((at, event)) = self.agenda.next(end) {
            self.now = self.now.max(at);
            if let Event::Replies(connection, replies) = event {
                return Ok(Some((connection, replies)));
            }
            self.set_periodic(is_periodic(&self.nodes, &event));
            self.happen(event);
            if let Some(why) = &self.broken {
                return Err(why.clone());
            }
        }
        self.now = end;
        Ok(None)
    }

    fn set_periodic(&mut self, is_periodic: bool) {
        if let Some(meter) = &mut self.meter {
            meter.is_periodic = is_periodic;
        }
    }

    /// What was counted since the previous call.
    pub fn take_tally(&mut self) -> Tally {
        self.meter.as_mut().map(|meter| std::mem::take(&mut meter.tally)).unwrap_or_default()
    }

    /// Calls into a node, as part of an operation.
    pub fn call(&mut self, id: NodeId, f: impl FnOnce(&mut SimNode, Mono, &mut Vec<NodeEffect>)) {
        self.set_periodic(false);
        self.with(id, None, |node, now, _, out| f(node, now, out));
    }

    /// Submits an admin command to a node, and does not wait for its outcome.
    pub fn submit_at(&mut self, id: NodeId, command: &AdminCommand) {
        self.call(id, |node, now, out| node.suggest(command, now, out));
    }

    /// Opens a connection to a node's Redis port. This is not counted as a step.
    pub fn connect_to(&mut self, id: NodeId, connection: u64) {
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let now = slot.mono(self.now);
        if let Some(process) = &mut slot.process {
            process.connect(connection, Port::Plain, now);
        }
    }

    /// Sends one command on an open connection.
    pub fn send_command(&mut self, node: NodeId, connection: u64, command: Vec<Bytes>) {
        self.after(CLIENT_DELAY, Event::Commands { node, connection, port: None, commands: vec![command] });
    }
}

/// Whether an event would happen without any operation.
fn is_periodic(nodes: &Machines, event: &Event) -> bool {
    let process = |id: &NodeId| nodes.process(*id);
    match event {
        Event::Tick(..) => true,
        Event::Deliver { message, .. } => match &**message {
            PeerMessage::Raft { message, .. } => is_raft_heartbeat(message),
            other => matches!(other, PeerMessage::Liveness { .. } | PeerMessage::Hibernate { .. }),
        },
        Event::StepConsensus(id, _, worker) => process(id).is_some_and(|p| p.is_consensus_step_periodic(*worker)),
        Event::StepState(id, _, worker) => process(id).is_some_and(|p| p.is_state_step_periodic(*worker)),
        _ => false,
    }
}
