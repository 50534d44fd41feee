//! The stored keys, and the names that permissions and audit rules apply to.
//!
//! | key | value |
//! |---|---|
//! | `catalog/NODE/` | `Node` |
//! | `catalog/NODE/service/ID/` | `Service` |
//! | `catalog/NODE/[service/ID/]check/ID/` | `Check` |
//! | the same, and `alive` | Nothing. It is on the lease of a TTL check. |
//! | the same, and `assignment` | `Assignment` |
//! | `locks/session/ID/` | `LockSession` |
//! | the same, and `alive` | Nothing. The session is valid while this key exists. |
//! | `locks/held/ID/KEY` | Nothing. The session may hold this key. |
//! | `locks/delay/KEY` | The end of the key's lock delay, in Unix milliseconds, as text |
//! | `kv/KEY` | See [`kv`](crate::kv) |
//!
//! A record's key is the prefix of everything that belongs to it, so one deletion removes it whole. In names, `%` and `/` are
//! percent-encoded.

/// The prefix of the catalog.
pub(crate) const CATALOG: &str = "catalog/";
/// The prefix of lock sessions.
pub(crate) const SESSIONS: &str = "locks/session/";
/// The prefix of the KV store, in stored keys and in resource names.
pub const KV: &str = "kv/";
/// The prefix of services' resource names.
pub const SERVICE_RESOURCES: &str = "services/";
/// The prefix of nodes' resource names.
pub const NODE_RESOURCES: &str = "nodes/";
/// The prefix of the resource names of a node's lock sessions.
pub const SESSION_RESOURCES: &str = "sessions/";

/// The resource name of a service with its instances and their checks. It is in lower case, since queries ignore case.
#[must_use]
pub fn service_resource(name: &str) -> String {
    format!("{SERVICE_RESOURCES}{}", name.to_ascii_lowercase())
}

/// The resource name of a node with its own checks.
#[must_use]
pub fn node_resource(name: &str) -> String {
    format!("{NODE_RESOURCES}{name}")
}

/// The resource name of a node's lock sessions.
#[must_use]
pub fn session_resource(node: &str) -> String {
    format!("{SESSION_RESOURCES}{node}")
}

/// The stored key of a KV entry, which is also its resource name.
#[must_use]
pub fn kv(key: &str) -> String {
    format!("{KV}{key}")
}

/// Names an instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct InstanceKey {
    /// The name of its node.
    pub node: String,
    /// Its ID on that node.
    pub id: String,
}

/// Names a check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CheckKey {
    /// The name of its node.
    pub node: String,
    /// The ID of its instance; empty for a check of the node.
    pub service_id: String,
    /// Its ID.
    pub id: String,
}

fn escape(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}

fn unescape(name: &str) -> String {
    name.replace("%2F", "/").replace("%25", "%")
}

pub(crate) fn node(name: &str) -> String {
    format!("{CATALOG}{}/", escape(name))
}

pub(crate) fn session(id: &str) -> String {
    format!("{SESSIONS}{}/", escape(id))
}

pub(crate) fn session_alive(id: &str) -> String {
    session(id) + "alive"
}

pub(crate) fn held(session: &str, key: &str) -> String {
    format!("locks/held/{}/{key}", escape(session))
}

pub(crate) fn lock_delay(key: &str) -> String {
    format!("locks/delay/{key}")
}

impl InstanceKey {
    pub(crate) fn path(&self) -> String {
        format!("{}service/{}/", node(&self.node), escape(&self.id))
    }

    pub(crate) fn check(&self, id: &str) -> CheckKey {
        CheckKey { node: self.node.clone(), service_id: self.id.clone(), id: id.to_owned() }
    }
}

impl CheckKey {
    /// Its instance, unless it is a check of the node.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceKey> {
        (!self.service_id.is_empty()).then(|| InstanceKey { node: self.node.clone(), id: self.service_id.clone() })
    }

    pub(crate) fn path(&self) -> String {
        let owner = self.instance().map_or_else(|| node(&self.node), |instance| instance.path());
        format!("{owner}check/{}/", escape(&self.id))
    }

    pub(crate) fn alive_path(&self) -> String {
        self.path() + "alive"
    }

    pub(crate) fn assignment_path(&self) -> String {
        self.path() + "assignment"
    }
}

/// A stored key that the view follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Key {
    Node(String),
    Instance(InstanceKey),
    Check(CheckKey),
    CheckAlive(CheckKey),
    Assignment(CheckKey),
    Session(String),
    SessionAlive(String),
    Kv(String),
}

impl Key {
    /// `None` for any other key.
    pub fn parse(key: &[u8]) -> Option<Key> {
        let key = str::from_utf8(key).ok()?;
        if let Some(key) = key.strip_prefix(KV) {
            return Some(Key::Kv(key.to_owned()));
        }
        let check = |node, service_id, id, leaf| {
            let key = CheckKey { node: unescape(node), service_id: unescape(service_id), id: unescape(id) };
            match leaf {
                "" => Some(Key::Check(key)),
                "alive" => Some(Key::CheckAlive(key)),
                "assignment" => Some(Key::Assignment(key)),
                _ => None,
            }
        };
        match key.splitn(8, '/').collect::<Vec<_>>()[..] {
            ["catalog", node, ""] => Some(Key::Node(unescape(node))),
            ["catalog", node, "check", id, leaf] => check(node, "", id, leaf),
            ["catalog", _, "service", "", ..] => None,
            ["catalog", node, "service", id, ""] => {
                Some(Key::Instance(InstanceKey { node: unescape(node), id: unescape(id) }))
            }
            ["catalog", node, "service", service_id, "check", id, leaf] => check(node, service_id, id, leaf),
            ["locks", "session", id, ""] => Some(Key::Session(unescape(id))),
            ["locks", "session", id, "alive"] => Some(Key::SessionAlive(unescape(id))),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_separators_survive() {
        let instance = InstanceKey { node: "a/b".into(), id: "pg/%2F%".into() };
        let check = instance.check("service:pg/1");
        assert_eq!(check.alive_path(), "catalog/a%2Fb/service/pg%2F%252F%25/check/service:pg%2F1/alive");
        let of_node = CheckKey { service_id: String::new(), ..check.clone() };
        for (path, key) in [
            (node("a/b"), Key::Node("a/b".into())),
            (instance.path(), Key::Instance(instance.clone())),
            (check.path(), Key::Check(check.clone())),
            (check.assignment_path(), Key::Assignment(check.clone())),
            (of_node.alive_path(), Key::CheckAlive(of_node.clone())),
            (session_alive("s"), Key::SessionAlive("s".into())),
        ] {
            assert_eq!(Key::parse(path.as_bytes()), Some(key), "{path}");
        }
        assert_eq!(Key::parse(b"catalog/n/service//check/c/"), None);
    }
}
