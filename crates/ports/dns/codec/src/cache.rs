//! Prepared records, so that a question costs what its response holds and not what its service holds.
//!
//! Invariant: an entry is used only while the view's index of its topic is the one it was built at, so it is never stale.

use crate::records::Service;
use crate::tree::{Found, Tree};
use crate::{Catalog, Zone};
use registry::{NodeEntry, Topic, View};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The cache is emptied when it holds this many instances more than twice the catalog's. That drops deleted services.
const SPARE_INSTANCES: usize = 1024;

/// What has been prepared from the view of one namespace.
#[derive(Default)]
pub struct Cache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// The generation of the view that they were built from.
    generation: u64,
    /// By name in lower case, each with its index. Names without instances are not kept.
    services: BTreeMap<String, (i64, Arc<Service>)>,
    /// The sum of [`cost`] over all services.
    cost: usize,
    /// The registered spelling of each node's name, with the index of all nodes.
    nodes: Option<(i64, Tree<String>)>,
}

fn cost(service: &Service) -> usize {
    service.size().max(1)
}

impl Cache {
    fn entries(&self, view: &View) -> MutexGuard<'_, Entries> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.generation != view.generation() {
            *entries = Entries { generation: view.generation(), ..Entries::default() };
        }
        entries
    }

    /// `None` if the service has no instance. `name` is in lower case.
    pub(crate) fn service(&self, zone: &Zone, catalog: Catalog<'_>, name: &str) -> Option<Arc<Service>> {
        let index = catalog.view.index(&Topic::health(name));
        let mut entries = self.entries(catalog.view);
        if let Some((_, service)) = entries.services.get(name).filter(|(built_at, _)| *built_at == index) {
            return Some(service.clone());
        }
        entries.cost -= entries.services.remove(name).map_or(0, |(_, outdated)| cost(&outdated));
        catalog.view.instances(name).next()?;
        if entries.cost > 2 * catalog.view.counts().0 + SPARE_INSTANCES {
            *entries = Entries { generation: entries.generation, ..Entries::default() };
        }
        let service = Arc::new(Service::new(zone, catalog, name));
        entries.cost += cost(&service);
        entries.services.insert(name.to_owned(), (index, service.clone()));
        Some(service)
    }

    /// The node of a name, in any case.
    pub(crate) fn node<'v>(&self, view: &'v View, name: &str) -> Found<&'v NodeEntry> {
        if let Some(node) = view.node(name) {
            return Found::Value(node);
        }
        let index = view.index(&Topic::Nodes);
        let mut entries = self.entries(view);
        entries.nodes.take_if(|(built_at, _)| *built_at != index);
        match entries.nodes.get_or_insert_with(|| (index, node_names(view))).1.find(name) {
            Found::Value(spelling) => view.node(spelling).map_or(Found::Nothing, Found::Value),
            Found::EmptyNonTerminal => Found::EmptyNonTerminal,
            Found::Nothing => Found::Nothing,
        }
    }
}

fn node_names(view: &View) -> Tree<String> {
    let mut names = Tree::<String>::new();
    view.nodes().for_each(|entry| names.entry(&entry.node.name).clone_from(&entry.node.name));
    names
}
