//! A gateway node: it joins, joins again whenever it was removed, and is finally killed for good. The cluster must then remove it by itself.

use super::{Event, Slot, World};
use crate::fault::{Counts, Kind};
use crate::node::record;
use crate::upkeep::GATEWAY;
use cluster::{AdminCommand, ClusterVersion, Feature};
use std::time::Duration;
use stdx::Rng;

/// The server closes a link that delivers nothing for so long.
const LINK_TIMEOUT: Duration = Duration::from_secs(15);

/// The stage of the gateway node.
#[derive(Clone, Copy)]
pub enum Phase {
    /// It serves clients, or tries to. It is killed after running at so many more of the operators' checks.
    Serving { checks: u64 },
    /// Its machine is gone, and the map still lists it.
    Dead,
}

impl Phase {
    /// The first phase. It lasts from a part of the faulty time to all of it.
    pub fn draw(rng: &mut Rng) -> Phase {
        Phase::Serving { checks: rng.range(8, 40) }
    }
}

impl World {
    /// Takes the gateway one step on. `None` once it is dead and removed.
    pub(super) fn tend_gateway(&mut self, phase: Phase, rng: &mut Rng) -> Option<Phase> {
        let map = self.map();
        let is_listed = map.is_gateway(GATEWAY.0);
        let Phase::Serving { checks } = phase else {
            self.counts.add(Kind::Gateway, u64::from(!is_listed));
            return is_listed.then_some(Phase::Dead);
        };
        if !map.cluster_version.allows(Feature::Roles) {
            return Some(phase);
        }
        if !self.nodes.contains_key(&GATEWAY) {
            let mut slot = Slot::draw(&self.plan.shape, ClusterVersion::LATEST, rng, &mut Counts::default());
            slot.has_run = true;
            self.nodes.insert(GATEWAY, slot);
            self.after(Duration::ZERO, Event::Start(GATEWAY));
        }
        if !is_listed {
            self.suggest(&AdminCommand::Admit { node: GATEWAY.0, record: record(GATEWAY.0, self.plan.shape.zones) });
            return Some(phase);
        }
        if checks > 0 {
            return Some(Phase::Serving { checks: checks - u64::from(self.living().contains(&GATEWAY)) });
        }
        self.kill(GATEWAY, Duration::ZERO);
        self.nodes.remove(&GATEWAY);
        // Peers behind a partition see no connection close, and no restart replaces their links.
        for peer in self.living() {
            if !self.network.passes(GATEWAY, peer) {
                self.after(LINK_TIMEOUT, Event::Link(peer, GATEWAY, false));
            }
        }
        self.note(format!("gateway {GATEWAY} is gone for good"));
        Some(Phase::Dead)
    }
}
