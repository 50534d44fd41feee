//! The cluster's own keyspace, in the system shard: the cluster map and the users as keys with revisions, history and events.
//!
//! ```text
//!   /version   /level   …              the cluster map: a key for each field of its JSON,
//!   /nodes/1   /shards/18   …          or for each row where a field is a table by numbers
//!   users      users/NAME   …          their format and version, and each of them
//! ```
//!
//! Nodes evaluate and exchange each document as a whole. A change writes the keys that differ, as one revision.
//!
//! Until the cluster version allows this keyspace, each document is one plain record, which earlier releases read.

use super::keyspace::Keyspace;
use super::revision::Revision;
use super::span::Span;
use crate::env::Env;
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::records::coordination::Head;
use crate::records::{damaged, successor};
use crate::staging::{Draft, Staging};
use access::{Digest, Users};
use bytes::Bytes;
use command::Reply;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage::{Batch, EngineError, View};

/// The prefix of the cluster map's keys. Clients can read no other keys.
pub(super) const MAP_PREFIX: &str = "/";
/// The prefix of the users' keys, and the key of their common header.
const USERS_PREFIX: &str = "users";
/// A longer user name is replaced in its key by its SHA-256.
const NAME_BYTES_MAX: usize = 256;

type Keys = BTreeMap<Bytes, Bytes>;

/// A document of the system shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Document {
    /// The cluster map, as JSON.
    Map,
    /// All users, as `access::Users` encodes them.
    Users,
}

impl Document {
    /// Reads the whole document; `None` until it is written.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn read(self, view: &dyn View) -> Result<Option<Bytes>, EngineError> {
        let space = Keyspace::open(view)?;
        if !is_in_use(&space.head) {
            return view.get(self.plain_key());
        }
        let keys = self.keys(&space)?;
        if keys.is_empty() {
            return Ok(None);
        }
        self.join(&keys).map(Some).ok_or_else(|| damaged("the keys of the system shard do not fit together"))
    }

    /// The changes that replace the document in a replica that no node runs.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn replacement(self, base: &dyn View, encoded: Bytes) -> Result<Batch, EngineError> {
        let (overlay, watches, awaited) = &mut Default::default();
        let mut staging = Staging { base, overlay, watches, awaited, draft: &mut Draft::new(1), observed: None.into() };
        self.write(&mut staging, encoded)?;
        staging.seal();
        Ok(staging.take_batch())
    }

    /// Replaces the document.
    pub(crate) fn write(self, staging: &mut Staging<'_>, encoded: Bytes) -> Result<(), EngineError> {
        let head = Keyspace::open(staging)?.head;
        if !is_in_use(&head) {
            staging.put(Bytes::from_static(self.plain_key()), encoded);
            return Ok(());
        }
        let mut revision = Revision::after(staging, head);
        self.revise(&mut revision, &encoded)?;
        revision.commit();
        Ok(())
    }

    fn revise(self, revision: &mut Revision<'_, '_>, encoded: &Bytes) -> Result<(), EngineError> {
        let wanted = self.split(encoded).ok_or_else(|| damaged("a record of the system shard does not decode"))?;
        let held = self.keys(&revision.keyspace())?;
        for key in held.keys().filter(|key| !wanted.contains_key(*key)) {
            if let Some(before) = revision.present(key)? {
                revision.delete(key, &before)?;
            }
        }
        for (key, value) in wanted.into_iter().filter(|(key, value)| held.get(key) != Some(value)) {
            let before = revision.present(&key)?;
            revision.put(&key, value, 0, before.as_ref());
        }
        Ok(())
    }

    fn keys(self, space: &Keyspace<'_>) -> Result<Keys, EngineError> {
        let prefix = match self {
            Document::Map => MAP_PREFIX,
            Document::Users => USERS_PREFIX,
        };
        let (mut keys, end) = (Keys::new(), Bytes::copy_from_slice(&successor(prefix.as_bytes())));
        space.walk(&Span::new(&prefix.into(), &end), space.head.revision, &mut |key, held| {
            keys.insert(Bytes::copy_from_slice(key), held.value);
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }

    fn split(self, encoded: &Bytes) -> Option<Keys> {
        match self {
            Document::Map => split_json(encoded),
            Document::Users => {
                let users = Users::decode(encoded).ok()?;
                let each = users.parts().map(|(name, user)| (key_of_user(&name), user));
                Some(each.chain([(USERS_PREFIX.into(), users.head())]).collect())
            }
        }
    }

    fn join(self, keys: &Keys) -> Option<Bytes> {
        match self {
            Document::Map => join_json(keys),
            Document::Users => {
                let mut parts = keys.values();
                Some(Users::join(parts.next()?, parts))
            }
        }
    }

    /// The key of its plain record.
    fn plain_key(self) -> &'static [u8] {
        match self {
            Document::Map => b"/polder/map",
            Document::Users => b"/polder/users",
        }
    }
}

/// Whether the documents are stored as etcd keys rather than plain records.
fn is_in_use(head: &Head) -> bool {
    head.revision > Head::default().revision
}

/// Names of users may be longer than any key.
fn key_of_user(name: &[u8]) -> Bytes {
    if name.len() > NAME_BYTES_MAX {
        return format!("{USERS_PREFIX}#{}", Digest::of(name)).into();
    }
    [USERS_PREFIX.as_bytes(), b"/", name].concat().into()
}

