//! Reads that the registry's view answers: the catalog, health, the agent API and sessions.
//!
//! | a caller that may read | sees |
//! |---|---|
//! | `services/NAME` | The service's instances, each with its node and the checks of both |
//! | `nodes/NAME` | The node and its own checks |
//! | `sessions/NODE` | The node's lock sessions |
//!
//! Lists leave out the rest.

mod agent;
mod catalog;

use crate::filter::{Filter, shape};
use crate::records::SessionRecord;
use crate::{Endpoint, Error, Query, Resource, Response, Route};
use registry::keys::{self, NODE_RESOURCES, SERVICE_RESOURCES, SESSION_RESOURCES};
use registry::{Origin, Permissions, Topic, View};
use serde::Serialize;

/// A parsed read.
pub struct Selection<'r> {
    endpoint: Endpoint,
    name: &'r str,
    tags: Vec<&'r str>,
    node_meta: Vec<(&'r str, &'r str)>,
    only_passing: bool,
    filter: Option<Filter>,
    is_pretty: bool,
    as_text: bool,
}

/// Whom a result is rendered for.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    /// What the caller may read.
    pub permissions: &'a Permissions,
    /// The caller's host, for the agent API.
    pub origin: &'a Origin,
    /// The datacenter's name.
    pub datacenter: &'a str,
    /// Whether the time for a filter is used up. Once true, it stays true.
    pub is_late: &'a dyn Fn() -> bool,
}

impl Reader<'_> {
    fn may_read(&self, resource: fn(&str) -> String, name: &str) -> bool {
        *self.permissions == Permissions::ALL || self.permissions.may_read(&resource(name))
    }

    fn may_read_service(&self, name: &str) -> bool {
        self.may_read(keys::service_resource, name)
    }

    fn may_read_node(&self, name: &str) -> bool {
        self.may_read(keys::node_resource, name)
    }
}

