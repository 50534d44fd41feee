//! Writes a response within the size that the client accepts.
//!
//! ```text
//!   header │ question │ answers │ authority │ additionals │ OPT
//!                 ▲──── owner │ target ◀──────── owner             (compression pointers)
//! ```
//!
//! Records are written here and not by hickory's encoder, for two reasons: that one stops compressing after 120 names, and an SRV
//! record must fit together with its address, which lies in another section.
//!
//! Invariant: a response consists of whole records and is never larger than its limit.

use crate::name::Name;
use crate::request::Request;
use hickory_proto::op::{Edns, Header, HeaderCounts, Metadata, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use std::net::IpAddr;

/// The limit over UDP without EDNS, and the least that EDNS can announce.
const UDP_BYTES_MIN: usize = 512;
/// The limit over UDP, whatever the client announces. HAProxy's manual recommends this size for service discovery.
pub const UDP_BYTES_MAX: usize = 8192;
/// The size that responses announce: it needs no fragments on any IPv6 path.
pub(crate) const ANNOUNCED_BYTES: u16 = 1232;
const HEADER_BYTES: usize = 12;
/// An OPT record without options.
const OPT_BYTES: usize = 11;
/// A compression pointer has 14 bits for its offset.
const POINTER_OFFSET_MAX: usize = 0x3FFF;
const POINTER_FLAGS: u16 = 0xC000;
/// The SOA's refresh, retry and expiry in seconds. They are Consul's, and unused because there are no secondary servers.
const SOA_TIMERS: [u32; 3] = [3600, 600, 86_400];
/// All instances have the same priority.
const SRV_PRIORITY: u16 = 1;

/// How a request arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    /// The response is limited to 512 bytes, or to the size announced with EDNS.
    Udp,
    /// The response is limited to 65,535 bytes. The caller adds the length prefix.
    Tcp,
}

/// A name, and where the response already holds it.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub name: &'a Name,
    offset: Option<usize>,
}

/// The data of a record.
#[derive(Clone, Copy)]
pub(crate) enum Data<'a> {
    Address(IpAddr),
    Cname(&'a Name),
    Ns(&'a Name),
    Srv { weight: u16, port: u16, target: &'a Name },
    Soa { server: &'a Name, mailbox: &'a Name, serial: u32 },
}

/// A record did not fit, and was left out.
pub(crate) struct Full;

pub(crate) struct Response<'a> {
    request: &'a Request,
    transport: Transport,
    ttl_s: u32,
    /// The most bytes before the OPT record.
    limit: usize,
    /// From the header to the last answer or authority record.
    packet: &'a mut Vec<u8>,
    additionals: Vec<u8>,
    counts: HeaderCounts,
    is_truncated: bool,
    /// An answer names a host without its address.
    pub names_host: bool,
}

/// The size of the response that a client accepts.
pub(crate) fn bytes_max(request: &Request, transport: Transport) -> usize {
    match transport {
        Transport::Udp => request.edns.map_or(0, |edns| edns.payload_bytes.into()).clamp(UDP_BYTES_MIN, UDP_BYTES_MAX),
        Transport::Tcp => usize::from(u16::MAX),
    }
}

impl<'a> Response<'a> {
    /// Replaces the contents of `packet` with the start of a response.
    pub fn new(request: &'a Request, transport: Transport, ttl_s: u32, packet: &'a mut Vec<u8>) -> Response<'a> {
        let limit = bytes_max(request, transport) - request.edns.map_or(0, |_| OPT_BYTES);
        packet.clear();
        packet.resize(HEADER_BYTES, 0);
        if let Some(question) = &request.question {
            packet.extend_from_slice(question.name.as_bytes());
            put_words(packet, &[question.record_type.into(), question.class.into()]);
        }
        let counts = HeaderCounts { queries: request.question.is_some().into(), ..HeaderCounts::default() };
        Response {
            request,
            transport,
            ttl_s,
            limit,
            packet,
            additionals: Vec::new(),
            counts,
            is_truncated: false,
            names_host: false,
        }
    }

    /// Adds an answer.
    pub fn answer(&mut self, owner: Owner<'_>, data: Data<'_>) -> Result<(), Full> {
        self.answer_with_address(owner, data, None)
    }

    /// Adds an answer that ends with a name, and that name's address as an additional record: both or neither.
    pub fn answer_with_address(
        &mut self,
        owner: Owner<'_>,
        data: Data<'_>,
        address: Option<(&Name, IpAddr)>,
    ) -> Result<(), Full> {
        assert_eq!(self.counts.authorities, 0, "answers precede the authority section");
        let before = (self.packet.len(), self.additionals.len());
        put_record(self.packet, owner, data, self.ttl_s);
        if let Some((name, address)) = address {
            let target = self.last_name(name);
            put_record(&mut self.additionals, target, Data::Address(address), self.ttl_s);
        }
        self.keep_if_fits(before)?;
        self.counts.answers += 1;
        self.counts.additionals += u16::from(address.is_some());
        Ok(())
    }

    /// Adds a record to the authority section.
    pub fn authority(&mut self, owner: Owner<'_>, data: Data<'_>) -> Result<(), Full> {
        let before = (self.packet.len(), self.additionals.len());
        put_record(self.packet, owner, data, self.ttl_s);
        self.keep_if_fits(before)?;
        self.counts.authorities += 1;
        Ok(())
    }

    /// The name with which the last answer ends, as the owner of further records.
    pub fn last_name<'n>(&self, name: &'n Name) -> Owner<'n> {
        assert!(self.packet.ends_with(name.as_bytes()), "the last answer ends with this name");
        Owner { name, offset: Some(self.packet.len() - name.as_bytes().len()) }
    }

    fn keep_if_fits(&mut self, (packet, additionals): (usize, usize)) -> Result<(), Full> {
        if self.packet.len() + self.additionals.len() <= self.limit {
            return Ok(());
        }
        self.packet.truncate(packet);
        self.additionals.truncate(additionals);
        self.is_truncated = true;
        Err(Full)
    }

    /// Completes the packet.
    pub fn finish(self, code: ResponseCode) {
        let Response { request, packet, mut counts, .. } = self;
        packet.extend_from_slice(&self.additionals);
        assert!(packet.len() <= self.limit, "a response stays within its limit");
        if let Some(asked) = request.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(ANNOUNCED_BYTES).set_rcode_high(code.high()).set_dnssec_ok(asked.dnssec_ok);
            packet.extend(encoded(&edns));
            counts.additionals += 1;
        }
        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.response_code = code;
        metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        // TC asks for a retry over TCP. A client that already uses TCP could only fail, so it gets a sample without the flag.
        metadata.truncation = self.is_truncated && self.transport == Transport::Udp;
        packet[..HEADER_BYTES].copy_from_slice(&encoded(&Header { metadata, counts }));
    }
}

