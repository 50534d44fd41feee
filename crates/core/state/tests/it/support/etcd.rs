//! Answers of a coordination keyspace as text, and a running etcd to compare them with, spoken to through its JSON gateway.

use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::etcdserverpb::{
    CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Where an answer comes from.
pub enum Answer {
    /// The evaluator: protobuf, or the text of an error.
    Ours(Reply),
    /// etcd's gateway: JSON, of an error too.
    Theirs(Vec<u8>),
}

/// What a request was answered, without what differs from one server to the next.
pub fn shown(request: &Coordinate, answer: Answer) -> String {
    let head = |header: &mut Option<ResponseHeader>| {
        if let Some(header) = header {
            *header = ResponseHeader { revision: header.revision, ..ResponseHeader::default() };
        }
    };
    match request {
        Coordinate::Range { .. } => text(answer, |m: &mut RangeResponse| head(&mut m.header)),
        Coordinate::Put(_) => text(answer, |m: &mut PutResponse| head(&mut m.header)),
        Coordinate::DeleteRange(_) => text(answer, |m: &mut DeleteRangeResponse| head(&mut m.header)),
        Coordinate::Txn(_) => text(answer, |m: &mut TxnResponse| head(&mut m.header)),
        Coordinate::Compact(_) => text(answer, |m: &mut CompactionResponse| head(&mut m.header)),
        Coordinate::LeaseGrant(_) => text(answer, |m: &mut LeaseGrantResponse| head(&mut m.header)),
        Coordinate::LeaseRevoke(_) => text(answer, |m: &mut LeaseRevokeResponse| head(&mut m.header)),
        Coordinate::LeaseTimeToLive(_) => text(answer, |m: &mut LeaseTimeToLiveResponse| {
            head(&mut m.header);
            // Time passes while we ask.
            m.ttl = m.ttl.signum();
            m.keys.sort();
        }),
        Coordinate::LeaseLeases => text(answer, |m: &mut LeaseLeasesResponse| {
            head(&mut m.header);
            m.leases.sort_by_key(|lease| lease.id);
        }),
        other => panic!("{other:?} is not compared"),
    }
}

fn text<M: Message + Default + Debug + DeserializeOwned>(answer: Answer, clean: impl Fn(&mut M)) -> String {
    let mut message = match answer {
        Answer::Ours(Reply::Error(line)) => return line.into_owned(),
        Answer::Ours(Reply::Bulk(bytes)) => M::decode(bytes).unwrap(),
        Answer::Ours(other) => panic!("{other:?}"),
        Answer::Theirs(json) => {
            let value: serde_json::Value = serde_json::from_slice(&json).unwrap();
            if let Some(line) = value["error"].as_str() {
                return line.to_owned();
            }
            serde_json::from_value(value).unwrap()
        }
    };
    clean(&mut message);
    format!("{message:?}")
}

/// A running etcd.
pub struct Etcd(pub String);

impl Etcd {
    pub fn run(&self, request: &Coordinate) -> Answer {
        Answer::Theirs(match request {
            Coordinate::Range { request, .. } => self.post("kv/range", request),
            Coordinate::Put(request) => self.post("kv/put", request),
            Coordinate::DeleteRange(request) => self.post("kv/deleterange", request),
            Coordinate::Txn(request) => self.post("kv/txn", request),
            Coordinate::Compact(request) => self.post("kv/compaction", request),
            Coordinate::LeaseGrant(request) => self.post("lease/grant", request),
            Coordinate::LeaseRevoke(request) => self.post("lease/revoke", request),
            Coordinate::LeaseTimeToLive(request) => self.post("lease/timetolive", request),
            Coordinate::LeaseLeases => self.post("lease/leases", &serde_json::json!({})),
            other => panic!("{other:?} is not compared"),
        })
    }

    fn post(&self, path: &str, body: &impl Serialize) -> Vec<u8> {
        let body = serde_json::to_vec(body).unwrap();
        let mut stream = TcpStream::connect(&self.0).unwrap();
        let head = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        let end = answer.windows(4).position(|w| w == b"\r\n\r\n").unwrap();
        answer.split_off(end + 4)
    }
}

/// Bytes of a literal.
pub fn b(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
