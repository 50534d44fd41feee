//! The proxies on the nodes' peer ports. They run in the supervisor, so a node's restart does not heal its links.

use super::layout::Layout;
use super::links::{self, Link};
use super::node_plan::NodePlan;
use crate::admin::Failure;
use chaos::drivers::{Impairment, Network};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

/// It does nothing in a cluster without regions.
#[derive(Debug, Default)]
pub struct Proxies {
    network: Network,
    /// The links that are in effect.
    pub links: Vec<Link>,
    /// Whether the last reading of `links.json` failed.
    is_unreadable: bool,
}

impl Proxies {
    /// Starts the proxies of all nodes, with the saved links.
    pub fn start(layout: &Layout) -> Result<Proxies, Failure> {
        let mut proxies = Proxies::default();
        if layout.has_proxies() {
            // Each pair of nodes takes four sockets.
            let _ = platform::raise_open_files_limit();
        }
        proxies.reload(layout)?;
        layout.nodes.iter().try_for_each(|node| proxies.add(layout, node))?;
        Ok(proxies)
    }

    /// Starts the proxy of one of the layout's nodes.
    pub fn add(&self, layout: &Layout, node: &NodePlan) -> Result<(), Failure> {
        let Some(port) = node.behind_proxy else { return Ok(()) };
        self.apply(layout);
        TcpListener::bind((Ipv4Addr::LOCALHOST, node.peer))
            .and_then(|listener| self.network.add(node.id, listener, (Ipv4Addr::LOCALHOST, port).into()))
            .map_err(|e| Failure::failed(format!("the proxy of n{} cannot listen on port {}: {e}", node.id, node.peer)))
    }

    /// Applies `links.json`, and returns whether it has changed. An unreadable file changes nothing, and is reported once.
    pub fn reload(&mut self, layout: &Layout) -> Result<bool, Failure> {
        if !layout.has_proxies() {
            return Ok(false);
        }
        let read = links::read(&layout.dir, layout.regions());
        let was_unreadable = std::mem::replace(&mut self.is_unreadable, read.is_err());
        match read {
            Ok(links) if links != self.links => {
                self.links = links;
                self.apply(layout);
                Ok(true)
            }
            Err(failure) if !was_unreadable => Err(failure),
            _ => Ok(false),
        }
    }

    /// Whether any link is cut.
    pub fn has_cut(&self) -> bool {
        self.links.iter().any(|link| link.cut)
    }

    fn apply(&self, layout: &Layout) {
        let nodes_in = |region| layout.nodes.iter().filter(move |node| node.region.as_ref() == Some(region));
        let mut routes = Vec::new();
        for Link { regions: [a, b], cut, round_trip_ms } in &self.links {
            let impairment = Impairment { is_cut: *cut, delay: Duration::from_millis((*round_trip_ms).into()) / 2 };
            for (x, y) in nodes_in(a).flat_map(|x| nodes_in(b).map(|y| (x.id, y.id))) {
                routes.extend([((x, y), impairment), ((y, x), impairment)]);
            }
        }
        self.network.set(routes);
    }
}
