//! The sites of available namespaces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an available namespace does with writes that promise a single winner, such as `SET NX`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Conditions {
    /// They fail.
    Refuse,
    /// Each site decides them by its own data.
    Site,
}

impl Conditions {
    /// The setting of a namespace with these sites.
    #[must_use]
    pub fn of(sites: &cluster::Sites) -> Conditions {
        if sites.allows_conditions { Conditions::Site } else { Conditions::Refuse }
    }
}

/// Which subscribers get the messages that are published in an available namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PubSubScope {
    /// Those of the publisher's site.
    Site,
    /// Those of all sites that the publisher's node reaches, at most once.
    AllSites,
}

impl PubSubScope {
    /// The setting of a namespace with these sites.
    #[must_use]
    pub fn of(sites: &cluster::Sites) -> PubSubScope {
        if sites.shares_messages { PubSubScope::AllSites } else { PubSubScope::Site }
    }
}

/// A full copy of an available namespace. Its figures are null unless the leaders of all its shards have answered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Site {
    /// Its number, which a replacement does not share.
    pub id: u32,
    /// The region or zone of its nodes.
    pub name: String,
    /// Its state.
    pub state: SiteState,
    /// The highest lag among `peers`.
    pub lag_ms: Option<u64>,
    /// The deletions that it keeps until all sites have them. Counting stops at a million in each shard.
    pub tombstones: Option<u64>,
    /// Their estimated size in one replica.
    pub tombstone_bytes: Option<u64>,
    /// The sites that it pulls from.
    pub peers: Vec<SitePeer>,
    /// Why it cannot pass on the data that the namespace held before it had sites.
    pub obstacle: Option<String>,
    /// While it joins or leaves: how many of its shards are done.
    pub shards_done: u32,
}

/// A site that does not serve, as the answering node sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SiteOutage {
    /// Its shards that have no leader, or no reachable majority.
    pub shards: Vec<u32>,
    /// Whether another site serves the namespace.
    pub served_elsewhere: bool,
    /// What is wrong, for people.
    pub summary: String,
    /// What to do.
    pub remedy: String,
}

/// How far a site is behind another one.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SitePeer {
    /// The name of the other site.
    pub site: String,
    /// All of its writes that are older than this have arrived.
    pub lag_ms: Option<u64>,
}

/// The state of a site.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SiteState {
    /// It copies the data, and gets no clients yet.
    Joining,
    /// It serves clients.
    Serving,
    /// It refuses writes, and is deleted once another site has all of its own.
    Leaving,
    /// It has lost committed state. It exchanges nothing, and can only be read.
    Detached,
}

impl SiteState {
    /// Its name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            SiteState::Joining => "joining",
            SiteState::Serving => "serving",
            SiteState::Leaving => "leaving",
            SiteState::Detached => "detached",
        }
    }
}

impl From<cluster::SiteState> for SiteState {
    fn from(state: cluster::SiteState) -> SiteState {
        match state {
            cluster::SiteState::Joining => SiteState::Joining,
            cluster::SiteState::Serving => SiteState::Serving,
            cluster::SiteState::Leaving => SiteState::Leaving,
            cluster::SiteState::Detached => SiteState::Detached,
        }
    }
}
