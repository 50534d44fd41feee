//! Service discovery on a running node: the registries that it hosts, its health checks, and `/services` in the admin API.
//!
//! Not here: the registry's rules (`registry`), and its Consul and DNS ports.

mod probe;
mod registries;
mod routes;

pub use registries::{Evidence, Hosted, OpenError, Registries};

use api::Operation::*;
use api::{Finding, Severity};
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
    add.doctor(async |(node, _)| Vec::from_iter(check_anonymous_role(&node)));
    registries
}

fn check_anonymous_role(node: &Node) -> Option<Finding> {
    let role = node.config.registry.anonymous_role.as_ref()?;
    node.gateway.users.get().role(role).is_none().then(|| {
        let message = format!("registry.anonymous_role names the role {role:?}, which does not exist");
        let remedy = "create it with `polder role create`, or correct the setting";
        Finding::of_node(Severity::Warning, "anonymous-role-unknown", message, remedy)
    })
}
