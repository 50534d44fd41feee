//! A gateway node: it joins, joins again whenever it was removed, and is finally killed for good. The cluster must then remove it by itself.

use super::actions::{Action, Actions, Scene};
use super::operators::suggest;
use super::{Event, Slot};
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

    /// Takes the gateway one step on. `None` once it is dead and removed.
    pub fn advance(self, rng: &mut Rng, scene: &Scene<'_>, out: &mut Actions) -> Option<Phase> {
        let map = scene.nodes.map();
        let is_listed = map.is_gateway(GATEWAY.0);
        let Phase::Serving { checks } = self else {
            out.count(Kind::Gateway, u64::from(!is_listed));
            return is_listed.then_some(Phase::Dead);
        };
        if !map.cluster_version.allows(Feature::Roles) {
            return Some(self);
        }
        if !scene.nodes.contains_key(&GATEWAY) {
            let mut slot = Slot::draw(&scene.plan.shape, ClusterVersion::LATEST, rng, &mut Counts::default());
            slot.has_run = true;
            out.push(Action::SwitchOn(GATEWAY, Box::new(slot)));
        }
        if !is_listed {
            suggest(AdminCommand::Admit { node: GATEWAY.0, record: record(GATEWAY.0, scene.plan.shape.zones) }, out);
            return Some(self);
        }
        if checks > 0 {
            return Some(Phase::Serving { checks: checks - u64::from(scene.nodes.living().contains(&GATEWAY)) });
        }
        out.push(Action::Kill(GATEWAY, Duration::ZERO));
        out.push(Action::Destroy(GATEWAY));
        // Peers behind a partition see no connection close, and no restart replaces their links.
        out.then(|_, scene, out| {
            for peer in scene.nodes.living() {
                if !scene.network.passes(GATEWAY, peer) {
                    out.after(LINK_TIMEOUT, Event::Link(peer, GATEWAY, false));
                }
            }
        });
        out.note(format!("gateway {GATEWAY} is gone for good"));
        Some(Phase::Dead)
    }
}
