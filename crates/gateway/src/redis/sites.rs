//! A connection in an available namespace never changes its site, but may be closed: a write cannot be resent to another
//! site, which lacks the stored reply.

use crate::context::{Context, Gateway};
use crate::redis::commands::{error, text};
use crate::redis::namespaces::NamespaceView;
use cluster::{ClusterMap, Consistency, NamespaceId, SiteState};
use command::{Command, Reply};
use node::RouteTable;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// The level of reads at a site's leader.
pub(crate) const AVAILABLE: &str = "available";

/// A connection's view of its site.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SiteView {
    /// `None` if the site was removed.
    state: Option<SiteState>,
    allows_conditions: bool,
    first_shard: Option<ShardId>,
}

impl SiteView {
    pub const REMOVED: SiteView = SiteView { state: None, allows_conditions: false, first_shard: None };

    /// `None` in a strong namespace.
    pub fn of(map: &ClusterMap, id: NamespaceId) -> Option<SiteView> {
        Some(SiteView {
            allows_conditions: map.sites(id)?.allows_conditions,
            state: map.site(id).map(|site| site.state),
            first_shard: first_shard(map, id),
        })
    }

    /// The view in a newer map. A site whose data was replaced counts as removed, because it lacks the connection's writes.
    pub fn follow(self, map: &ClusterMap, id: NamespaceId) -> SiteView {
        SiteView::of(map, id).filter(|new| new.first_shard == self.first_shard).unwrap_or(SiteView::REMOVED)
    }

    pub fn serves(self) -> bool {
        self.state == Some(SiteState::Serving)
    }

    /// Checks that a site can serve a command. `inherited` is the default level of the client's user, if it applies.
    pub fn check(self, command: &Command, inherited: Option<Consistency>) -> Result<(), Reply> {
        let level = inherited.filter(|_| command.spec.is_readonly() && command.spec.served_by.is_data());
        level.map_or(Ok(()), check_level)?;
        command.check_merges(self.allows_conditions)
    }
}

/// The shard with a site's first slot. Splits and merges keep it, and a restore replaces it.
pub(crate) fn first_shard(map: &ClusterMap, id: NamespaceId) -> Option<ShardId> {
    map.shards_of(id).find(|(_, record)| record.slots.start == 0).map(|(shard, _)| shard)
}

impl Gateway {
    /// The copy of a namespace that a new connection gets.
    #[must_use]
    pub fn copy_for(&self, namespace: NamespaceId, table: &RouteTable, now: Mono) -> NamespaceId {
        table.copy_for(namespace, self.node, now, self.leader_wait())
    }

    /// Finds the sites that this node's clients should leave: those that no longer serve, those that are down while another is
    /// up, and any but the node's own once that is up. Their subscribers are closed at once, since they send no commands.
    pub fn review_sites(&self, table: &RouteTable, now: Mono) {
        let (map, node) = (&table.map, table.map.nodes.get(&self.node.0));
        for id in map
            .namespaces
            .iter()
            .filter(|(_, record)| record.sites.is_some() || record.parent.is_some())
            .map(|(id, _)| *id)
        {
            let (Some(state), best) = (self.namespaces.get(id), self.copy_for(id, table, now)) else { continue };
            let is_own = map.site(best).zip(node).is_some_and(|(site, node)| site.contains(node));
            let is_better = best != id
                && !table.is_site_down(best, now, Duration::ZERO)
                && (is_own || table.is_site_down(id, now, self.leader_wait()));
            let is_displaced = is_better || SiteView::of(map, id).is_none_or(|site| !site.serves());
            state.is_displaced.store(is_displaced, Relaxed);
            if is_displaced && state.was_assigned.swap(false, Relaxed) {
                self.close_listeners(|namespace| namespace == id);
            }
        }
    }

    fn leader_wait(&self) -> Duration {
        Duration::from_millis(self.leader_wait_ms.into())
    }
}

/// The site that a login of `NAMESPACE@SITE/USER` names.
pub(crate) fn named_site(map: &ClusterMap, namespace: NamespaceId, name: &str) -> Result<NamespaceId, Reply> {
    let shown = stdx::escape(name);
    match map.sites(namespace).and_then(|sites| sites.find(name)) {
        Some(id) if map.site(id).is_some_and(|site| site.state == SiteState::Joining) => {
            Err(error(format!("TRYAGAIN site '{shown}' is still copying the data")))
        }
        Some(id) => Ok(id),
        None => Err(error(format!("NONAMESPACE the namespace has no site '{shown}'"))),
    }
}

/// Refuses a level that no site can meet.
pub(crate) fn check_level(level: Consistency) -> Result<(), Reply> {
    if matches!(level, Consistency::Session | Consistency::Eventual) {
        return Ok(());
    }
    Err(error(format!(
        "NOMERGE an available namespace cannot serve {level} reads, since other sites write without it; use available, session or eventual"
    )))
}

impl NamespaceView {
    /// Whether the client should connect again, because its site was removed or a new connection would get another one.
    pub(crate) fn must_leave(&self, site: SiteView, cx: Context<'_>) -> bool {
        let is_displaced =
            || self.state.is_displaced.load(Relaxed) && cx.gateway.copy_for(self.id, cx.table, cx.now) != self.id;
        site.state.is_none() || (!self.is_site_named && (!site.serves() || is_displaced()))
    }

    /// `POLDER SITE`.
    pub(crate) fn site_name(&self, cx: Context<'_>) -> Reply {
        cx.table.map.site(self.id).map_or(Reply::Null, |site| text(site.name.clone()))
    }
}
