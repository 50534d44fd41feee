//! The zone's settings and fixed names, and the way from a packet to its response.

use crate::answer::Answerer;
use crate::cache::Cache;
use crate::lookup::Lookup;
use crate::name::{Name, address_label};
use crate::request::Request;
use crate::response::{Data, Owner, Response, Transport};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use registry::View;
use std::net::IpAddr;
use std::time::Duration;
use stdx::Rng;

/// The longest TTL (RFC 2181, section 8).
const TTL_S_MAX: u32 = i32::MAX as u32;
/// The record types that metrics tell apart.
const COUNTED_TYPES: [(RecordType, &str); 7] = [
    (RecordType::A, "A"),
    (RecordType::AAAA, "AAAA"),
    (RecordType::SRV, "SRV"),
    (RecordType::ANY, "ANY"),
    (RecordType::CNAME, "CNAME"),
    (RecordType::NS, "NS"),
    (RecordType::SOA, "SOA"),
];

/// The one zone for which Polder is authoritative.
pub struct Zone {
    domain: String,
    pub(crate) datacenter: String,
    ttl_s: u32,
    apex: Name,
    /// The SOA's primary server.
    pub(crate) server: Name,
    mailbox: Name,
}

/// A packet that gets a response.
pub struct Query {
    pub(crate) request: Request,
    /// What it asks for, or the code that refuses it.
    lookup: Result<Lookup, ResponseCode>,
}

/// The catalog of the namespace that a query names.
#[derive(Clone, Copy)]
pub struct Catalog<'a> {
    /// The node's copy.
    pub view: &'a View,
    /// It is used with no other namespace's view, and with no other zone.
    pub cache: &'a Cache,
    /// Whether names without a namespace label refer to it.
    pub is_default: bool,
}

/// Why there is no catalog for a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// The namespace is not served: NXDOMAIN.
    Unknown,
    /// It cannot be read now: SERVFAIL, on which resolvers ask their next server.
    Unavailable,
}

/// How a query ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// NOERROR or NXDOMAIN.
    Answered,
    /// NOERROR, with a name whose address a [`Recursion`](crate::Recursion) may add.
    NamesHost,
    /// It was malformed, unsupported or for another zone.
    Refused,
    /// SERVFAIL.
    Failed,
}

impl Query {
    /// Whether its response depends on a catalog.
    #[must_use]
    pub fn needs_catalog(&self) -> bool {
        self.lookup.is_ok()
    }

    /// The namespace that it names, in lower case.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        self.lookup.as_ref().ok()?.namespace.as_deref()
    }

    /// The number and name of its record type, if the zone has such records.
    #[must_use]
    pub fn record_type(&self) -> Option<(usize, &'static str)> {
        let asked = self.request.question.as_ref()?.record_type;
        let number = COUNTED_TYPES.iter().position(|(known, _)| *known == asked)?;
        Some((number, COUNTED_TYPES[number].1))
    }
}

impl Zone {
    /// `None` if `domain` is not a valid name.
    #[must_use]
    pub fn new(domain: &str, datacenter: &str, ttl: Duration) -> Option<Zone> {
        let domain = domain.to_ascii_lowercase();
        Some(Zone {
            datacenter: datacenter.to_ascii_lowercase(),
            ttl_s: u32::try_from(ttl.as_secs()).unwrap_or(TTL_S_MAX).min(TTL_S_MAX),
            apex: Name::from_host(&domain)?,
            server: Name::from_host(&format!("ns.{domain}"))?,
            mailbox: Name::from_host(&format!("hostmaster.{domain}"))?,
            domain,
        })
    }

    /// Reads a packet. `None` if it gets no response, because it lacks a header or is a response itself.
    #[must_use]
    pub fn read(&self, packet: &[u8]) -> Option<Query> {
        let request = Request::read(packet)?;
        let lookup = request.accept().and_then(|question| self.lookup(&question.name).ok_or(ResponseCode::Refused));
        Some(Query { request, lookup })
    }

    /// Replaces the contents of `packet` with the response. A view that is not loaded yet counts as unavailable.
    pub fn respond(
        &self,
        query: &Query,
        catalog: Result<Catalog<'_>, Missing>,
        transport: Transport,
        rng: &mut Rng,
        packet: &mut Vec<u8>,
    ) -> Verdict {
        let mut response = Response::new(&query.request, transport, self.ttl_s, packet);
        let code = match (&query.lookup, &query.request.question, catalog) {
            (Err(code), ..) => *code,
            (Ok(lookup), Some(question), Ok(catalog)) if catalog.view.is_loaded() => {
                let (namespace, record_type, response) = (query.namespace(), question.record_type, &mut response);
                let answerer = Answerer { zone: self, catalog, namespace, record_type, response, rng, aliases: 0 };
                answerer.run(&question.name, lookup)
            }
            (.., Err(Missing::Unknown)) => {
                self.add_negative_soa(&mut response, 0);
                ResponseCode::NXDomain
            }
            _ => ResponseCode::ServFail,
        };
        let names_host = response.names_host;
        response.finish(code);
        match code {
            ResponseCode::NoError if names_host => Verdict::NamesHost,
            ResponseCode::NoError | ResponseCode::NXDomain => Verdict::Answered,
            ResponseCode::ServFail => Verdict::Failed,
            _ => Verdict::Refused,
        }
    }

    /// What a name asks for; `None` if it is outside the zone.
    pub(crate) fn lookup(&self, name: &Name) -> Option<Lookup> {
        let name = name.to_lowercase();
        let labels: Vec<&[u8]> = name.labels().collect();
        let (own, domain) = labels.split_at(labels.len().checked_sub(self.apex.labels().count())?);
        if !domain.iter().copied().eq(self.apex.labels()) {
            return None;
        }
        let own: Result<Vec<&str>, _> = own.iter().copied().map(str::from_utf8).collect();
        Some(own.map_or(Lookup::UNKNOWN, |own| Lookup::parse(&own)))
    }

    /// `None` if the node's name is not a valid host name.
    pub(crate) fn node_name(&self, node: &str) -> Option<Name> {
        Name::from_host(&format!("{node}.node.{}.{}", self.datacenter, self.domain))
    }

    pub(crate) fn address_name(&self, address: IpAddr) -> Option<Name> {
        Name::from_host(&format!("{}.addr.{}.{}", address_label(address), self.datacenter, self.domain))
    }

    /// The serial is the registry's revision, and wraps as serials do.
    pub(crate) fn soa(&self, revision: i64) -> Data<'_> {
        Data::Soa { server: &self.server, mailbox: &self.mailbox, serial: revision as u32 }
    }

    /// Adds the SOA that lets resolvers cache a negative response. If it does not fit, the response is marked as truncated.
    pub(crate) fn add_negative_soa(&self, response: &mut Response<'_>, revision: i64) {
        let _ = response.authority(Owner::new(&self.apex), self.soa(revision));
    }
}
