//! The sites of available namespaces. Each site is a full copy in shards of its own, so it is a namespace record with its parent's
//! name, and placement, routes and splits apply to it. The parent is its own first site, and stays without shards if that is removed.
//!
//! ```text
//!   Add ─▶ joining ─ has caught up ─▶ serving ─ Remove ─▶ leaving ─ has passed its writes on ─▶ deleted
//!                                        └─ has lost committed state ─▶ detached, and a new site joins in its place
//! ```
//!
//! Invariants: at least one site serves; every ID is below the version of the list.

use super::{CLUSTER_SHARDS_MAX, Layout, NAMESPACES_MAX, NamespaceId, NamespaceRecord, Namespaces, Spread};
use crate::admin_command::Refusal;
use crate::map::{ClusterMap, NodeRecord, ShardRecord, Shards, serving};
use crate::topology::Topology;
use crate::version::Feature;
use command::Consistency;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Limit on the sites of a namespace. Each one pulls from all others.
pub const SITES_MAX: usize = 8;

/// The sites of an available namespace.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Sites {
    /// Rises with every change. It is drawn from the numbers of shards, as are the sites' IDs.
    pub version: u32,
    /// Whether conditional writes are allowed, and decided within a site.
    pub allows_conditions: bool,
    /// Whether a script's test for an absent key counts as a condition. Sites of earlier releases go on running such scripts
    /// until their rule for conditions is set. Needs [`Feature::ScriptConditions`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_scripts: bool,
    /// Whether published messages reach the subscribers of all sites. Needs `Feature::SharedMessages`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_messages: bool,
    /// By ID.
    pub members: BTreeMap<NamespaceId, Site>,
    /// The site that has replaced an unreachable main site. It counts only while it serves. Needs `Feature::MainSites`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub main: Option<NamespaceId>,
}

/// One site.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Site {
    /// The region or zone of its nodes.
    pub name: String,
    /// Its state.
    pub state: SiteState,
    /// While it joins or leaves: the shards that are done.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub done: BTreeSet<u32>,
}

/// The state of a site.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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

/// A change of a namespace's sites.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum SiteChange {
    /// Adds an empty site, which copies from the others.
    Add {
        /// The namespace.
        namespace: String,
        /// A region or zone.
        site: String,
    },
    /// Removes a site with its copy of the data.
    Remove {
        /// The namespace.
        namespace: String,
        /// Its name or ID.
        site: String,
        /// Whether to give up the writes that no other site has.
        force: bool,
    },
    /// From a shard's leader: it has completed this state.
    Done(u32, SiteState),
    /// From a shard's leader: under this version of the list, another site had seen state that the shard lacks.
    RolledBack(u32, u32),
    /// From the planner: this site becomes the main one. Needs `Feature::MainSites`.
    Main(NamespaceId),
}

impl Site {
    fn new(name: &str, state: SiteState) -> Site {
        Site { name: name.to_owned(), state, done: BTreeSet::new() }
    }

    /// Whether a node is in the site's region or zone.
    #[must_use]
    pub fn contains(&self, node: &NodeRecord) -> bool {
        node.region == self.name || node.zone == self.name
    }
}

impl Sites {
    /// A list with one serving site.
    pub(crate) fn of(id: NamespaceId, name: &str) -> Sites {
        let members = BTreeMap::from([(id, Site::new(name, SiteState::Serving))]);
        Sites { members, ..Sites::default() }
    }

    /// Takes the settings that are given.
    pub(crate) fn configure(&mut self, settings: &super::NamespaceSettings) {
        self.allows_conditions = settings.allows_conditions.unwrap_or(self.allows_conditions);
        self.shares_messages = settings.shares_messages.unwrap_or(self.shares_messages);
    }

    /// The sites that exchange changes, oldest first.
    pub fn attached(&self) -> impl Iterator<Item = (NamespaceId, &Site)> {
        self.members.iter().filter(|(_, site)| site.state != SiteState::Detached).map(|(id, site)| (*id, site))
    }

