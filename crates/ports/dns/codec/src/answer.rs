//! Fills a response with the records of a name.

use crate::lookup::{Lookup, Subject};
use crate::name::Name;
use crate::pool::Pool;
use crate::records::{Endpoint, Records};
use crate::response::{Data, Full, Owner, Response};
use crate::tree::Found;
use crate::{Catalog, Zone};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use registry::OWN_SERVICE;
use std::collections::BTreeSet;
use std::net::IpAddr;
use stdx::Rng;

/// CNAMEs within the zone that are followed for one question. A longer chain is taken for a loop.
const ALIASES_MAX: usize = 4;
/// NS records of the zone.
const NAME_SERVERS_MAX: usize = 3;
/// The tag of the DNS ports among Polder's own instances.
const NAME_SERVER_TAG: &str = "dns";

/// What a name holds for a record type.
enum Outcome {
    Answered,
    /// The name exists, without records of this type.
    NoData,
    NoName,
    /// The name is in another datacenter, or its aliases do not end.
    Failed,
}

/// One question while it is answered.
pub(crate) struct Answerer<'a, 'r> {
    pub zone: &'a Zone,
    pub catalog: Catalog<'a>,
    /// The question's namespace label.
    pub namespace: Option<&'a str>,
    pub record_type: RecordType,
    pub response: &'a mut Response<'r>,
    pub rng: &'a mut Rng,
    pub aliases: usize,
}

impl Answerer<'_, '_> {
    /// Adds the answers, or the SOA of a negative response, and returns the response code.
    pub fn run(mut self, name: &Name, lookup: &Lookup) -> ResponseCode {
        let code = match self.resolve(Owner::question(name), lookup) {
            Ok(Outcome::Answered) | Err(Full) => return ResponseCode::NoError,
            Ok(Outcome::Failed) => return ResponseCode::ServFail,
            Ok(Outcome::NoData) => ResponseCode::NoError,
            Ok(Outcome::NoName) => ResponseCode::NXDomain,
        };
        self.zone.add_negative_soa(self.response, self.catalog.view.revision());
        code
    }

    fn resolve(&mut self, owner: Owner<'_>, lookup: &Lookup) -> Result<Outcome, Full> {
        let is_foreign = lookup.datacenter.as_ref().is_some_and(|name| *name != self.zone.datacenter);
        match &lookup.subject {
            Subject::Unknown => Ok(Outcome::NoName),
            Subject::Scope if is_foreign => Ok(Outcome::NoName),
            _ if is_foreign => Ok(Outcome::Failed),
            Subject::Scope | Subject::EmptyNonTerminal => Ok(Outcome::NoData),
            Subject::Apex => self.apex(owner),
            Subject::Service { name, tag } => self.service(owner, name, tag.as_deref()),
            Subject::Node(name) => self.node(owner, name),
            Subject::Address(address) => self.address(owner, *address),
        }
    }

    fn wants(&self, record_type: RecordType) -> bool {
        self.record_type == record_type || self.record_type == RecordType::ANY
    }

    fn apex(&mut self, owner: Owner<'_>) -> Result<Outcome, Full> {
        if self.wants(RecordType::SOA) {
            self.response.answer(owner, self.zone.soa(self.catalog.view.revision()))?;
        } else if self.wants(RecordType::NS) {
            self.name_servers(owner)?;
        } else {
            return Ok(Outcome::NoData);
        }
        Ok(Outcome::Answered)
    }

    fn name_servers(&mut self, owner: Owner<'_>) -> Result<(), Full> {
        let own = self.catalog.cache.service(self.zone, self.catalog, OWN_SERVICE);
        let Some(Found::Value(records)) = own.as_ref().map(|own| own.select(Some(NAME_SERVER_TAG))) else {
            return self.response.answer(owner, Data::Ns(&self.zone.server));
        };
        let mut named = BTreeSet::new();
        let servers = records.endpoints.shuffled(self.rng).filter(|server| named.insert(&server.target));
        servers.take(NAME_SERVERS_MAX).try_for_each(|Endpoint { target, address, .. }| {
            self.response.answer_with_address(owner, Data::Ns(target), address.map(|address| (target, address)))
        })
    }

