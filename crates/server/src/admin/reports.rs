//! This node's answers to [`Node::gather`], by topic. Topics are part of the peer protocol: never change one's meaning.

use super::cost::survey;
use super::traces::SLOW_TOPIC;
use super::{events, status};
use crate::node::alerting::{POLL_TOPIC, UPDATE_TOPIC};
use crate::node::{Node, PURGE_TOPIC, Reporting, TIMELINES_TOPIC, USERS_TOPIC};
use bytes::Bytes;
use futures_util::FutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::ready;
use std::sync::Arc;

/// Builds the report on `topic`.
pub fn report(node: Arc<Node>, topic: &str, request: Bytes) -> Reporting {
    match topic {
        "status" => answer(&request, |()| ready(status::status(&node))),
        "history" => answer(&request, |range| ready(node.history_series(range))),
        "hot" => answer(&request, |()| ready(super::hot::report(&node))),
        super::stats::TOPIC => answer(&request, |()| super::stats::report(node)),
        super::damage::TOPIC => answer(&request, |()| ready(super::damage::report(&node))),
        super::check::TOPIC => answer(&request, |()| ready(super::check::report(&node))),
        survey::TOPIC => answer(&request, |()| survey::report(node)),
        POLL_TOPIC => answer(&request, |poll| ready(node.alert_report(&poll))),
        UPDATE_TOPIC => answer(&request, |update| {
            node.alert_update(update);
            ready(())
        }),
        events::EVENTS_TOPIC => answer(&request, |query| ready(events::own(&node, &query))),
        events::LOG_LEVEL_TOPIC => answer(&request, |change| ready(events::own_log_level(&node, change))),
        PURGE_TOPIC => answer(&request, |request| node.purge(request)),
        crate::bootstrap::SETTINGS_TOPIC => answer(&request, |()| ready(node.own_offer())),
        crate::node::RENEWAL_TOPIC => answer(&request, |certificate| node.sign_renewal(certificate)),
        USERS_TOPIC => answer(&request, |()| ready(node.users_version())),
        SLOW_TOPIC => answer(&request, |()| ready(node.tracer.slow_list.requests())),
        TIMELINES_TOPIC => ready(node.report_timelines(request)).boxed(),
        _ => ready(None).boxed(),
    }
}

/// Decodes a topic's parameters for `work`, and encodes its result.
fn answer<R: DeserializeOwned, F>(request: &[u8], work: impl FnOnce(R) -> F) -> Reporting
where
    F: Future<Output: Serialize> + Send + 'static,
{
    let report = serde_json::from_slice(request).ok().map(work);
    async move { serde_json::to_vec(&report?.await).ok().map(Bytes::from) }.boxed()
}
