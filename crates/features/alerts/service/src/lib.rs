//! The built-in alerts on a running node, and the diagnostics that survive its restart: the alert ledger and recent events.
//!
//! Not here: the rules and the ledger (`alerts`), and posting to receivers (`remote`).

mod diagnostics;
mod evaluator;
mod routes;

pub use diagnostics::Diagnostics;

use api::Operation::*;
use evaluator::Alerts;
use feature_backup::Backups;
use feature_health::Health;
use feature_tenants::Meter;
use host::Node;
use host::admin::Routes;
use std::sync::Arc;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(
    node: &Arc<Node>,
    backups: &Arc<Backups>,
    meter: &Arc<Meter>,
    health: &Arc<Health>,
    routes: &mut Routes,
) -> Arc<Diagnostics> {
    let alerts = Alerts::start(node, backups, meter, health, diagnostics::saved_ledger(node));
    let mut add = routes.with(&alerts);
    add.json(ListAlerts, async |alerts, _| Ok(routes::list(&alerts)));
    add.json(UpdateAlertRule, async |alerts, request| {
        routes::update_rule(&alerts.node, &request.name, request.parse()?).await
    });
    add.json(CreateSilence, async |alerts, request| {
        routes::silence(&alerts.node, &request.caller, request.parse()?).await
    });
    add.empty(DeleteSilence, async |alerts, request| routes::unsilence(&alerts.node, &request.name).await);
    add.json(TestAlerts, async |alerts, _| routes::test(&alerts).await);
    add.metrics(|alerts, metrics| routes::collect(alerts, metrics));
    Diagnostics::start(node, &alerts)
}
