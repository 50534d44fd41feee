//! The selectors that each kind of entry has. A misspelt one is refused, also when there is no entry to try it on.

use Shape::{Bool, List, Map, Number, Record, Text};

/// The type of a value in an entry's JSON.
pub enum Shape {
    Text,
    Number,
    Bool,
    List(&'static Shape),
    Map(&'static Shape),
    Record(&'static [(&'static str, Shape)]),
}

impl Shape {
    /// The shape that one name of a selector leads to.
    pub fn field(&'static self, name: &str) -> Option<&'static Shape> {
        match self {
            Record(fields) => fields.iter().find(|(found, _)| *found == name).map(|(_, shape)| shape),
            Map(value) => Some(value),
            List(item) => item.field(name),
            Text | Number | Bool => None,
        }
    }
}

const TEXTS: Shape = List(&Text);
const META: Shape = Map(&Text);
const WEIGHTS: Shape = Record(&[("Passing", Number), ("Warning", Number)]);
const ADDRESSES: Shape = Map(&Record(&[("Address", Text), ("Port", Number)]));

pub const NODE: Shape = Record(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", META),
    ("Meta", META),
]);

pub const SERVICE: Shape = Record(&[
    ("Kind", Text),
    ("ID", Text),
    ("Service", Text),
    ("Tags", TEXTS),
    ("Address", Text),
    ("TaggedAddresses", ADDRESSES),
    ("Meta", META),
    ("Port", Number),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Bool),
]);

pub const CHECK: Shape = Record(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TEXTS),
    ("Type", Text),
]);

pub const HEALTH: Shape = Record(&[("Node", NODE), ("Service", SERVICE), ("Checks", List(&CHECK))]);

pub const CATALOG_SERVICE: Shape = Record(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", META),
    ("NodeMeta", META),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TEXTS),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", ADDRESSES),
    ("ServiceWeights", WEIGHTS),
    ("ServiceMeta", META),
    ("ServicePort", Number),
    ("ServiceEnableTagOverride", Bool),
]);
