//! The table of endpoints.

use crate::Error;
use percent_encoding::percent_decode_str;

/// One row of the table.
struct Row {
    endpoint: Endpoint,
    method: &'static str,
    /// It may end with a parameter in braces, which takes the rest of the path, slashes included.
    route: &'static str,
    name: &'static str,
}

macro_rules! endpoints {
    ($($endpoint:ident $method:literal $route:literal $name:literal,)*) => {
        /// An operation of the API.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Endpoint {
            $(#[doc = concat!("`", $method, " /v1/", $route, "`")] $endpoint,)*
        }

        const ROWS: &[Row] =
            &[$(Row { endpoint: Endpoint::$endpoint, method: $method, route: concat!("/v1/", $route), name: $name },)*];
    };
}

// The first row that matches wins.
endpoints! {
    HealthService "GET" "health/service/{service}" "health.service",
    HealthChecks "GET" "health/checks/{service}" "health.checks",
    HealthNode "GET" "health/node/{node}" "health.node",
    HealthState "GET" "health/state/{state}" "health.state",
    KvGet "GET" "kv/{key}" "kv.get",
    KvPut "PUT" "kv/{key}" "kv.put",
    KvDelete "DELETE" "kv/{key}" "kv.delete",
    Txn "PUT" "txn" "txn",
    ServiceRegister "PUT" "agent/service/register" "agent.service.register",
    ServiceDeregister "PUT" "agent/service/deregister/{id}" "agent.service.deregister",
    ServiceMaintenance "PUT" "agent/service/maintenance/{id}" "agent.service.maintenance",
    CheckRegister "PUT" "agent/check/register" "agent.check.register",
    CheckDeregister "PUT" "agent/check/deregister/{id}" "agent.check.deregister",
    CheckPass "PUT" "agent/check/pass/{id}" "agent.check.pass",
    CheckWarn "PUT" "agent/check/warn/{id}" "agent.check.warn",
    CheckFail "PUT" "agent/check/fail/{id}" "agent.check.fail",
    CheckUpdate "PUT" "agent/check/update/{id}" "agent.check.update",
    NodeMaintenance "PUT" "agent/maintenance" "agent.maintenance",
    AgentSelf "GET" "agent/self" "agent.self",
    AgentMembers "GET" "agent/members" "agent.members",
    AgentServices "GET" "agent/services" "agent.services",
    AgentChecks "GET" "agent/checks" "agent.checks",
    AgentService "GET" "agent/service/{id}" "agent.service",
    AgentHealthById "GET" "agent/health/service/id/{id}" "agent.health.id",
    AgentHealthByName "GET" "agent/health/service/name/{service}" "agent.health.name",
    CatalogRegister "PUT" "catalog/register" "catalog.register",
    CatalogDeregister "PUT" "catalog/deregister" "catalog.deregister",
    CatalogDatacenters "GET" "catalog/datacenters" "catalog.datacenters",
    CatalogNodes "GET" "catalog/nodes" "catalog.nodes",
    CatalogServices "GET" "catalog/services" "catalog.services",
    CatalogService "GET" "catalog/service/{service}" "catalog.service",
    CatalogNode "GET" "catalog/node/{node}" "catalog.node",
    CatalogNodeServices "GET" "catalog/node-services/{node}" "catalog.node-services",
    SessionCreate "PUT" "session/create" "session.create",
    SessionRenew "PUT" "session/renew/{session}" "session.renew",
    SessionDestroy "PUT" "session/destroy/{session}" "session.destroy",
    SessionInfo "GET" "session/info/{session}" "session.info",
    SessionNode "GET" "session/node/{node}" "session.node",
    SessionList "GET" "session/list" "session.list",
    StatusLeader "GET" "status/leader" "status.leader",
    StatusPeers "GET" "status/peers" "status.peers",
    RaftConfiguration "GET" "operator/raft/configuration" "operator.raft.configuration",
    AgentVersion "GET" "agent/version" "agent.version",
    ForceLeave "PUT" "agent/force-leave/{node}" "agent.force-leave",
    Import "PUT" "polder/import" "polder.import",
}

/// Parts of Consul's API that Polder lacks: their paths below `/v1/`, and what to tell the client.
const UNSUPPORTED: &[(&[&str], &str)] = &[
    (&["acl"], "Consul's ACL API; manage users, roles and tokens with the polder command"),
    (
        &[
            "connect",
            "agent/connect",
            "catalog/connect",
            "health/connect",
            "health/ingress",
            "config",
            "discovery-chain",
        ],
        "Connect (the service mesh)",
    ),
    (&["query"], "prepared queries"),
    (&["event"], "user events"),
    (&["coordinate"], "network coordinates"),
    (&["snapshot"], "Consul's snapshots; see `polder backup`"),
    (&["namespace", "namespaces"], "Consul's namespace API; see the setting registry.namespaces"),
    (&["agent/metrics"], "Consul's metrics; scrape /metrics on the admin port"),
    (
        &["operator", "agent/join", "agent/leave", "agent/reload", "agent/monitor", "agent/token"],
        "administration through Consul's API; see `polder cluster`",
    ),
];

