//! Probes, status and metrics.

use super::VIEW;
use crate::Access;
use crate::operation::Destroys::Nothing;
use crate::operation::{Body, Operation, Spec};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::Describe, "GET", "/openapi.json", 200, Nothing)
        .access(VIEW)
        .summary("This description.")
        .response(Body::Object),
    Spec::new(Operation::Live, "GET", "/live", 204, Nothing)
        .access(Access::Public)
        .summary("Succeeds while the process runs."),
    Spec::new(Operation::Ready, "GET", "/ready", 204, Nothing)
        .access(Access::Public)
        .summary("Succeeds if this node can serve."),
    Spec::new(Operation::GetStatus, "GET", "/status", 200, Nothing)
        .access(VIEW)
        .summary("The cluster as this node sees it.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Status>)),
    Spec::new(Operation::GetMetrics, "GET", "/metrics", 200, Nothing)
        .access(VIEW)
        .summary("This node's metrics, for Prometheus.")
        .response(Body::Text),
    Spec::new(Operation::QueryHistory, "POST", "/history/query", 200, Nothing)
        .access(VIEW)
        .read_only()
        .summary("The load, latency, memory and disk use of every node, for up to a day.")
        .request(SchemaGenerator::subschema_for::<crate::HistoryQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::History>)),
    Spec::new(Operation::GetHot, "GET", "/hot", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("The busiest shards and keys of the last seconds.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Hot>)),
    Spec::new(Operation::GetClusterStats, "GET", "/cluster/stats", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("The size, keys and load of every shard, and the replicas of every node.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ClusterStats>)),
];