    /// The sites that serve clients, oldest first.
    pub fn serving(&self) -> impl Iterator<Item = (NamespaceId, &Site)> {
        self.attached().filter(|(_, site)| site.state == SiteState::Serving)
    }

    /// The names of the sites that are meant to stay, oldest first.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.attached()
            .filter(|(_, site)| site.state != SiteState::Leaving)
            .map(|(_, site)| site.name.clone())
            .collect()
    }

    /// The site with this name or ID. A detached site is found only by its ID.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<NamespaceId> {
        let named = self.attached().find(|(_, site)| site.name == name).map(|(id, _)| id);
        named.or_else(|| name.parse().ok().filter(|id| self.members.contains_key(id)))
    }

    fn differs_from(&self, other: &Sites) -> bool {
        let states = |sites: &Sites| Vec::from_iter(sites.members.iter().map(|(id, site)| (*id, site.state)));
        let rules = |sites: &Sites| (sites.allows_conditions, sites.checks_scripts);
        self.version == 0 || rules(self) != rules(other) || states(self) != states(other)
    }
}

pub(super) fn refuse<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Sites(why.into()))
}

impl ClusterMap {
    /// The namespace that users know: a site's parent, or else the namespace itself.
    #[must_use]
    pub fn parent_of(&self, id: NamespaceId) -> NamespaceId {
        self.namespaces.get(&id).and_then(|record| record.parent).unwrap_or(id)
    }

    /// The sites of an available namespace, by its ID or that of any site.
    #[must_use]
    pub fn sites(&self, id: NamespaceId) -> Option<&Sites> {
        sites_of(&self.namespaces, id)
    }

    /// The site with this ID.
    #[must_use]
    pub fn site(&self, id: NamespaceId) -> Option<&Site> {
        self.sites(id)?.members.get(&id)
    }

    /// The copy that stands for a namespace, as in backups: its main site, or else the namespace itself. The main site is the
    /// oldest serving one, unless [`crate::main_site`] has chosen another.
    #[must_use]
    pub fn main_copy(&self, id: NamespaceId) -> NamespaceId {
        let main = self.sites(id).and_then(|sites| sites.serving().min_by_key(|(site, _)| Some(*site) != sites.main));
        main.map_or(id, |(site, _)| site)
    }

    /// The other sites whose subscribers get the messages that are published in a namespace or site.
    pub fn listening_sites(&self, id: NamespaceId) -> impl Iterator<Item = NamespaceId> {
        let sites = self.sites(id).filter(|sites| sites.shares_messages);
        sites.into_iter().flat_map(|sites| sites.members.keys().copied()).filter(move |site| *site != id)
    }

    /// Whether a node is in another serving site than this one, so that its clients use that.
    #[must_use]
    pub fn is_in_other_site(&self, node: u64, site: NamespaceId) -> bool {
        let mut others = self.sites(site).into_iter().flat_map(Sites::serving).filter(|(id, _)| *id != site);
        others.any(|(_, other)| self.nodes.get(&node).is_some_and(|node| other.contains(node)))
    }

    /// Makes a namespace its own first site.
    pub(super) fn found_sites(&mut self, id: NamespaceId, names: &[String]) -> Result<(), Refusal> {
        if self.sites(id).is_some() {
            return refuse("the namespace has sites already; add and remove them one at a time");
        }
        if !(2..=SITES_MAX).contains(&names.len()) {
            return refuse(format!("an available namespace needs 2 to {SITES_MAX} sites"));
        }
        let record = &self.namespaces[&id];
        if !record.layout.is_redis() || record.is_built_in() {
            return refuse("only a `single` or `sharded` namespace that is not built in can have sites");
        }
        if record.layout == Layout::Colocated
            && (record.initial_shards > 1 || self.is_grown(id) || self.shards_of(id).any(|(_, shard)| shard.grown))
        {
            return refuse(
                "a `single` namespace with sites must never have had several shards; use the `sharded` layout",
            );
        }
        if record.resize.is_some() || self.shards_of(id).any(|(shard, _)| self.is_resharding(shard.0)) {
            return refuse("the namespace's shards are being split or merged; try again afterwards");
        }
        self.namespaces.entry(id).and_modify(|record| record.sites = Some(Sites::of(id, &names[0])));
        Ok(())
    }