/// An endpoint and the parameter in its path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    /// The operation.
    pub endpoint: Endpoint,
    /// The decoded parameter; empty if the endpoint has none.
    pub name: String,
}

impl Endpoint {
    /// Every endpoint, in the order of their numbers.
    pub fn all() -> impl Iterator<Item = Endpoint> {
        ROWS.iter().map(|row| row.endpoint)
    }

    /// Its name in metrics, traces and the audit log, such as `kv.put`.
    #[must_use]
    pub fn name(self) -> &'static str {
        ROWS[self as usize].name
    }

    /// Its HTTP method and the pattern of its path.
    #[must_use]
    pub fn method_and_route(self) -> (&'static str, &'static str) {
        (ROWS[self as usize].method, ROWS[self as usize].route)
    }

    /// Whether it may change something.
    #[must_use]
    pub fn is_write(self) -> bool {
        ROWS[self as usize].method != "GET"
    }
}

impl Row {
    /// The parameter, if the path is this row's.
    fn matches<'p>(&self, path: &'p str) -> Option<&'p str> {
        match self.route.split_once('{') {
            Some((prefix, _)) => path.strip_prefix(prefix),
            None => (path == self.route).then_some(""),
        }
    }
}

impl Route {
    /// Finds the endpoint of a request.
    ///
    /// # Errors
    /// 200 for `OPTIONS`, 404 for an unknown path, 405 for another method, 501 for what Polder lacks, 400 for a bad or missing parameter.
    pub fn of(method: &str, path: &str) -> Result<Route, Error> {
        let first = ROWS.iter().find_map(|row| Some((row.route, row.matches(path)?)));
        let Some((route, parameter)) = first else { return Err(unknown(path)) };
        let rows = || ROWS.iter().filter(|row| row.route == route);
        let Some(row) = rows().find(|row| row.method == method) else {
            let allowed = ["OPTIONS"].into_iter().chain(rows().map(|row| row.method)).collect::<Vec<_>>().join(",");
            return Err(Error::method_not_allowed(method, allowed));
        };
        let name = percent_decode_str(parameter).decode_utf8();
        let name = name.map_err(|_| Error::bad_request("The path is not valid UTF-8"))?.into_owned();
        let missing = match route.rsplit('/').next() {
            Some("{service}") => "service name",
            Some("{node}") => "node name",
            Some("{state}") => "check state",
            Some("{session}") => "session",
            Some("{id}") => "ID",
            _ => "",
        };
        if name.is_empty() && !missing.is_empty() {
            return Err(Error::bad_request(format!("Missing {missing}")));
        }
        Ok(Route { endpoint: row.endpoint, name })
    }
}

/// The path to which Consul redirects this one: without empty, `.` and `..` segments, and `/v1/kv` with its slash. `None` if that is
/// the same path, or lies outside the API.
#[must_use]
pub fn canonical_path(path: &str) -> Option<String> {
    // Consul decodes a path before it cleans it.
    let decoded = path.contains('%').then(|| path.replace("%2F", "/").replace("%2f", "/"));
    let path = decoded.as_deref().unwrap_or(path);
    if !path.contains("//") && !path.contains("/.") && path != "/v1/kv" {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') || segments == ["v1", "kv"] { "/" } else { "" };
    Some(format!("/{}{end}", segments.join("/"))).filter(|clean| clean != path && clean.starts_with("/v1/"))
}

fn unknown(path: &str) -> Error {
    let is_below = |part: &&str| {
        let rest = path.strip_prefix("/v1/").and_then(|path| path.strip_prefix(*part));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    match UNSUPPORTED.iter().find(|(parts, _)| parts.iter().any(is_below)) {
        Some((_, what)) => Error::unsupported(what),
        None => Error::not_found("Invalid URL path: not an endpoint of Consul's API that Polder serves"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_reachable() {
        for row in ROWS {
            let path = row.route.split_once('{').map_or(row.route.to_owned(), |(prefix, _)| format!("{prefix}a/b%20c"));
            let route = Route::of(row.method, &path).unwrap();
            assert_eq!((route.endpoint, route.endpoint.name()), (row.endpoint, row.name));
            assert_eq!(route.name, if row.route.ends_with('}') { "a/b c" } else { "" });
        }
    }

    #[test]
    fn refusals() {
        for (method, path, status) in [
            ("POST", "/v1/kv/a", 405),
            ("GET", "/v1/agent/service/register", 405),
            ("GET", "/v1/health/service/", 400),
            ("GET", "/v1/kv/%ff", 400),
            ("GET", "/v1/acl/tokens", 501),
            ("GET", "/v1/aclx", 404),
            ("GET", "/", 404),
        ] {
            assert_eq!(Route::of(method, path).unwrap_err().status, status, "{method} {path}");
        }
    }
}
