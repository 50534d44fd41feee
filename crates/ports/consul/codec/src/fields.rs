//! Reads JSON objects as Consul does: names match in any case and with underscores, and `null` means absent.

use crate::error::quoted;
use crate::{Error, duration};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The fields of an object that have not been read yet.
#[derive(Default)]
pub struct Fields(Vec<(String, Value)>);

pub fn undecodable(why: impl std::fmt::Display) -> Error {
    Error::bad_request(format!("Request decode failed: {why}"))
}

/// Parses a body. A byte order mark, which some editors write, is skipped. As in Go, bytes that are not UTF-8 become U+FFFD, and what
/// follows the first value is ignored.
pub fn parse(body: &[u8]) -> Result<Value, Error> {
    let text = String::from_utf8_lossy(body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body));
    Value::deserialize(&mut serde_json::Deserializer::from_str(&text)).map_err(undecodable)
}

/// A number that is not negative and fits 63 bits, without its fraction.
pub fn whole_number(value: &Value) -> Option<u64> {
    let of_float =
        || value.as_f64().filter(|number| (0.0..i64::MAX as f64).contains(number)).map(|number| number as u64);
    value.as_i64().and_then(|number| u64::try_from(number).ok()).or_else(of_float)
}

fn is_spelling_of(given: &str, name: &str) -> bool {
    let letters = given.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// Whether a value is what a client sends for a field that it has not set.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}

impl Fields {
    /// The fields of a request's body.
    pub fn of_body(body: &[u8]) -> Result<Fields, Error> {
        match parse(body)? {
            Value::Null => Ok(Fields::default()),
            value => Fields::of(value, "the body"),
        }
    }

    /// The fields of a value. `what` names it in the error.
    pub fn of(value: Value, what: &str) -> Result<Fields, Error> {
        match value {
            Value::Object(fields) => Ok(Fields(fields.into_iter().filter(|(_, value)| !value.is_null()).collect())),
            _ => Err(undecodable(format!("{what} must be a JSON object"))),
        }
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        self.0.extract_if(.., |(given, _)| is_spelling_of(given, name)).last().map(|(_, value)| value)
    }

    /// A field of any type; `None` if it is absent.
    pub fn optional<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let invalid = |error: serde_json::Error| {
            // The rest of the message repeats the value, which may be huge.
            let error = error.to_string();
            let expected = error.rsplit_once(", expected ").map_or("another type", |(_, expected)| expected);
            let expected = if expected == "u16" { "a number from 0 to 65535" } else { expected };
            undecodable(format!("field {name}: expected {expected}"))
        };
        self.take(name).map(|value| serde_json::from_value(value).map_err(invalid)).transpose()
    }

    /// A field of any type, or that type's zero value.
    pub fn get<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, Error> {
        self.optional(name).map(Option::unwrap_or_default)
    }

    /// A list of texts. As in Go, `null` is an empty one.
    pub fn texts(&mut self, name: &str) -> Result<Vec<String>, Error> {
        Ok(self.get::<Vec<Option<String>>>(name)?.into_iter().map(Option::unwrap_or_default).collect())
    }

    /// A map. As in Go, `null` is the zero value.
    pub fn map<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<BTreeMap<String, T>, Error> {
        let pairs = self.get::<BTreeMap<String, Option<T>>>(name)?.into_iter();
        Ok(pairs.map(|(key, value)| (key, value.unwrap_or_default())).collect())
    }

    /// Drops `Partition`, which may only name the one that there is.
    pub fn default_partition(&mut self) -> Result<(), Error> {
        Error::unless_default_partition(&self.get::<String>("Partition")?)
    }

    /// A duration, as text or in nanoseconds.
    pub fn duration(&mut self, name: &str) -> Result<Option<Duration>, Error> {
        let parsed = match self.take(name) {
            None => return Ok(None),
            Some(Value::String(text)) if text.is_empty() => return Ok(None),
            Some(Value::String(text)) => duration::parse(&text),
            Some(value) => whole_number(&value).map(Duration::from_nanos),
        };
        let invalid = || undecodable(format!("field {name}: invalid duration; write it like \"10s\" or \"1m30s\""));
        parsed.map(Some).ok_or_else(invalid)
    }

    /// A nested object.
    pub fn object(&mut self, name: &str) -> Result<Option<Fields>, Error> {
        self.take(name).map(|value| Fields::of(value, name)).transpose()
    }

    /// A list of objects.
    pub fn objects(&mut self, name: &str) -> Result<Vec<Fields>, Error> {
        let items = self.get::<Vec<Value>>(name)?.into_iter().filter(|item| !item.is_null());
        items.map(|item| Fields::of(item, &format!("each of {name}"))).collect()
    }

    /// Drops fields, and returns whether any was set.
    pub fn discard(&mut self, names: &[&str]) -> bool {
        names.iter().filter_map(|name| self.take(name)).filter(|value| !is_unset(value)).count() > 0
    }

    /// Whether no remaining field is set.
    pub fn is_blank(&self) -> bool {
        self.0.iter().all(|(_, value)| is_unset(value))
    }

    /// Refuses a field that was not read. One that is not set passes, so clients for later versions of Consul work.
    pub fn finish(self) -> Result<(), Error> {
        match self.0.iter().find(|(_, value)| !is_unset(value)) {
            Some((name, _)) => Err(undecodable(format!("json: unknown field {}", quoted(name)))),
            None => Ok(()),
        }
    }
}
