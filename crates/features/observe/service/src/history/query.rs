//! `POST /history/query`: the history of every node, on one time axis.

use crate::history::{HistoryRange, SERIES};
use api::{Error, HISTORY_SECONDS_MAX, History, HistoryQuery, NodeHistory};
use host::admin::handlers::invalid;
use host::{Gathered, Node, clock};
use std::sync::Arc;

/// Asks all nodes for the same steps.
pub async fn query(node: &Arc<Node>, HistoryQuery { range_seconds, until_ms }: HistoryQuery) -> Result<History, Error> {
    if !(1..=HISTORY_SECONDS_MAX).contains(&range_seconds) {
        let why = format!("range_seconds: {range_seconds} is not between 1 and {HISTORY_SECONDS_MAX}");
        return Err(invalid(why));
    }
    let now = clock::wall();
    let range = HistoryRange::ending(range_seconds, until_ms, now);
    let Gathered { reports, missing } = node.calls.gather(&SERIES, &range).await;
    let nodes = reports.into_iter().map(|(id, series)| NodeHistory { node: id.0, series }).collect();
    Ok(History { now_ms: now.0, start_ms: range.start_ms, step_ms: range.step_ms, nodes, missing })
}