    /// Applies and checks the settings that concern sites, after the namespace's other settings have changed.
    pub(super) fn configure_sites(
        &mut self,
        id: NamespaceId,
        settings: &super::NamespaceSettings,
    ) -> Result<(), Refusal> {
        if self.sites(id).is_none() {
            return match (settings.allows_conditions, settings.shares_messages) {
                (Some(_), _) => refuse("only a namespace with sites has a setting for conditions"),
                (_, Some(_)) => refuse("only a namespace with sites has a setting for pub/sub"),
                (None, None) => Ok(()),
            };
        }
        if let Some(level @ Consistency::Bounded(_)) = self.namespaces[&id].consistency {
            return refuse(format!("a namespace with sites cannot serve {level} reads"));
        }
        let (sites, sets_rule) =
            (sites_mut(&mut self.namespaces, id), settings.sites.is_some() || settings.allows_conditions.is_some());
        sites.configure(settings);
        sites.checks_scripts |= sets_rule && self.cluster_version.allows(Feature::ScriptConditions);
        let moves = settings.replicas.is_some() || settings.regions.is_some() || settings.sites.is_some();
        if moves { self.topology().check_site_places(id) } else { Ok(()) }
    }

    /// Adds an empty site with the slot ranges of the main copy.
    pub(crate) fn add_site(&mut self, parent: NamespaceId, name: &str, state: SiteState) -> Result<(), Refusal> {
        self.topology().check_place(parent, name)?;
        let (site, attached) = (Site::new(name, state), || self.sites(parent).into_iter().flat_map(Sites::attached));
        let overlaps = |other: &Site| self.nodes.values().any(|node| site.contains(node) && other.contains(node));
        if let Some((_, other)) = attached().find(|(_, other)| overlaps(other)) {
            return refuse(format!("the nodes of {name:?} already hold site {:?}", other.name));
        }
        if attached().count() >= SITES_MAX {
            return refuse(format!("a namespace has at most {SITES_MAX} sites"));
        }
        let ranges = Vec::from_iter(self.shards_of(self.main_copy(parent)).map(|(_, shard)| shard.slots));
        if self.namespaces.len() >= NAMESPACES_MAX || self.shards.len() + ranges.len() > CLUSTER_SHARDS_MAX {
            return Err(Refusal::TooManyNamespaces);
        }
        let (id, shared) = (self.peek_number(), self.namespaces[&parent].clone());
        let replicas = usize::from(shared.replication_factor);
        self.namespaces.insert(id, NamespaceRecord { parent: Some(parent), sites: None, port: None, ..shared });
        sites_mut(&mut self.namespaces, parent).members.insert(id, site);
        let mut spread = Spread::new(self, id);
        ranges.into_iter().try_for_each(|slots| self.form(ShardRecord::new(id, slots, spread.next(replicas)), None))
    }

    /// Adds a joining site if the cluster can hold it.
    pub(crate) fn try_add_site(&mut self, parent: NamespaceId, name: &str) {
        let mut trial = self.clone();
        if trial.add_site(parent, name, SiteState::Joining).is_ok() {
            *self = trial;
        }
    }

    pub(crate) fn change_sites(&mut self, change: &SiteChange) -> Result<(), Refusal> {
        let namespace_of = |shard: u32| self.shards.get(&shard).map(|record| record.namespace);
        match change {
            SiteChange::Add { namespace, site } => {
                self.add_site(self.available(namespace)?, site, SiteState::Joining)?
            }
            SiteChange::Remove { namespace, site, force } => {
                let parent = self.available(namespace)?;
                remove_site(&mut self.namespaces, &mut self.shards, parent, site, *force)?
            }
            SiteChange::Done(shard, state) => {
                if let Some(id) =
                    namespace_of(*shard).filter(|id| self.site(*id).is_some_and(|site| site.state == *state))
                {
                    sites_mut(&mut self.namespaces, id)
                        .members
                        .entry(id)
                        .and_modify(|site| _ = site.done.insert(*shard));
                }
            }
            SiteChange::RolledBack(shard, version) => {
                if let Some(id) =
                    namespace_of(*shard).filter(|id| self.sites(*id).is_some_and(|s| s.version == *version))
                {
                    self.replace_site(id);
                }
            }
            SiteChange::Main(id) => {
                if self.site(*id).is_none_or(|site| site.state != SiteState::Serving) {
                    return refuse(format!("site {id} does not serve"));
                }
                sites_mut(&mut self.namespaces, *id).main = Some(*id);
            }
        }
        Ok(())
    }