impl<'a> Owner<'a> {
    /// The name of the question.
    pub fn question(name: &'a Name) -> Owner<'a> {
        Owner { name, offset: Some(HEADER_BYTES) }
    }

    /// A name that is written out.
    pub fn new(name: &'a Name) -> Owner<'a> {
        Owner { name, offset: None }
    }
}

impl Data<'_> {
    fn record_type(self) -> RecordType {
        match self {
            Data::Address(IpAddr::V4(_)) => RecordType::A,
            Data::Address(IpAddr::V6(_)) => RecordType::AAAA,
            Data::Cname(_) => RecordType::CNAME,
            Data::Ns(_) => RecordType::NS,
            Data::Srv { .. } => RecordType::SRV,
            Data::Soa { .. } => RecordType::SOA,
        }
    }
}

fn put_record(out: &mut Vec<u8>, owner: Owner<'_>, data: Data<'_>, ttl_s: u32) {
    match owner.offset.filter(|offset| *offset <= POINTER_OFFSET_MAX) {
        Some(offset) => put_words(out, &[POINTER_FLAGS | offset as u16]),
        None => out.extend_from_slice(owner.name.as_bytes()),
    }
    put_words(out, &[data.record_type().into(), DNSClass::IN.into()]);
    out.extend_from_slice(&ttl_s.to_be_bytes());
    put_words(out, &[0]);
    let start = out.len();
    put_data(out, data, ttl_s);
    let length = (out.len() - start) as u16;
    out[start - 2..start].copy_from_slice(&length.to_be_bytes());
}

/// Names in record data are not compressed. RFC 2782 forbids it for SRV targets.
fn put_data(out: &mut Vec<u8>, data: Data<'_>, ttl_s: u32) {
    match data {
        Data::Address(IpAddr::V4(address)) => out.extend_from_slice(&address.octets()),
        Data::Address(IpAddr::V6(address)) => out.extend_from_slice(&address.octets()),
        Data::Cname(name) | Data::Ns(name) => out.extend_from_slice(name.as_bytes()),
        Data::Srv { weight, port, target } => {
            put_words(out, &[SRV_PRIORITY, weight, port]);
            out.extend_from_slice(target.as_bytes());
        }
        Data::Soa { server, mailbox, serial } => {
            out.extend_from_slice(server.as_bytes());
            out.extend_from_slice(mailbox.as_bytes());
            // The last field is the TTL of negative answers (RFC 2308).
            out.extend([serial].into_iter().chain(SOA_TIMERS).chain([ttl_s]).flat_map(u32::to_be_bytes));
        }
    }
}

fn put_words(out: &mut Vec<u8>, words: &[u16]) {
    words.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
}

fn encoded(part: &impl BinEncodable) -> Vec<u8> {
    part.to_bytes().expect("a header or an empty OPT record is far below the size limit")
}
