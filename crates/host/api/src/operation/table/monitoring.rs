//! Alerts, cost, events and logs.

use super::{ADMIN, OPERATE, VIEW};
use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::{Body, Operation, Spec};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::ListAlerts, "GET", "/alerts", 200, Nothing)
        .access(VIEW)
        .summary("The pending and firing alerts, with the rules, silences and receivers.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertList>)),
    Spec::new(Operation::UpdateAlertRule, "PATCH", "/alerts/rules/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Changes the threshold or the duration of an alert rule, or turns it on or off.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateAlertRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertRule>))
        .errors(&[404, 409]),
    Spec::new(Operation::CreateSilence, "POST", "/alerts/silences", 201, Nothing)
        .access(OPERATE)
        .summary("Keeps matching alerts from being notified for a while.")
        .request(SchemaGenerator::subschema_for::<crate::CreateSilence>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Silence>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteSilence, "DELETE", "/alerts/silences/{name}", 204, Settings)
        .access(OPERATE)
        .summary("Removes the silence with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::TestAlerts, "POST", "/alerts/test", 200, Nothing)
        .access(OPERATE)
        .summary("Sends a test notification to this node's receivers.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertTest>))
        .errors(&[409]),
    Spec::new(Operation::GetCostSettings, "GET", "/cost", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("Whether the cluster meters, and its prices, bills and budgets.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::UpdateMetering, "PATCH", "/cost", 200, Settings)
        .access(ADMIN)
        .summary("Turns metering on or off. The first time, it creates the namespace `metering`.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateMetering>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::SetPrices, "PUT", "/cost/prices/{name}", 200, Settings)
        .access(ADMIN)
        .summary("Sets the price sheet that holds from this month on.")
        .request(SchemaGenerator::subschema_for::<crate::SetPrices>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::DeletePrices, "DELETE", "/cost/prices/{name}", 200, Settings)
        .access(ADMIN)
        .summary("Removes the price sheet that begins in this month.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[400, 409]),
    Spec::new(Operation::SetBill, "PUT", "/cost/bills/{name}", 200, Settings)
        .access(ADMIN)
        .summary("Sets this month's real bill, which reports then divide by usage.")
        .request(SchemaGenerator::subschema_for::<crate::SetAmount>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::DeleteBill, "DELETE", "/cost/bills/{name}", 200, Settings)
        .access(ADMIN)
        .summary("Removes this month's bill.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[400, 409]),
    Spec::new(Operation::SetBudget, "PUT", "/cost/budgets/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Sets this namespace's monthly budget.")
        .request(SchemaGenerator::subschema_for::<crate::SetAmount>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteBudget, "DELETE", "/cost/budgets/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Removes this namespace's budget.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::QueryCost, "POST", "/cost/report/query", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .read_only()
        .summary("A month's usage and cost by namespace and user.")
        .request(SchemaGenerator::subschema_for::<crate::CostQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostReport>))
        .errors(&[404, 409]),
    Spec::new(Operation::QueryUsage, "POST", "/cost/usage/query", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .read_only()
        .summary("Hourly usage records.")
        .request(SchemaGenerator::subschema_for::<crate::UsageQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UsageList>))
        .errors(&[404, 409]),
    Spec::new(Operation::QueryAdvice, "POST", "/cost/advice/query", 200, Nothing)
        .access(VIEW)
        .read_only()
        .summary("Ways to spend less, with their evidence.")
        .request(SchemaGenerator::subschema_for::<crate::AdviceQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AdviceList>))
        .errors(&[409]),
    Spec::new(Operation::QueryEvents, "POST", "/events/query", 200, Nothing)
        .read_only()
        .access(VIEW)
        .summary("The recent events of all reachable nodes.")
        .request(SchemaGenerator::subschema_for::<crate::EventQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EventPage>)),
    Spec::new(Operation::GetLogLevels, "GET", "/log-level", 200, Nothing)
        .access(VIEW)
        .summary("The log level of every reachable node.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LogLevels>)),
    Spec::new(Operation::SetLogLevel, "PUT", "/log-level", 200, Settings)
        .access(OPERATE)
        .summary("Changes the log level of one node or of all, until they restart.")
        .request(SchemaGenerator::subschema_for::<crate::SetLogLevel>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LogLevels>))
        .errors(&[404]),
    Spec::new(Operation::GetDebugInfo, "GET", "/debug", 200, Nothing)
        .access(OPERATE)
        .summary("This node's version, its settings without secrets, and its latest log lines.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::DebugInfo>)),
];