    fn available(&self, name: &str) -> Result<NamespaceId, Refusal> {
        self.check_not_restoring(name)?;
        let (id, record) = self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.to_owned()))?;
        if record.sites.is_some() {
            Ok(id)
        } else {
            refuse(format!(
                "namespace {name} has no sites; `polder namespace set {name} --site A --site B` converts it"
            ))
        }
    }

    /// Separates a site that has lost committed state from those that know that state, and adds new sites in place of the
    /// separated ones. The only serving site stays, and all others are replaced.
    pub(crate) fn replace_site(&mut self, id: NamespaceId) {
        let Some(sites) = self.sites(id).filter(|sites| sites.attached().any(|(member, _)| member == id)) else {
            return;
        };
        let (parent, is_alone) = (self.parent_of(id), sites.serving().all(|(other, _)| other == id));
        let replaced = sites.attached().filter(|(other, _)| (*other == id) != is_alone);
        for (old, site) in Vec::from_iter(replaced.map(|(id, site)| (id, site.clone()))) {
            if site.state == SiteState::Joining {
                delete_site(&mut self.namespaces, &mut self.shards, old);
            } else {
                sites_mut(&mut self.namespaces, parent).members.insert(old, Site::new(&site.name, SiteState::Detached));
            }
            if site.state != SiteState::Leaving {
                self.try_add_site(parent, &site.name);
            }
        }
    }

    /// Gives each site its parent's policy, and each list that differs from the one `before` a new version.
    pub(super) fn settle_sites(&mut self, before: &ClusterMap) {
        let changing = self.namespaces.keys().filter(|id| self.site(**id).is_some_and(|site| !site.done.is_empty()));
        Vec::from_iter(changing.copied())
            .into_iter()
            .for_each(|id| complete_state(&mut self.namespaces, &mut self.shards, id));
        let parents =
            self.namespaces.iter().filter_map(|(id, record)| Some((*id, record.sites.clone()?, record.clone())));
        for (parent, sites, policy) in Vec::from_iter(parents) {
            if before.sites(parent).is_none_or(|old| sites.differs_from(old)) {
                sites_mut(&mut self.namespaces, parent).version = self.next_number();
            }
            for id in sites.members.keys() {
                let Some(record) = self.namespaces.get_mut(id) else { continue };
                (record.replication_factor, record.consistency) = (policy.replication_factor, policy.consistency);
                record.regions.clone_from(&policy.regions);
            }
        }
    }
}

impl Topology<'_> {
    /// Refuses a replication factor or a residency rule that a site cannot follow.
    pub(crate) fn check_site_places(self, id: NamespaceId) -> Result<(), Refusal> {
        sites_of(self.namespaces, id)
            .into_iter()
            .flat_map(Sites::attached)
            .try_for_each(|(_, site)| self.check_place(id, &site.name))
    }

    /// Refuses a region or zone that cannot hold a site of the namespace.
    pub(crate) fn check_place(self, id: NamespaceId, name: &str) -> Result<(), Refusal> {
        let (record, site) = (&self.namespaces[&id], Site::new(name, SiteState::Joining));
        let inside = Vec::from_iter(self.staying().filter(|node| site.contains(&self.nodes[node])));
        if inside.is_empty() || name.is_empty() {
            let places = self.nodes.values().flat_map(|node| [node.region.as_str(), node.zone.as_str()]);
            let known = Vec::from_iter(BTreeSet::from_iter(places.filter(|place| !place.is_empty()))).join(", ");
            let known = if known.is_empty() { "none: set `region` on the nodes" } else { &known };
            return refuse(format!("no node is in a region or zone {name:?}; the cluster has {known}"));
        }
        if inside.iter().any(|node| !record.regions.is_empty() && !record.regions.contains(&self.nodes[node].region)) {
            let regions = Vec::from_iter(record.regions.iter().cloned()).join(", ");
            return refuse(format!("site {name:?} would hold all data, but the namespace must stay in {regions}"));
        }
        let nodes = inside.iter().filter(|node| self.role_allows(**node, id)).count();
        if nodes < usize::from(record.replication_factor) {
            let replicas = record.replication_factor;
            return refuse(format!(
                "site {name:?} needs {replicas} nodes and has {nodes}; add nodes, or lower --replicas"
            ));
        }
        Ok(())
    }
}

