//! `/kv` and `/txn`.

use crate::error::quoted;
use crate::fields::{self, Fields, undecodable};
use crate::{Endpoint, Error, Query, Resource, Response, Route};
use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use bytes::Bytes;
use registry::kv::{Entry, Operation, Outcome, Verb};
use registry::{Consistency, Indexed, Permissions, Registry, Topic, keys};
use serde::Serialize;
use serde_json::Value;

/// Decodes as Go does, which ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

const VERBS: [(&str, Verb); 13] = [
    ("set", Verb::Set),
    ("cas", Verb::Cas),
    ("lock", Verb::Lock),
    ("unlock", Verb::Unlock),
    ("get", Verb::Get),
    ("get-or-empty", Verb::GetOrEmpty),
    ("get-tree", Verb::GetTree),
    ("check-index", Verb::CheckIndex),
    ("check-session", Verb::CheckSession),
    ("check-not-exists", Verb::CheckNotExists),
    ("delete", Verb::Delete),
    ("delete-tree", Verb::DeleteTree),
    ("delete-cas", Verb::DeleteCas),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EntryRecord<'e> {
    lock_index: u64,
    key: &'e str,
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    session: &'e str,
    create_index: i64,
    modify_index: i64,
}

impl<'e> EntryRecord<'e> {
    fn of(Entry { key, record, create_index, modify_index }: &'e Entry) -> EntryRecord<'e> {
        EntryRecord {
            lock_index: record.lock_index,
            key,
            flags: record.flags,
            value: (!record.value.is_empty()).then(|| STANDARD.encode(&record.value)),
            session: &record.session,
            create_index: *create_index,
            modify_index: *modify_index,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form<'r> {
    Entry,
    Raw,
    Tree,
    /// Only the keys, each up to the first separator after the prefix.
    Keys(Option<&'r str>),
}

/// A parsed `GET /v1/kv/KEY`.
pub struct KvRead<'r> {
    key: &'r str,
    form: Form<'r>,
    is_pretty: bool,
}

impl<'r> KvRead<'r> {
    /// Parses the request.
    ///
    /// # Errors
    /// It names no key, and asks for no list.
    pub fn parse(route: &'r Route, query: &'r Query) -> Result<KvRead<'r>, Error> {
        let form = match () {
            // Consul has accepted both spellings from the start.
            () if query.has("keys") => Form::Keys(query.text("separator").or_else(|| query.text("seperator"))),
            () if query.has("recurse") => Form::Tree,
            () if route.name.is_empty() => return Err(Error::bad_request("Missing key name")),
            () if query.has("raw") => Form::Raw,
            () => Form::Entry,
        };
        Ok(KvRead { key: &route.name, form, is_pretty: query.has("pretty") })
    }

    fn is_list(&self) -> bool {
        matches!(self.form, Form::Tree | Form::Keys(_))
    }

    /// What it waits on.
    #[must_use]
    pub fn topic(&self) -> Topic {
        if self.is_list() { Topic::Prefix(self.key.to_owned()) } else { Topic::Key(self.key.to_owned()) }
    }

    /// The names that it may reveal.
    #[must_use]
    pub fn resource(&self) -> Resource {
        Resource { is_prefix: self.is_list(), ..Resource::read(keys::kv(self.key)) }
    }

    /// Reads the keys. A missing key or prefix is a response with status 404 and an index.
    ///
    /// # Errors
    /// The key may not be read, the list exceeds `bytes_max`, or the namespace fails.
    pub async fn read(
        &self,
        registry: &Registry,
        permissions: &Permissions,
        consistency: Consistency,
        bytes_max: usize,
    ) -> Result<Indexed<Response>, Error> {
        let found = if self.is_list() {
            registry.kv_list_within(bytes_max, permissions, self.key, self.form != Form::Tree, consistency).await?
        } else {
            registry.kv_get(permissions, self.key, consistency).await?.map(Vec::from_iter)
        };
        Ok(found.map(|entries| self.render(&entries)))
    }

    fn render(&self, entries: &[Entry]) -> Response {
        match (self.form, entries) {
            (Form::Keys(separator), _) if !entries.is_empty() || self.key.is_empty() => {
                let mut keys: Vec<_> = entries.iter().map(|entry| self.cut(&entry.key, separator)).collect();
                keys.dedup();
                Response::listing(&keys, self.is_pretty)
            }
            (_, []) => Response::empty(404),
            (Form::Raw, [entry, ..]) => Response::text(200, entry.record.value.clone()),
            _ => Response::listing(&entries.iter().map(EntryRecord::of).collect::<Vec<_>>(), self.is_pretty),
        }
    }

    fn cut<'k>(&self, key: &'k str, separator: Option<&str>) -> &'k str {
        let end = separator.and_then(|separator| Some(key[self.key.len()..].find(separator)? + separator.len()));
        end.map_or(key, |end| &key[..self.key.len() + end])
    }
}

