//! Reads a packet, and decides whether it is a question that can be answered.

use crate::name::Name;
use hickory_proto::op::{Header, Message, MessageType, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::BinDecodable as _;

/// The largest request that is read. A question with every common EDNS option takes a fraction of it.
pub const REQUEST_BYTES_MAX: usize = 4096;
/// Records beside the question: OPT, a signature, and the SOA of a zone transfer. It bounds the cost of parsing.
const RECORDS_MAX: u32 = 3;

/// A request, as far as it could be read.
pub(crate) struct Request {
    pub metadata: Metadata,
    /// `None` if the packet is malformed.
    pub question: Option<Question>,
    pub edns: Option<Edns>,
}

pub(crate) struct Question {
    /// In the client's own case, which some resolvers check in the response.
    pub name: Name,
    pub record_type: RecordType,
    pub class: DNSClass,
}

/// The parts of an OPT record that affect the response. Options are ignored.
#[derive(Clone, Copy)]
pub(crate) struct Edns {
    pub version: u8,
    pub payload_bytes: u16,
    pub dnssec_ok: bool,
}

impl Request {
    /// `None` for a packet that gets no response: one without a whole header, or a response, which could start a loop between servers.
    pub fn read(packet: &[u8]) -> Option<Request> {
        let Header { metadata, counts } = Header::from_bytes(packet).ok()?;
        if metadata.message_type == MessageType::Response {
            return None;
        }
        let records: u32 = [counts.answers, counts.authorities, counts.additionals].map(u32::from).iter().sum();
        let is_bounded = counts.queries <= 1 && records <= RECORDS_MAX && packet.len() <= REQUEST_BYTES_MAX;
        let Some(Ok(message)) = is_bounded.then(|| Message::from_vec(packet)) else {
            return Some(Request { metadata, question: None, edns: None });
        };
        let question = message.queries.first().and_then(|query| {
            let name = Name::from_labels(query.name.iter())?;
            Some(Question { name, record_type: query.query_type, class: query.query_class })
        });
        let edns = message.edns.as_ref().map(|edns| Edns {
            version: edns.version(),
            payload_bytes: edns.max_payload(),
            dnssec_ok: edns.flags().dnssec_ok,
        });
        Some(Request { metadata, question, edns })
    }

    /// The question to answer, or the code that refuses the request.
    pub fn accept(&self) -> Result<&Question, ResponseCode> {
        if self.edns.is_some_and(|edns| edns.version != 0) {
            return Err(ResponseCode::BADVERS);
        }
        if self.metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        let question = self.question.as_ref().ok_or(ResponseCode::FormErr)?;
        let is_transfer = matches!(question.record_type, RecordType::AXFR | RecordType::IXFR);
        if is_transfer || !matches!(question.class, DNSClass::IN | DNSClass::ANY) {
            return Err(ResponseCode::Refused);
        }
        Ok(question)
    }
}
