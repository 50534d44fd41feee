//! Service discovery on a running node: the registries that it hosts, its health checks, and `/services` in the admin API.
//!
//! Not here: the registry's rules (`registry`), and its Consul and DNS ports.

mod probe;
mod registries;
mod routes;

pub use registries::{Evidence, Hosted, OpenError, Registries};

use api::Operation::*;
use host::Node;
use host::admin::{Request, Routes};
use host::layers::Layers;
use std::sync::Arc;
use tokio::sync::watch;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
/// `drain` is set when the node begins to shut down.
pub fn start(node: &Arc<Node>, layers: &Layers, drain: &watch::Receiver<bool>, routes: &mut Routes) -> Arc<Registries> {
    let registries = Registries::start(node, layers, drain);
    let mut add = routes.with(&(node.clone(), registries.clone()));
    for operation in [ListRegistries, ListServices, GetService, RegisterInstance, DeregisterInstance, SetMaintenance] {
        add.json(operation, async |(node, registries), request| {
            let Request { operation, caller, head, name, body } = &*request;
            let (operation, body_bytes) = (*operation, body.len());
            let cx = routes::Context { node: &node, registries: &registries, caller, head, operation, body_bytes };
            routes::execute(cx, name, body).await
        });
    }
    registries
}
