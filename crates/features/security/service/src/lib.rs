//! Security in a running cluster: users, roles and API tokens, the console's login, the renewal of certificates, and the upkeep of
//! the keys for encryption at rest.
//!
//! Not here: checking credentials (`host::login`) and permissions (`access`).

mod doctor;
mod encryption;
mod keys;
mod renewal;
mod session;
mod users;

use api::Operation::*;
use host::Node;
use host::admin::{Routes, json};
use std::sync::Arc;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, routes: &mut Routes) {
    renewal::start(node);
    keys::start(node);

    let mut add = routes.with(node);
    add.json(WhoAmI, async |_, request| Ok(users::whoami(&request.caller)));
    add.json(ListEtcdUsers, async |node, request| Ok(users::etcd_users::list(&node, &request.scope()).await));
    for operation in users::OPERATIONS {
        add.response(*operation, async |node, request| {
            let body = users::execute(&node, &request.caller, request.operation, &request.name, &request.body).await?;
            Ok(body.as_ref().map(json).unwrap_or_default())
        });
    }

    add.json(GetSession, async |node, request| Ok(session::describe(&node, &request.caller)));
    add.response(CreateSession, async |node, request| {
        session::create(&node, &request.caller, request.head.headers(), request.parse()?).await
    });
    add.response(DeleteSession, async |node, request| Ok(session::delete(&node, request.head.headers())));
    add.response(BeginOidcLogin, async |node, request| {
        session::begin_oidc(&node, request.head.headers(), request.parse()?).await
    });

    add.json(GetEncryption, async |node, _| Ok(encryption::status(&node)));
    add.json(RotateKeys, async |node, request| encryption::rotate(&node, request.parse()?).await);

    add.metrics(|node, metrics| encryption::collect(node, metrics));
    add.doctor(doctor::findings);
    add.doctor(async |node| encryption::findings(&node).await);
}
