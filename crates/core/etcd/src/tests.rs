//! The forms of messages on the wire, against bytes and text that etcd's clients send and expect.

use crate::Error;
use crate::etcdserverpb::*;
use crate::mvccpb::{Event, KeyValue, event::EventType};
use bytes::Bytes;
use prost::Message;
use std::fmt::Debug;

/// A message has this protobuf form and this JSON, both ways.
fn check<M>(message: &M, protobuf: &[u8], json: &str)
where
    M: Message + Default + PartialEq + Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    assert_eq!(message.encode_to_vec(), protobuf);
    assert_eq!(&M::decode(protobuf).unwrap(), message);
    assert_eq!(serde_json::to_string(message).unwrap(), json);
    reads(message, json);
}

/// This JSON means the message.
fn reads<M: PartialEq + Debug + serde::de::DeserializeOwned>(message: &M, json: &str) {
    assert_eq!(&serde_json::from_str::<M>(json).unwrap(), message, "{json}");
}

#[test]
fn a_put_and_a_range() {
    let put = PutRequest { key: "a".into(), value: "b".into(), lease: 7, ..PutRequest::default() };
    check(&put, b"\x0a\x01a\x12\x01b\x18\x07", r#"{"key":"YQ==","value":"Yg==","lease":"7"}"#);
    reads(&put, r#"{"key":"YQ==","value":"Yg==","lease":7,"unheard of":[1]}"#);
    let range = RangeRequest { key: "a".into(), range_end: "b".into(), sort_order: 2, ..RangeRequest::default() };
    check(&range, b"\x0a\x01a\x12\x01b\x28\x02", r#"{"key":"YQ==","range_end":"Yg==","sort_order":"DESCEND"}"#);
    reads(&range, r#"{"key":"YQ==","rangeEnd":"Yg==","sortOrder":2,"limit":"0"}"#);
}

#[test]
fn names_in_capitals() {
    check(&LeaseGrantResponse { id: 5, ttl: 9, ..Default::default() }, b"\x10\x05\x18\x09", r#"{"ID":"5","TTL":"9"}"#);
    let member = Member { id: 1, client_ur_ls: vec!["u".into()], ..Default::default() };
    check(&member, b"\x08\x01\x22\x01u", r#"{"ID":"1","clientURLs":["u"]}"#);
}

#[test]
fn a_transaction_in_a_transaction() {
    let delete = DeleteRangeRequest { key: Bytes::from_static(b"k"), ..Default::default() };
    let inner = TxnRequest {
        compare: vec![Compare {
            target: compare::CompareTarget::Create as i32,
            key: "k".into(),
            target_union: Some(compare::TargetUnion::CreateRevision(0)),
            ..Default::default()
        }],
        success: vec![RequestOp { request: Some(request_op::Request::RequestDeleteRange(delete)) }],
        failure: vec![],
    };
    let outer = TxnRequest {
        failure: vec![RequestOp { request: Some(request_op::Request::RequestTxn(inner)) }],
        ..Default::default()
    };
    check(
        &outer,
        b"\x1a\x12\x22\x10\x0a\x07\x10\x01\x1a\x01k\x28\x00\x12\x05\x1a\x03\x0a\x01k",
        r#"{"failure":[{"request_txn":{"compare":[{"target":"CREATE","key":"aw==","create_revision":"0"}],"success":[{"request_delete_range":{"key":"aw=="}}]}}]}"#,
    );
}

#[test]
fn a_deletion_says_so_and_a_put_leaves_its_kind_out() {
    let kv = KeyValue { key: "k".into(), mod_revision: 3, ..Default::default() };
    let delete = Event { r#type: EventType::Delete as i32, kv: Some(kv.clone()), prev_kv: None };
    check(&delete, b"\x08\x01\x12\x05\x0a\x01k\x18\x03", r#"{"type":"DELETE","kv":{"key":"aw==","mod_revision":"3"}}"#);
    let put = Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None };
    check(&put, b"\x12\x05\x0a\x01k\x18\x03", r#"{"kv":{"key":"aw==","mod_revision":"3"}}"#);
}

#[test]
fn no_depth_of_a_request_ends_the_process() {
    // Field 2 of a transaction holds a step, whose field 4 holds a transaction.
    let mut bytes = Vec::new();
    for _ in 0..10_000 {
        let mut outer = vec![0x22];
        prost::encode_length_delimiter(bytes.len(), &mut outer).unwrap();
        outer.append(&mut bytes);
        bytes.push(0x12);
        prost::encode_length_delimiter(outer.len(), &mut bytes).unwrap();
        bytes.append(&mut outer);
    }
    assert!(TxnRequest::decode(&bytes[..]).is_err());
    let json = r#"{"success":[{"request_txn":"#.repeat(10_000);
    assert!(serde_json::from_str::<TxnRequest>(&json).is_err());
}

#[test]
fn every_error_is_found_by_its_text() {
    for error in Error::ALL {
        assert_eq!(Error::from_text(error.text()), Some(*error));
    }
    assert_eq!(Error::from_text("etcdserver: no such text"), None);
}