/// Uses no field names, so that the fields of later releases are preserved.
fn split_json(json: &[u8]) -> Option<Keys> {
    let is_table = |rows: &Map<_, _>| !rows.is_empty() && rows.keys().all(|row| row.parse::<u64>().is_ok());
    let mut keys = Keys::new();
    let mut add =
        |path: String, value: &Value| keys.insert(format!("{MAP_PREFIX}{path}").into(), value.to_string().into());
    for (name, field) in serde_json::from_slice::<Map<_, _>>(json).ok()? {
        match field.as_object().filter(|rows| is_table(rows)) {
            Some(rows) => rows.iter().for_each(|(row, value)| drop(add(format!("{name}/{row}"), value))),
            None => drop(add(name, &field)),
        }
    }
    Some(keys)
}

/// Copies the values without parsing them: this runs for every change of the map. The rows of a table are adjacent keys.
fn join_json(keys: &Keys) -> Option<Bytes> {
    let (mut json, mut table) = (b"{".to_vec(), None);
    for (key, value) in keys {
        let path = str::from_utf8(key).ok()?.strip_prefix(MAP_PREFIX)?;
        let (parent, name) = path.split_once('/').map_or((None, path), |(table, row)| (Some(table), row));
        if table != parent {
            json.extend(table.map(|_| b'}'));
            if let Some(parent) = parent {
                push_field(&mut json, parent, b"{")?;
            }
            table = parent;
        }
        push_field(&mut json, name, value)?;
    }
    json.extend(table.map(|_| b'}'));
    json.push(b'}');
    Some(json.into())
}

/// Appends a field to an open JSON object.
fn push_field(json: &mut Vec<u8>, name: &str, value: &[u8]) -> Option<()> {
    if json.last() != Some(&b'{') {
        json.push(b',');
    }
    serde_json::to_writer(&mut *json, name).ok()?;
    json.push(b':');
    json.extend_from_slice(value);
    Some(())
}

impl ProposalBuilder {
    /// Replaces the cluster map with the result of `change`. `None` leaves it unchanged, and an error becomes the
    /// reply.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn amend_map(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        change: impl FnOnce(Option<&[u8]>) -> Result<Option<Bytes>, String>,
    ) -> Result<Evaluated, EngineError> {
        self.run(on, env, |ctx| {
            let staging = ctx.staging()?;
            match change(Document::Map.read(staging)?.as_deref()) {
                Ok(None) => {}
                Ok(Some(map)) => Document::Map.write(staging, map)?,
                Err(line) => return Ok(Reply::Error(line.into())),
            }
            Ok(Reply::OK)
        })
    }

    /// Turns the plain records into the keyspace's first revision, once there is a map. The cluster version must allow
    /// it.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn open_system_keyspace(&mut self, on: &mut LeaderContext<'_>, env: Env) -> Result<(), EngineError> {
        let evaluated = self.run(on, env, |ctx| {
            let staging = ctx.staging()?;
            let mut plain = Vec::new();
            for document in [Document::Map, Document::Users] {
                plain.extend(staging.get(document.plain_key())?.map(|encoded| (document, encoded)));
            }
            if matches!(plain[..], [(Document::Map, _), ..]) {
                plain.iter().for_each(|(document, _)| staging.delete(Bytes::from_static(document.plain_key())));
                let mut revision = Revision::begin(staging)?;
                plain.iter().try_for_each(|(document, encoded)| document.revise(&mut revision, encoded))?;
                revision.commit();
            }
            Ok(Reply::Null)
        });
        evaluated.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_tables_are_keys_and_all_else_stays_whole() {
        let json = r#"{"later":{"a":1},"nodes":{"1":{"zone":"a/b"},"10":{"zone":""}},"shards":{},"version":7}"#;
        let keys = Document::Map.split(&json.into()).unwrap();
        let expected = [
            ("/later", r#"{"a":1}"#),
            ("/nodes/1", r#"{"zone":"a/b"}"#),
            ("/nodes/10", r#"{"zone":""}"#),
            ("/shards", "{}"),
            ("/version", "7"),
        ];
        assert_eq!(keys, expected.into_iter().map(|(key, value)| (key.into(), value.into())).collect());
        assert_eq!(Document::Map.join(&keys).unwrap(), json);
        let tables = r#"{"a":{"1":2},"b":{"1":{},"2":[]}}"#;
        assert_eq!(Document::Map.join(&Document::Map.split(&tables.into()).unwrap()).unwrap(), tables);
    }

    #[test]
    fn each_user_is_a_key() {
        let mut users = Users::default();
        users.set(&"".into(), &[]).unwrap();
        users.set(&"n".repeat(70_000).into(), &[]).unwrap();
        users.set(&"a/b".into(), &["on".into(), ">secret".into()]).unwrap();
        let keys = Document::Users.split(&users.encode()).unwrap();
        let long = format!("users#{}", Digest::of("n".repeat(70_000).as_bytes()));
        assert_eq!(keys.keys().collect::<Vec<_>>(), ["users", &long, "users/", "users/a/b", "users/default"]);
        assert_eq!(Users::decode(&Document::Users.join(&keys).unwrap()), Ok(users));
    }
}