/// The sites of an available namespace, by its ID or that of any site.
pub(crate) fn sites_of(namespaces: &Namespaces, id: NamespaceId) -> Option<&Sites> {
    let record = namespaces.get(&id)?;
    match record.parent {
        Some(parent) => namespaces.get(&parent)?.sites.as_ref(),
        None => record.sites.as_ref(),
    }
}

/// The site with this ID.
pub(crate) fn site_of(namespaces: &Namespaces, id: NamespaceId) -> Option<&Site> {
    sites_of(namespaces, id)?.members.get(&id)
}

fn sites_mut(namespaces: &mut Namespaces, id: NamespaceId) -> &mut Sites {
    let parent = namespaces.get(&id).and_then(|record| record.parent).unwrap_or(id);
    namespaces.get_mut(&parent).and_then(|record| record.sites.as_mut()).expect("the caller has found the sites")
}

fn remove_site(
    namespaces: &mut Namespaces,
    shards: &mut Shards,
    parent: NamespaceId,
    name: &str,
    force: bool,
) -> Result<(), Refusal> {
    let sites = sites_mut(namespaces, parent);
    let Some(id) = sites.find(name) else {
        return refuse(format!("the namespace has no site {name:?}; its sites are {}", sites.names().join(", ")));
    };
    if sites.serving().all(|(other, _)| other == id) {
        return refuse(format!("{name:?} is the only site that serves the namespace"));
    }
    match sites.members.get_mut(&id).filter(|_| !force) {
        Some(site) if matches!(site.state, SiteState::Serving | SiteState::Leaving) => site.state = SiteState::Leaving,
        _ => delete_site(namespaces, shards, id),
    }
    Ok(())
}

fn delete_site(namespaces: &mut Namespaces, shards: &mut Shards, id: NamespaceId) {
    sites_mut(namespaces, id).members.remove(&id);
    shards.retain(|_, shard| shard.namespace != id || shard.is_hidden());
}

/// Ends the joining or leaving of a site whose shards are all done.
fn complete_state(namespaces: &mut Namespaces, shards: &mut Shards, id: NamespaceId) {
    let own = shards.iter().filter(|(_, record)| record.namespace == id && !record.is_hidden());
    let own = BTreeSet::from_iter(own.map(|(shard, _)| *shard));
    let Some(site) = sites_mut(namespaces, id).members.get_mut(&id) else { return };
    match site.state {
        SiteState::Joining if site.done.is_superset(&own) => *site = Site::new(&site.name, SiteState::Serving),
        SiteState::Leaving if site.done.is_superset(&own) => delete_site(namespaces, shards, id),
        _ => {}
    }
}

/// Asserts the invariants of the module.
pub(crate) fn check_sites(namespaces: &Namespaces, shards: &Shards) {
    for (id, record) in namespaces {
        assert!(record.parent.is_none() || site_of(namespaces, *id).is_some(), "site {id} is not in its parent's list");
        let Some(sites) = &record.sites else { continue };
        assert!(sites.serving().next().is_some(), "no site serves namespace {id}");
        for site in sites.members.keys() {
            assert!(*site < sites.version, "site {site} is newer than its list");
            assert!(
                namespaces.get(site).and_then(|record| record.parent).unwrap_or(*site) == *id
                    && serving(shards, *site).next().is_some(),
                "site {site} has no shard"
            );
        }
    }
}
