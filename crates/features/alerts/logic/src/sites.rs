//! The lag between the sites of available namespaces.

use crate::Facts;
use crate::evaluate::{Verdict, listed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Size, show_span};

/// The shards of one site that a node leads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SiteLag {
    /// Such as `carts@eu`.
    pub site: String,
    /// The site that they are furthest behind.
    pub peer: String,
    /// How far.
    pub lag_seconds: u64,
    /// The size of their tombstones.
    pub tombstone_bytes: u64,
}

/// A site that is down reports nothing, but the others fall behind it.
pub(crate) fn lagging(facts: &BTreeMap<u64, &Facts>, threshold: f64) -> Verdict {
    let mut sites = BTreeMap::new();
    for part in facts.values().flat_map(|facts| &facts.sites) {
        let (worst, bytes) = sites.entry(&part.site).or_insert(((0, &part.peer), 0));
        (*worst, *bytes) = ((part.lag_seconds, &part.peer).max(*worst), part.tombstone_bytes.saturating_add(*bytes));
    }
    sites.retain(|_, ((seconds, _), _)| *seconds as f64 > threshold);
    let named = sites.iter().map(|(site, ((seconds, peer), bytes))| {
        let lag = show_span(Duration::from_secs(*seconds));
        format!("{site} is {lag} behind {peer} and keeps {} of tombstones", Size(*bytes))
    });
    if sites.is_empty() { Verdict::Clear } else { Verdict::Holds(format!("Site {}.", listed(named))) }
}
