//! Adds the addresses of registered host names to a response, from the replies of a recursive resolver.
//!
//! Invariant: the names come from the response's own records, and so from the registry. A client's question is never passed on.

use crate::name::Name;
use crate::response::{ANNOUNCED_BYTES, Transport, bytes_max};
use crate::{Query, Zone};
use hickory_proto::op::{self, Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{self, RData, Record, RecordType};

/// The SRV targets of one response that are resolved.
const TARGETS_MAX: usize = 16;
/// The addresses of one host name that are passed on.
const ADDRESSES_MAX: usize = 16;

/// A response that names hosts outside the zone.
pub struct Recursion {
    response: Message,
    bytes_max: usize,
}

/// A host name to resolve.
#[derive(Clone, PartialEq)]
pub struct Target {
    question: op::Query,
    /// It ends a chain of CNAMEs. The addresses of SRV targets are additional records instead.
    is_alias: bool,
    ttl_s: u32,
}

impl Target {
    /// The packet that asks a resolver. `id` must be unpredictable.
    #[must_use]
    pub fn request(&self, id: u16) -> Vec<u8> {
        let (mut message, mut edns) = (Message::new(id, MessageType::Query, OpCode::Query), Edns::new());
        edns.set_max_payload(ANNOUNCED_BYTES);
        message.metadata.recursion_desired = true;
        message.queries.push(self.question.clone());
        message.edns = Some(edns);
        message.to_vec().expect("a question for a valid name can be encoded")
    }

    /// The addresses in a resolver's reply, as records of this name. `None` if it is no reply to the request, or a failure.
    #[must_use]
    pub fn addresses(&self, id: u16, reply: &[u8]) -> Option<Addresses> {
        let Message { metadata, queries, answers, .. } = Message::from_vec(reply).ok()?;
        let is_reply = metadata.id == id && metadata.message_type == MessageType::Response;
        let is_final = matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        if !is_reply || !is_final || queries.first() != Some(&self.question) {
            return None;
        }
        // The resolver's own CNAMEs are left out.
        let found = answers.into_iter().filter(|record| record.record_type() == self.question.query_type);
        let own =
            |record: Record| Record::from_rdata(self.question.name.clone(), record.ttl.min(self.ttl_s), record.data);
        Some(Addresses { records: found.take(ADDRESSES_MAX).map(own).collect(), is_alias: self.is_alias })
    }
}

/// What a resolver knows of a [`Target`].
pub struct Addresses {
    records: Vec<Record>,
    is_alias: bool,
}

impl Recursion {
    /// Reads the response to a query, and returns it with the names in it that lie outside the zone.
    #[must_use]
    pub fn of(zone: &Zone, query: &Query, transport: Transport, response: &[u8]) -> Option<(Recursion, Vec<Target>)> {
        let (response, asked) = (Message::from_vec(response).ok()?, query.request.question.as_ref()?.record_type);
        let is_outside =
            |name: &rr::Name| Name::from_labels(name.iter()).is_some_and(|name| zone.lookup(&name).is_none());
        let mut targets = Vec::new();
        for record in &response.answers {
            let (name, record_type, is_alias) = match (&record.data, asked) {
                (RData::CNAME(alias), RecordType::A | RecordType::AAAA) => (&alias.0, asked, true),
                (RData::SRV(service), _) => (&service.target, RecordType::A, false),
                _ => continue,
            };
            let target = Target { question: op::Query::query(name.clone(), record_type), is_alias, ttl_s: record.ttl };
            if targets.len() < TARGETS_MAX && is_outside(name) && !targets.contains(&target) {
                targets.push(target);
            }
        }
        Some((Recursion { response, bytes_max: bytes_max(&query.request, transport) }, targets))
    }

    /// Adds the addresses that fit, and replaces the contents of `packet` with the response.
    pub fn add(&mut self, Addresses { records, is_alias }: Addresses, packet: &mut Vec<u8>) {
        for record in records {
            self.section(is_alias).push(record);
            match self.response.to_vec() {
                Ok(encoded) if encoded.len() <= self.bytes_max => *packet = encoded,
                _ => return drop(self.section(is_alias).pop()),
            }
        }
    }

    fn section(&mut self, is_alias: bool) -> &mut Vec<Record> {
        if is_alias { &mut self.response.answers } else { &mut self.response.additionals }
    }
}
