//! The run's two available namespaces: creating them, and asking for their state.

use super::REGIONS;
use super::site::Site;
use crate::targets::{SHARDS, parts};
use api::{Client, CreateNamespace, Layout};

const LAYOUTS: [Layout; 2] = [Layout::Single, Layout::Sharded];

fn admin(site: &Site) -> Client {
    Client::new(&site.endpoints.nodes[0].http)
}

/// Creates them through one of the site's nodes, with a replica on every node.
pub(super) fn create(site: &Site) -> Result<(), String> {
    for layout in LAYOUTS {
        let request = CreateNamespace {
            name: site.endpoints.namespace(layout).unwrap_or_default(),
            layout,
            shards: (layout == Layout::Sharded).then_some(SHARDS),
            replicas: site.endpoints.nodes.len().try_into().ok(),
            regions: Vec::new(),
            survive: None,
            consistency: None,
            port: None,
            sites: REGIONS.map(str::to_owned).into(),
            conditions: None,
            pubsub: None,
        };
        let created = admin(site).create_namespace(&request);
        created.map_err(|error| format!("the namespace {} cannot be created: {error}", request.name))?;
    }
    Ok(())
}

/// Writes to each of the site's shards through each of its nodes.
pub(super) fn probe(site: &Site) -> Result<(), String> {
    for node in 0..site.endpoints.nodes.len() {
        let mut client = site.client(node);
        for shard in LAYOUTS.into_iter().flat_map(|layout| parts(layout, "")) {
            client.call(&shard.probe())?;
        }
    }
    Ok(())
}

/// The number of tombstones at each site of each namespace, as one of that site's nodes reports it.
pub(super) fn tombstones(sites: &[Site]) -> Result<Vec<(String, u64)>, String> {
    let count = |site: &Site, layout| {
        let label = format!("{} ({layout})", site.name);
        let namespace = admin(site).namespace(&site.endpoints.namespace(layout).unwrap_or_default());
        let described = namespace.map_err(|error| format!("{label}: {error}"))?.sites;
        let count = described.iter().find(|one| one.name == site.name).and_then(|one| one.tombstones);
        count.ok_or_else(|| format!("{label} does not report its tombstones")).map(|count| (label, count))
    };
    // At once: in a partition, each answer waits for the nodes that are out of reach.
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            sites.iter().flat_map(|site| LAYOUTS.map(|layout| scope.spawn(move || count(site, layout)))).collect();
        threads.into_iter().map(|one| one.join().unwrap_or_else(|why| std::panic::resume_unwind(why))).collect()
    })
}
