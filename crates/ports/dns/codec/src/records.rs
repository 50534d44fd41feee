//! The healthy instances of one service, in the form in which they are answered.

use crate::name::Name;
use crate::pool::Pool;
use crate::tree::{Found, Tree};
use crate::{Catalog, Zone};
use registry::{InstanceRef, Status};
use std::net::IpAddr;
use std::sync::OnceLock;

/// One healthy instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    /// The SRV target: the instance's host name, or a name in the zone for its address.
    pub target: Name,
    /// `None` for a host name.
    pub address: Option<IpAddr>,
    pub port: u16,
    pub weight: u16,
}

/// The records of one name, by type.
pub(crate) struct Records {
    pub endpoints: Pool<Endpoint>,
    pub ipv4: Pool<IpAddr>,
    pub ipv6: Pool<IpAddr>,
    pub hosts: Pool<Name>,
}

/// Some of a service's instances. Their records are built at the first question, since most tags are never asked for.
#[derive(Default)]
struct Selection {
    positions: Vec<usize>,
    records: OnceLock<Box<Records>>,
}

pub(crate) struct Service {
    endpoints: Vec<Endpoint>,
    all: Selection,
    by_tag: Tree<Selection>,
}

impl Service {
    pub fn new(zone: &Zone, catalog: Catalog<'_>, name: &str) -> Service {
        let mut service = Service { endpoints: Vec::new(), all: Selection::default(), by_tag: Tree::new() };
        for instance in catalog.view.instances(name) {
            let Some(endpoint) = Endpoint::new(zone, instance, catalog.is_default) else { continue };
            let position = service.endpoints.len();
            service.endpoints.push(endpoint);
            service.all.positions.push(position);
            for tag in &instance.service().tags {
                let positions = &mut service.by_tag.entry(tag).positions;
                // An instance may repeat a tag.
                if positions.last() != Some(&position) {
                    positions.push(position);
                }
            }
        }
        service
    }

    /// The number of healthy instances.
    pub fn size(&self) -> usize {
        self.endpoints.len()
    }

    /// The records of the instances with a tag, or of all.
    pub fn select(&self, tag: Option<&str>) -> Found<&Records> {
        match tag.map_or(Found::Value(&self.all), |tag| self.by_tag.find(tag)) {
            Found::Value(Selection { positions, records }) if !positions.is_empty() => {
                let endpoints = positions.iter().map(|position| &self.endpoints[*position]);
                Found::Value(records.get_or_init(|| Box::new(Records::new(endpoints))))
            }
            Found::EmptyNonTerminal => Found::EmptyNonTerminal,
            _ => Found::Nothing,
        }
    }
}

impl Endpoint {
    /// `None` if the instance is critical, or if its address is neither an IP address nor a valid host name.
    fn new(zone: &Zone, instance: InstanceRef<'_>, is_default_namespace: bool) -> Option<Endpoint> {
        let service = instance.service();
        let weight = match instance.status() {
            Status::Passing => service.weight_passing,
            Status::Warning => service.weight_warning,
            Status::Critical => return None,
        };
        let address = instance.address().parse().ok();
        let target = match address {
            None => Name::from_host(instance.address())?,
            // A name with capitals could resolve to another node of the same name in lower case.
            Some(address)
                if service.address.is_empty()
                    && is_default_namespace
                    && !instance.node.node.name.contains(char::is_uppercase) =>
            {
                zone.node_name(&instance.node.node.name).or_else(|| zone.address_name(address))?
            }
            Some(address) => zone.address_name(address)?,
        };
        let (port, weight) = (service.port.try_into().ok()?, weight.try_into().unwrap_or(u16::MAX));
        Some(Endpoint { target, address, port, weight })
    }
}

impl Records {
    fn new<'a>(endpoints: impl Iterator<Item = &'a Endpoint> + Clone) -> Records {
        let addresses = |is_wanted: fn(&IpAddr) -> bool| {
            Pool::new(endpoints.clone().filter_map(|each| Some((each.address.filter(is_wanted)?, each.weight))))
        };
        let hosts = endpoints.clone().filter(|each| each.address.is_none());
        Records {
            endpoints: Pool::new(endpoints.clone().map(|each| (each.clone(), each.weight))),
            ipv4: addresses(IpAddr::is_ipv4),
            ipv6: addresses(IpAddr::is_ipv6),
            hosts: Pool::new(hosts.map(|each| (each.target.clone(), each.weight))),
        }
    }
}