/// Whether a request names a key that is stored, or a prefix of one, as far as the caller may read.
///
/// # Errors
/// The namespace fails.
pub async fn is_stored(
    route: &Route,
    query: &Query,
    registry: &Registry,
    permissions: &Permissions,
) -> Result<bool, Error> {
    let (key, consistency) = (&route.name, query.blocking()?.consistency);
    if query.has("recurse") || query.has("keys") {
        return Ok(!registry.kv_list(permissions, key, true, consistency).await?.value.is_empty());
    }
    Ok(permissions.may_read(&keys::kv(key)) && registry.kv_get(permissions, key, consistency).await?.value.is_some())
}

/// The operation of a `PUT` or `DELETE`.
pub(crate) fn operation(route: &Route, query: &Query, value: Bytes) -> Result<Operation, Error> {
    let (plain, flags): (_, &[_]) = match route.endpoint {
        Endpoint::KvPut => (Verb::Set, &[("cas", Verb::Cas), ("acquire", Verb::Lock), ("release", Verb::Unlock)]),
        _ => (Verb::Delete, &[("cas", Verb::DeleteCas), ("recurse", Verb::DeleteTree)]),
    };
    let mut given = flags.iter().filter(|(name, _)| query.has(name));
    let verb = match (given.next(), given.next()) {
        (Some((one, _)), Some((other, _))) => {
            return Err(Error::bad_request(format!("Conflicting flags: {one} and {other}")));
        }
        (flag, _) => flag.map_or(plain, |(_, verb)| *verb),
    };
    Ok(Operation {
        value,
        flags: query.number("flags")?.unwrap_or(0),
        index: query.number("cas")?.unwrap_or(0),
        session: query.get("acquire").or_else(|| query.get("release")).unwrap_or_default().to_owned(),
        ..Operation::new(verb, &route.name)
    })
}

/// The operations of a transaction.
pub(crate) fn operations(body: &[u8], value_bytes_max: usize) -> Result<Vec<Operation>, Error> {
    let Value::Array(items) = fields::parse(body)? else { return Err(undecodable("the body must be a JSON array")) };
    items.into_iter().map(|item| txn_operation(Fields::of(item, "each operation")?, value_bytes_max)).collect()
}

fn txn_operation(mut outer: Fields, value_bytes_max: usize) -> Result<Operation, Error> {
    let Some(mut fields) = outer.object("KV")?.filter(|_| outer.is_blank()) else {
        return Err(Error::unsupported("operations other than KV in a transaction"));
    };
    let name: String = fields.get("Verb")?;
    let verb = VERBS.iter().find(|(known, _)| *known == name);
    let (_, verb) = verb.ok_or_else(|| Error::bad_request(format!("unknown KV verb {}", quoted(&name))))?;
    let key: String = fields.get("Key")?;
    let value = value(&mut fields, &key, value_bytes_max)?;
    Ok(Operation {
        verb: *verb,
        key,
        value,
        flags: fields.get("Flags")?,
        index: fields.get("Index")?,
        session: fields.get("Session")?,
    })
}

/// The field `Value` of a key: base64, or a list of bytes.
pub(crate) fn value(fields: &mut Fields, key: &str, bytes_max: usize) -> Result<Bytes, Error> {
    let value = match fields.optional("Value")? {
        None => Some(Vec::new()),
        Some(Value::String(text)) => BASE64.decode(text.replace(['\r', '\n'], "")).ok(),
        Some(list) => serde_json::from_value(list).ok(),
    };
    let value = value.ok_or_else(|| undecodable("Value is not base64"))?;
    if value.len() > bytes_max {
        let (key, bytes) = (quoted(key), value.len());
        return Err(Error::new(413, format!("Value for key {key} is too large ({bytes} > {bytes_max} bytes)")));
    }
    Ok(value.into())
}

pub(crate) fn resource(Operation { verb, key, .. }: &Operation) -> Resource {
    Resource { name: keys::kv(key), is_prefix: verb.is_tree(), is_write: verb.writes() }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnRecord<'e> {
    results: Option<Vec<TxnResult<'e>>>,
    errors: Option<Vec<TxnError<'e>>>,
}

#[derive(Serialize)]
struct TxnResult<'e> {
    #[serde(rename = "KV")]
    kv: EntryRecord<'e>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnError<'e> {
    op_index: usize,
    what: &'e str,
}

pub(crate) fn txn_response(outcome: &Outcome, is_pretty: bool) -> Response {
    match outcome {
        Outcome::Done(entries) => {
            let results = entries.iter().map(|entry| TxnResult { kv: EntryRecord::of(entry) }).collect();
            Response::json(&TxnRecord { results: Some(results), errors: None }, is_pretty)
        }
        Outcome::Failed(errors) => {
            let errors = errors.iter().map(|(op_index, what)| TxnError { op_index: *op_index, what }).collect();
            Response::json(&TxnRecord { results: None, errors: Some(errors) }, is_pretty).with_status(409)
        }
    }
}