    fn service(&mut self, owner: Owner<'_>, name: &str, tag: Option<&str>) -> Result<Outcome, Full> {
        let service = self.catalog.cache.service(self.zone, self.catalog, name);
        match service.as_ref().map_or(Found::Nothing, |service| service.select(tag)) {
            Found::Value(records) if self.record_type == RecordType::SRV => self.endpoints(owner, &records.endpoints),
            Found::Value(records) => self.addresses(owner, records),
            Found::EmptyNonTerminal => Ok(Outcome::NoData),
            // `_tcp.service` and `_TAG.service` have the names of RFC 2782 below them.
            Found::Nothing if tag.is_none() && name.starts_with('_') => Ok(Outcome::NoData),
            Found::Nothing => Ok(Outcome::NoName),
        }
    }

    fn endpoints(&mut self, owner: Owner<'_>, endpoints: &Pool<Endpoint>) -> Result<Outcome, Full> {
        let mut named = BTreeSet::new();
        for Endpoint { target, address, port, weight } in endpoints.shuffled(self.rng) {
            self.response.names_host |= address.is_none();
            let address = address.filter(|_| named.insert(target)).map(|address| (target, address));
            self.response.answer_with_address(owner, Data::Srv { weight: *weight, port: *port, target }, address)?;
        }
        Ok(Outcome::Answered)
    }

    /// A name has either addresses or one CNAME, so host names count only if no instance has an IP address.
    fn addresses(&mut self, owner: Owner<'_>, records: &Records) -> Result<Outcome, Full> {
        if records.ipv4.is_empty() && records.ipv6.is_empty() {
            let host = records.hosts.shuffled(self.rng).next().expect("an instance has an address or a host name");
            return self.alias(owner, host);
        }
        let mut outcome = Outcome::NoData;
        for (record_type, pool) in [(RecordType::A, &records.ipv4), (RecordType::AAAA, &records.ipv6)] {
            if self.wants(record_type) && !pool.is_empty() {
                pool.shuffled(self.rng).try_for_each(|address| self.response.answer(owner, Data::Address(*address)))?;
                outcome = Outcome::Answered;
            }
        }
        Ok(outcome)
    }

    fn node(&mut self, owner: Owner<'_>, name: &str) -> Result<Outcome, Full> {
        let address = match self.catalog.cache.node(self.catalog.view, name) {
            Found::Value(entry) => &entry.node.address,
            Found::EmptyNonTerminal => return Ok(Outcome::NoData),
            Found::Nothing => return Ok(Outcome::NoName),
        };
        match address.parse() {
            Ok(address) => self.address(owner, address),
            Err(_) => Name::from_host(address).map_or(Ok(Outcome::NoData), |host| self.alias(owner, &host)),
        }
    }

    fn address(&mut self, owner: Owner<'_>, address: IpAddr) -> Result<Outcome, Full> {
        if !self.wants(if address.is_ipv4() { RecordType::A } else { RecordType::AAAA }) {
            return Ok(Outcome::NoData);
        }
        self.response.answer(owner, Data::Address(address)).map(|()| Outcome::Answered)
    }

    /// Adds a CNAME, and follows it if it stays in this zone and namespace. Otherwise a recursor or the client's resolver does.
    fn alias(&mut self, owner: Owner<'_>, target: &Name) -> Result<Outcome, Full> {
        self.response.answer(owner, Data::Cname(target))?;
        self.response.names_host = true;
        let is_followed = |lookup: &Lookup| lookup.namespace.as_deref() == self.namespace;
        let Some(lookup) = self.zone.lookup(target).filter(is_followed).filter(|_| !self.wants(RecordType::CNAME))
        else {
            return Ok(Outcome::Answered);
        };
        self.aliases += 1;
        if self.aliases > ALIASES_MAX {
            return Ok(Outcome::Failed);
        }
        self.resolve(self.response.last_name(target), &lookup)
    }
}
