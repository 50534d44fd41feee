//! The inputs that go to every shard of a worker, and a shard's work at a tick.

use super::offload::Broadcast;
use super::{StateSide, fence};
use crate::io::StateOutput;
use crate::replica::{ReplicaMachine, Round, Step};
use cluster::Layout;
use stdx::{Mono, WallMs};

impl<R: Clone> StateSide<R> {
    pub(super) fn tick(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        self.transfers.tick(now, out);
        self.offloads.announce_scripts(self.node, now, out);
        self.broadcast(Broadcast::Tick, now, wall, out);
        self.check(now, wall, out);
    }

    /// Delivers an input to every shard, and queues it for the offloaded ones.
    pub(super) fn broadcast(&mut self, broadcast: Broadcast, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        self.offloads.queue_broadcast(broadcast);
        let mut shards = std::mem::take(&mut self.shards);
        shards.values_mut().for_each(|shard| self.deliver(shard, broadcast, now, wall, out));
        self.shards = shards;
    }

    pub(super) fn deliver(
        &mut self,
        shard: &mut ReplicaMachine<R>,
        broadcast: Broadcast,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let round = &mut Round { now, wall, rng: &mut self.rng, out };
        let step = match broadcast {
            Broadcast::Tick => self.tick_shard(shard, now, wall, out),
            Broadcast::SessionClosed(session) => return shard.session_closed(session),
            Broadcast::PeerLost(node) => return shard.peer_lost(node, round),
            Broadcast::Drain => shard.drain(round),
        };
        if let Err(error) = step {
            self.touched.insert(shard.handle().id);
            self.failed |= fence(shard, &error, &mut Round { now, wall, rng: &mut self.rng, out });
        }
    }

    fn tick_shard(
        &mut self,
        shard: &mut ReplicaMachine<R>,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<StateOutput<R>>,
    ) -> Step {
        let (id, round) = (shard.handle().id, &mut Round { now, wall, rng: &mut self.rng, out });
        if shard.expire(round) {
            self.touched.insert(id);
        }
        if self.transfers.is_installing(id) {
            return Ok(());
        }
        if shard.tick(round)? {
            self.touched.insert(id);
        }
        if self.draining || !shard.begin_sweep(self.config.sweep_interval, round) {
            return Ok(());
        }
        self.touched.insert(id);
        if shard.handle().layout == Layout::System {
            shard.lead_system(round, |proposer, cx| self.system.lead(proposer, &mut self.presence, cx))
        } else {
            shard.sweep(round)
        }
    }
}
