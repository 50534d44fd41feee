//! Preserves the fields of a record that a later release wrote and this release does not know.
//!
//! During an upgrade, nodes of several releases read and write the same record. A reader keeps unknown fields, at any depth, and
//! writes them back in place. Types need no support for that: a field is unknown if it is missing when the record is encoded
//! again. A list is known or unknown as a whole, so data that may gain fields belongs in a map, not in a list.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Error, Value};
use std::collections::BTreeMap;

/// The unknown fields of one record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Unknown(BTreeMap<String, Part>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    /// The whole field is unknown.
    All(Value),
    /// The field is known, but some nested fields are not.
    Within(Unknown),
}

impl Unknown {
    /// Decodes a record and its unknown fields.
    ///
    /// # Errors
    /// When the JSON is not such a record.
    pub fn decode<T: Serialize + DeserializeOwned>(json: &[u8]) -> Result<(T, Unknown), Error> {
        let record: T = serde_json::from_slice(json)?;
        // It re-encodes to the same bytes, so no field is unknown.
        if serde_json::to_vec(&record)? == json {
            return Ok((record, Unknown::default()));
        }
        let unknown = Unknown::between(serde_json::from_slice(json)?, &serde_json::to_value(&record)?);
        Ok((record, unknown))
    }

    /// Encodes a record, and puts back each unknown field whose parent still exists.
    ///
    /// # Errors
    /// When the record has no JSON form.
    pub fn encode_with(&self, record: &impl Serialize) -> Result<Vec<u8>, Error> {
        if self.0.is_empty() {
            return serde_json::to_vec(record);
        }
        serde_json::to_vec(&self.value_with(record)?)
    }

    /// Like `decode`, from a JSON value.
    pub fn from_value<T: Serialize + DeserializeOwned>(value: Value) -> Result<(T, Unknown), Error> {
        let record = T::deserialize(&value)?;
        let unknown = Unknown::between(value, &serde_json::to_value(&record)?);
        Ok((record, unknown))
    }

    /// Like `encode_with`, to a JSON value.
    pub fn value_with(&self, record: &impl Serialize) -> Result<Value, Error> {
        let mut value = serde_json::to_value(record)?;
        self.restore(&mut value);
        Ok(value)
    }

    /// The fields of `written` that are not in `known`.
    fn between(written: Value, known: &Value) -> Unknown {
        let (Value::Object(written), Value::Object(known)) = (written, known) else { return Unknown::default() };
        let part = |(name, value): (String, Value)| match known.get(&name) {
            None => Some((name, Part::All(value))),
            Some(known) => {
                let within = Unknown::between(value, known);
                (!within.0.is_empty()).then_some((name, Part::Within(within)))
            }
        };
        Unknown(written.into_iter().filter_map(part).collect())
    }

    fn restore(&self, record: &mut Value) {
        let Value::Object(fields) = record else { return };
        for (name, part) in &self.0 {
            match part {
                Part::All(value) => {
                    fields.entry(name.as_str()).or_insert_with(|| value.clone());
                }
                Part::Within(unknown) => {
                    if let Some(record) = fields.get_mut(name) {
                        unknown.restore(record);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::admin_command::{AdminCommand, carry_out};
    use crate::map::ClusterMap;
    use crate::scaling::Policy;
    use crate::testing::{map, node};
    use serde_json::{Value, json};
    use stdx::WallMs;

    /// The map as a later version writes it: with fields of its own in every record.
    fn later() -> Value {
        let mut map = map(&["", "", "", ""]);
        map.scaling = Some(Policy::default());
        let mut value = serde_json::to_value(&map).unwrap();
        add(&mut value);
        value
    }

    /// Adds unknown fields to every record.
    fn add(value: &mut Value) {
        let Value::Object(fields) = value else { return };
        fields.values_mut().for_each(add);
        // A map keyed by number cannot take a named field.
        if fields.keys().all(|name| name.parse::<u64>().is_err()) {
            fields.insert("later".into(), json!({ "a": [1, { "b": null }], "c": "text" }));
        }
    }

    fn ordered(stored: &Value, order: &AdminCommand) -> Value {
        let written = carry_out(Some(stored.to_string().as_bytes()), None, order, WallMs(1)).unwrap();
        serde_json::from_slice(&written.expect("the order changes something")).unwrap()
    }

    #[test]
    fn an_earlier_version_loses_nothing_of_the_map() {
        let later = later();
        let read = ClusterMap::from_json(later.to_string().as_bytes()).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&read.to_json()).unwrap(), later, "as it is handed on");
        let mut expected = later.clone();
        (expected["version"], expected["placement_paused"]) = (json!(2), json!(true));
        assert_eq!(ordered(&later, &AdminCommand::Pause), expected);
        let resumed = ordered(&expected, &AdminCommand::Resume);
        expected.as_object_mut().unwrap().remove("placement_paused");
        expected["version"] = json!(3);
        assert_eq!(resumed, expected, "what is known and gone does not come back");
    }

    #[test]
    fn what_belongs_to_a_record_goes_with_it() {
        let mut later = ordered(&later(), &AdminCommand::Scale { policy: None });
        assert_eq!(later.get("scaling"), None);
        later["nodes"]["5"] = json!({ "later": 1 });
        let record = serde_json::to_value(node(5, "")).unwrap();
        later["nodes"]["5"].as_object_mut().unwrap().extend(record.as_object().unwrap().clone());
        assert_eq!(ordered(&later, &AdminCommand::RemoveNode { node: 5 })["nodes"].get("5"), None);
        let moved = ordered(&later, &AdminCommand::Admit { node: 5, record: node(6, "") });
        assert_eq!((&moved["nodes"]["5"]["later"], &moved["nodes"]["5"]["peer"]), (&json!(1), &json!("n6:1")));
    }

    #[test]
    fn a_map_without_anything_unknown_is_written_as_ever() {
        let map = map(&["a", "b"]);
        assert_eq!(ClusterMap::from_json(&map.to_json()).unwrap().to_json(), map.to_json());
        assert!(ClusterMap::from_json(br#"{"version":1}"#).is_err());
    }
}
