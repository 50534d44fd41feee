//! The inputs that go to every shard of a worker, and a shard's work at a tick.

use super::context::Context;
use super::offload::Broadcast;
use super::shard::Shard;
use super::{StateSide, fence};
use crate::io::StateOutput;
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
        shard: &mut Shard<R>,
        broadcast: Broadcast,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<StateOutput<R>>,
    ) {
        match broadcast {
            Broadcast::Tick => self.tick_shard(shard, now, wall, out),
            Broadcast::SessionClosed(session) => shard.session_closed(session),
            Broadcast::PeerLost(node) => shard.peer_lost(node, out),
            Broadcast::Drain => {
                if let Err(error) = shard.drain(out) {
                    self.failed |= fence(shard, &error, now, out);
                }
            }
        }
    }

    fn tick_shard(&mut self, shard: &mut Shard<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = shard.handle.id;
        if shard.is_settling() {
            self.touched.insert(id);
        }
        shard.expire(now, out);
        if self.transfers.is_installing(id) {
            return;
        }
        if shard.handle.time.tick(now, shard.applied.stamp_ms) || shard.wants_rewind(now, wall) {
            self.touched.insert(id);
        }
        shard.notice_damage(now, out);
        let ended = shard.end_due_tails(now, out);
        match ended.and_then(|()| shard.end_due_waits(&mut Context { now, wall, rng: &mut self.rng, out })) {
            Ok(false) => {}
            Ok(true) => drop(self.touched.insert(id)),
            Err(error) => self.failed |= fence(shard, &error, now, out),
        }
        if shard.wake_due(wall) || shard.is_settling() || shard.has_slot_work(now) || shard.leads_site() {
            self.touched.insert(id);
        }
        if shard.tick_transactions(&mut Context { now, wall, rng: &mut self.rng, out }) {
            self.touched.insert(id);
        }
        shard.report_formed(now, out);
        match shard.expire_replies(now, &mut self.rng) {
            Ok(is_due) => self.touched.extend(is_due.then_some(id)),
            Err(error) => self.failed |= fence(shard, &error, now, out),
        }

        if !shard.leads() || self.draining || now < shard.sweep_at || !shard.may_sweep(wall) {
            return;
        }
        shard.sweep_at = now + self.config.sweep_interval;
        self.touched.insert(id);
        let cx = &mut Context { now, wall, rng: &mut self.rng, out };
        let swept = if shard.handle.layout == Layout::System {
            let led = shard.polling(|shard| self.system.lead(shard, &mut self.presence, cx));
            led.map(|has_more| shard.sweep_at = if has_more { now } else { shard.sweep_at })
        } else if shard.defers_background() {
            shard.deferred.sweep = true;
            Ok(())
        } else {
            shard.noting_waits(now, |shard| shard.polling(|shard| shard.sweep_data(cx)))
        };
        if let Err(error) = swept {
            self.failed |= fence(shard, &error, now, out);
        }
    }
}