impl<'r> Selection<'r> {
    /// Parses a read of the view. `None` for any other endpoint.
    ///
    /// # Errors
    /// A parameter or the filter is invalid.
    pub fn parse(route: &'r Route, query: &'r Query) -> Result<Option<Selection<'r>>, Error> {
        use Endpoint::*;
        let shape = match route.endpoint {
            HealthService => Some(&shape::HEALTH),
            HealthChecks | HealthNode | HealthState | AgentChecks => Some(&shape::CHECK),
            CatalogService | CatalogServices => Some(&shape::CATALOG_SERVICE),
            CatalogNodes => Some(&shape::NODE),
            CatalogNode | CatalogNodeServices | AgentServices => Some(&shape::SERVICE),
            AgentService | AgentHealthById | AgentHealthByName | SessionInfo | SessionNode | SessionList => None,
            _ => return Ok(None),
        };
        let filter = query.text("filter").zip(shape).map(|(text, shape)| Filter::parse(text, shape));
        Ok(Some(Selection {
            endpoint: route.endpoint,
            name: &route.name,
            tags: query.all("tag").filter(|tag| !tag.is_empty()).collect(),
            node_meta: query.all("node-meta").map(|pair| pair.split_once(':').unwrap_or((pair, ""))).collect(),
            only_passing: query.boolean("passing")?.unwrap_or(false),
            filter: filter.transpose()?,
            is_pretty: query.has("pretty"),
            as_text: query.get("format") == Some("text"),
        }))
    }

    /// Whether it belongs to the agent API. Such a result depends on the caller's host, and has no index.
    #[must_use]
    pub fn is_local(&self) -> bool {
        use Endpoint::*;
        matches!(self.endpoint, AgentServices | AgentChecks | AgentService | AgentHealthById | AgentHealthByName)
    }

    /// What it waits on.
    #[must_use]
    pub fn topic(&self) -> Topic {
        use Endpoint::*;
        match self.endpoint {
            HealthService | HealthChecks => Topic::health(self.name),
            CatalogService => Topic::service(self.name),
            HealthNode | CatalogNode | CatalogNodeServices => Topic::Node(self.name.to_owned()),
            HealthState => Topic::Checks,
            CatalogNodes => Topic::Nodes,
            CatalogServices if self.is_plain() => Topic::Services,
            SessionInfo | SessionNode | SessionList => Topic::Sessions,
            _ => Topic::Catalog,
        }
    }

    /// The names that it may reveal.
    #[must_use]
    pub fn resources(&self) -> Vec<Resource> {
        use Endpoint::*;
        let services = || Resource::read_all(SERVICE_RESOURCES);
        match self.endpoint {
            HealthService | HealthChecks | CatalogService | AgentHealthByName => {
                vec![Resource::read(keys::service_resource(self.name))]
            }
            HealthNode | CatalogNode | CatalogNodeServices => {
                vec![Resource::read(keys::node_resource(self.name)), services()]
            }
            HealthState | AgentChecks => vec![Resource::read_all(NODE_RESOURCES), services()],
            CatalogNodes => vec![Resource::read_all(NODE_RESOURCES)],
            SessionNode => vec![Resource::read(keys::session_resource(self.name))],
            SessionInfo | SessionList => vec![Resource::read_all(SESSION_RESOURCES)],
            _ => vec![services()],
        }
    }

    /// Whether a caller gets the same result as an unrestricted one on any host, so that the two can share it.
    #[must_use]
    pub fn is_shared_with(&self, permissions: &Permissions, origin: &Origin) -> bool {
        let may_read = |Resource { name, is_prefix, .. }: &Resource| {
            if *is_prefix { permissions.may_read_all(name) } else { permissions.may_read(name) }
        };
        let is_same_on_any_host = !self.is_local() && !self.names_own_node(origin);
        is_same_on_any_host && (*permissions == Permissions::ALL || self.resources().iter().all(may_read))
    }

    fn names_own_node(&self, origin: &Origin) -> bool {
        use Endpoint::*;
        matches!(self.endpoint, HealthNode | CatalogNode | CatalogNodeServices) && self.name == origin.node_name()
    }

    /// The response.
    ///
    /// # Errors
    /// The filter takes too long. In the agent API also: the ID is unknown or ambiguous, or its service may not be read.
    pub fn render(&self, view: &View, reader: Reader<'_>) -> Result<Response, Error> {
        use Endpoint::*;
        let response = match self.endpoint {
            HealthService => self.health_service(view, reader),
            HealthChecks => self.health_checks(view, reader),
            HealthNode => self.health_node(view, reader),
            HealthState => self.health_state(view, reader),
            CatalogService => self.catalog_service(view, reader),
            CatalogServices => self.catalog_services(view, reader),
            CatalogNodes => self.catalog_nodes(view, reader),
            CatalogNode | CatalogNodeServices => self.catalog_node(view, reader),
            AgentServices => self.agent_services(view, reader),
            AgentChecks => self.agent_checks(view, reader),
            AgentService => self.agent_service(view, reader)?,
            AgentHealthById => self.agent_health_by_id(view, reader)?,
            AgentHealthByName => self.agent_health_by_name(view, reader)?,
            SessionInfo | SessionNode | SessionList => self.sessions(view, reader),
            other => unreachable!("{other:?} is never parsed into a selection"),
        };
        if self.filter.is_some() && (reader.is_late)() {
            return Err(Error::rejected("The filter takes too long; select fewer entries, or simplify it"));
        }
        Ok(response)
    }

    fn sessions(&self, view: &View, reader: Reader<'_>) -> Response {
        let found: Vec<_> = match self.endpoint {
            Endpoint::SessionInfo => view.session(self.name).into_iter().collect(),
            Endpoint::SessionNode => view.sessions().filter(|session| session.node == self.name).collect(),
            _ => view.sessions().collect(),
        };
        let readable = found.into_iter().filter(|session| reader.may_read(keys::session_resource, &session.node));
        self.list(reader, readable.map(SessionRecord::of))
    }

    /// Whether it selects neither by filter nor by the nodes' metadata.
    fn is_plain(&self) -> bool {
        self.filter.is_none() && self.node_meta.is_empty()
    }

    fn accepts(&self, reader: Reader<'_>, record: &impl Serialize) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.accepts(record, reader.is_late))
    }

    /// The records that the filter accepts, as a JSON array.
    fn list(&self, reader: Reader<'_>, records: impl Iterator<Item = impl Serialize>) -> Response {
        self.json(&records.filter(|record| self.accepts(reader, record)).collect::<Vec<_>>())
    }

    fn json(&self, value: &impl Serialize) -> Response {
        Response::json(value, self.is_pretty)
    }
}
