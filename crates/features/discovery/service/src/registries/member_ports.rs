//! Tells the probes' guard which ports the cluster's nodes announce.

use super::Registries;
use crate::probe::MemberPorts;
use ::registry::{OWN_SERVICE, Topic};

impl MemberPorts for Registries {
    fn version(&self) -> u64 {
        let topic = Topic::service(OWN_SERVICE);
        self.all().map(|hosted| hosted.registry.view().index(&topic).unsigned_abs()).fold(0, u64::wrapping_add)
    }

    fn ports(&self) -> Vec<(u64, u16)> {
        let mut ports = Vec::new();
        for hosted in self.all() {
            let view = hosted.registry.view();
            let announced = view.instances(OWN_SERVICE).map(|own| (own.node.node.member, own.service().port));
            ports.extend(announced.filter_map(|(id, port)| Some((id, u16::try_from(port).ok()?))));
        }
        ports
    }
}
