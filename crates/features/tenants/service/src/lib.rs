//! Tenants on a running node: quotas and fair shares in the admin API, metering, and the cost of what is metered.
//!
//! Not here: enforcing quotas (`tenancy`, through `host::admission`), and usage records and prices (`metering`).

mod cost;
mod meter;
mod quotas;

pub use meter::Meter;

use api::Operation::*;
use cost::{Costs, inventory};
use host::admin::Routes;
use host::layers::Layers;
use host::{Node, tasks};
use std::sync::Arc;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, layers: &Layers, routes: &mut Routes) -> Arc<Meter> {
    node.calls.serve_call(node, &inventory::CALL, |node, _, ()| tasks::blocking(move || inventory::take(&node)));

    let mut add = routes.with(node);
    add.json(ListQuotas, async |node, request| Ok(quotas::list_within(&node, &request.scope())));
    add.json(UpdateNamespaceQuota, async |node, request| {
        quotas::update_namespace(&node, &request.name, request.parse()?).await
    });
    add.json(UpdateUserQuota, async |node, request| quotas::update_user(&node, &request.name, request.parse()?).await);
    add.json(SetFairShares, async |node, request| quotas::set_fair_shares(&node, request.parse()?).await);
    add.metrics(|node, metrics| quotas::collect(node, metrics));
    cost::register(routes.with(&Costs { node: node.clone(), layers: layers.clone() }));
    Meter::start(node, layers)
}
