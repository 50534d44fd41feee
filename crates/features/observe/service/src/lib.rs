//! Observability of a running node: the metrics of the host and the core, their history, events, hot spots, slow requests, and the
//! doctor's checks of the machine.
//!
//! Not here: counting (`telemetry` and the code that is counted), traces (`host::trace`), and alerts (`feature_alerts`).

mod doctor;
mod events;
mod history;
mod hot;
mod metrics;
mod traces;

pub use history::query as query_history;

use api::Operation::*;
use history::History;
use host::Node;
use host::admin::Routes;
use std::sync::Arc;

/// Supplies the node's metrics for as long as it exists.
pub struct Observer {
    node: Arc<Node>,
    history: Arc<History>,
    disk_reads: metrics::DiskReads,
}

impl Observer {
    /// Saves the history of metrics, before a shutdown.
    pub fn save(&self) {
        self.history.save();
    }
}

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, routes: &mut Routes) -> Arc<Observer> {
    let observer =
        Arc::new(Observer { node: node.clone(), history: History::start(node), disk_reads: Default::default() });
    node.meters.collectors.lock().push(Arc::<Observer>::downgrade(&observer));
    node.calls.serve_call(node, &hot::CALL, async |node, _, ()| hot::report(&node));
    node.calls.serve_call(node, &events::EVENTS, async |node, _, query| events::own(&node, &query));
    node.calls.serve_call(node, &events::LOG_LEVEL, async |node, _, change| events::own_log_level(&node, change));
    node.calls.serve_call(node, &traces::SLOW, async |node, _, ()| node.tracer.slow_list.requests());

    let mut add = routes.with(node);
    add.json(QueryHistory, async |node, request| history::query(&node, request.parse()?).await);
    add.json(GetHot, async |node, request| Ok(hot::list(&node, &request).await));
    add.json(ListSlowRequests, async |node, request| Ok(traces::slow_requests(&node, &request.scope()).await));
    add.json(QueryEvents, async |node, request| events::query(&node, &request.parse()?).await);
    add.json(GetLogLevels, async |node, _| events::log_levels(&node, None).await);
    add.json(SetLogLevel, async |node, request| events::log_levels(&node, Some(request.parse()?)).await);
    add.json(GetDebugInfo, async |node, _| Ok(events::debug_info(&node)));
    add.doctor(doctor::findings);
    observer
}
