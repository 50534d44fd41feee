//! Cluster management in the admin API: status, namespaces, admin commands, placement, joining, consistency checks and recovery.
//!
//! Not here: the rules of placement and of the cluster map (`cluster`).

mod certificate_names;
mod certificates;
mod check;
mod damage;
mod doctor;
mod locks;
mod placement;
mod preview;
mod recovery;
mod resize;
mod round_trips;
mod shared_settings;
mod sites;
mod stats;
mod status;
mod tokens;
mod unversioned;

use api::Operation::*;
use api::{Command, ReplicaLogs};
use cluster::{AdminCommand, SiteChange};
use feature_backup::Backups;
use feature_health::Health;
use host::admin::access::access_of;
use host::admin::{Routes, encoded_json};
use host::control::{commands, namespaces};
use host::{Json, Node, tasks};
use std::sync::Arc;

/// Nodes of earlier releases ask for it.
static STATUS: Json<(), api::Status> = Json::new("status");

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, backups: &Arc<Backups>, health: &Arc<Health>, routes: &mut Routes) {
    node.calls.serve_call(node, &STATUS, async |node, _, ()| status::status(&node));
    node.calls.serve_call(node, &damage::CALL, |node, _, ()| damage::report(node));
    node.calls.serve_call(node, &locks::CALL, async |node, _, ()| locks::report(&node));
    node.calls.serve_call(node, &check::CALL, async |node, _, ()| check::report(&node));
    node.calls.serve_call(node, &stats::CALL, |node, _, ()| tasks::blocking(move || stats::measure(&node)));
    node.calls.serve_call(node, &certificate_names::CALL, async |node, _, ()| certificate_names::report(&node));
    sites::start(node);
    shared_settings::start(backups);

    routes.with(&(node.clone(), health.clone())).json(GetStatus, async |(node, health), _| {
        let (sites, diagnosis) = tokio::join!(host::control::sites::gather(&node, |_| true), health.diagnose());
        Ok(status::with_diagnosis(api::Status { sites, ..status::status(&node) }, diagnosis))
    });
    let mut add = routes.with(node);
    add.json(GetClusterStats, async |node, request| Ok(stats::gather(&node, &request.scope()).await));
    add.response(GetMap, async |node, _| Ok(encoded_json(node.shared.table().map.to_json())));
    add.json(GetPlan, async |node, _| Ok(placement::current_plan(&node).await));
    add.json(PreviewCommand, async |node, request| preview::preview(&node, request.parse::<Command>()?.into()).await);
    add.empty(RunCommand, async |node, request| {
        let command = request.parse::<Command>()?.into();
        request.caller.require(access_of(&command))?;
        match &command {
            AdminCommand::Sites {
                change: SiteChange::Add { namespace, .. } | SiteChange::Remove { namespace, .. },
            } => namespaces::change_sites(&node, namespace, &command).await,
            _ => commands::run(&node, &command).await,
        }
    });

    add.json(CreateToken, async |node, request| tokens::create_typed(&node, &request.parse()?).await);
    add.json(GetCa, async |node, _| certificates::bundle(&node).await);
    add.json(IssueCertificate, async |node, request| {
        certificates::issue(&node, request.parse()?, request.caller.address.ip()).await
    });
    add.require(IssueCertificate, async |node, request| {
        certificates::check_token(&node, &request.caller, &request.body).await
    });

    add.empty(StartCheck, async |node, _| check::begin(&node).await);
    add.json(GetLogs, async |node, _| Ok(ReplicaLogs::from(recovery::logs(&node))));
    add.empty(ForceLeaders, async |node, request| recovery::force(&node, request.parse()?).await);
    add.empty(ProbeLeader, async |node, request| recovery::probe(&node, request.parse()?).await);

    add.pages(unversioned::routes());
    add.metrics(|node, metrics| sites::collect(node, metrics));
    add.doctor(doctor::findings);
    let comparer = sites::comparison::start(node);
    routes.with(&comparer).json(GetCheck, async |comparer, _| Ok(check::progress(&comparer.node).await));
    serve_namespaces(node, routes);
}

fn serve_namespaces(node: &Arc<Node>, routes: &mut Routes) {
    let mut add = routes.with(node);
    add.json(CreateNamespace, async |node, request| namespaces::create(&node, request.parse()?).await);
    add.empty(DeleteNamespace, async |node, request| namespaces::delete(&node, &request.name).await);
    add.json(ListNamespaces, async |node, request| {
        let (mut list, scope) = (namespaces::list(&node), request.scope());
        list.namespaces.retain(|namespace| scope.has(&namespace.name));
        sites::measure(&node, &mut list.namespaces).await;
        Ok(list)
    });
    add.json(GetNamespace, async |node, request| {
        request.scope().require(&request.name)?;
        let mut namespace = namespaces::get(&node, &request.name)?;
        resize::explain(&node, &mut namespace).await;
        sites::measure(&node, std::slice::from_mut(&mut namespace)).await;
        Ok(namespace)
    });
    add.empty(CheckConversion, async |node, request| {
        sites::conversion::check(&node, &request.name).await?;
        namespaces::get(&node, &request.name).map(drop)
    });
    add.json(UpdateNamespace, async |node, request| {
        let changes: api::UpdateNamespace = request.parse()?;
        if changes.sites.is_some() {
            sites::conversion::check(&node, &request.name).await?;
        }
        let mut namespace = namespaces::update(&node, &request.name, changes).await?;
        sites::measure(&node, std::slice::from_mut(&mut namespace)).await;
        Ok(namespace)
    });
}
