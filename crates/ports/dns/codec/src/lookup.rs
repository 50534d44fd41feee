//! What a name in the zone asks for.
//!
//! ```text
//!   [TAG.]NAME.service   _NAME._TAG[.service]   NODE.node   HEX.addr      then the scope, then the domain
//!   scope:  nothing | DC | NAMESPACE.DC | [NAMESPACE.ns][.DC.dc]
//! ```

use crate::name::parse_address_label;
use std::net::IpAddr;

/// The protocol label that stands for any tag in the form of RFC 2782.
const ANY_TAG: &str = "tcp";

pub(crate) struct Lookup {
    pub subject: Subject,
    pub namespace: Option<String>,
    pub datacenter: Option<String>,
}

pub(crate) enum Subject {
    Apex,
    Service {
        name: String,
        tag: Option<String>,
    },
    Node(String),
    Address(IpAddr),
    /// A name without records that has names below it. NXDOMAIN would deny those too (RFC 8020).
    EmptyNonTerminal,
    /// A scope without a subject.
    Scope,
    Unknown,
}

impl Lookup {
    pub const UNKNOWN: Lookup = Lookup { subject: Subject::Unknown, namespace: None, datacenter: None };

    /// `labels` are those before the domain, in lower case.
    pub fn parse(labels: &[&str]) -> Lookup {
        let keyword = labels.iter().rposition(|label| matches!(*label, "service" | "node" | "addr"));
        let (subject, scope) = match (keyword, labels) {
            (Some(at), _) => (Subject::parse(&labels[..at], labels[at]), &labels[at + 1..]),
            (None, []) => (Subject::Apex, labels),
            (None, ["ns" | "dc"] | ["ns", _, "dc"]) => (Subject::Scope, &labels[1..]),
            (None, [first, ..]) if first.starts_with('_') => {
                let count = labels.iter().take_while(|label| label.starts_with('_')).count();
                (Subject::parse(&labels[..count], "service"), &labels[count..])
            }
            (None, _) => (Subject::Scope, labels),
        };
        let (namespace, datacenter) = match *scope {
            [] => (None, None),
            [namespace, "ns"] => (Some(namespace), None),
            [datacenter] | [datacenter, "dc"] => (None, Some(datacenter)),
            [namespace, datacenter] | [namespace, "ns", datacenter, "dc"] => (Some(namespace), Some(datacenter)),
            _ => return Lookup::UNKNOWN,
        };
        Lookup { subject, namespace: namespace.map(str::to_owned), datacenter: datacenter.map(str::to_owned) }
    }
}

impl Subject {
    fn parse(labels: &[&str], keyword: &str) -> Subject {
        let service = |name: &str, tag| Subject::Service { name: name.to_owned(), tag };
        match (keyword, labels) {
            (_, []) => Subject::EmptyNonTerminal,
            ("node", _) => Subject::Node(labels.join(".")),
            ("addr", [label]) => parse_address_label(label).map_or(Subject::Unknown, Subject::Address),
            ("service", [name, tag]) if name.starts_with('_') && tag.starts_with('_') => {
                service(&name[1..], (&tag[1..] != ANY_TAG).then(|| tag[1..].to_owned()))
            }
            ("service", [tag @ .., name]) => service(name, (!tag.is_empty()).then(|| tag.join("."))),
            _ => Subject::Unknown,
        }
    }
}
