//! An outline, filled from its pages, equals the answer that is built whole.

use super::{Draw, shards};
use crate::support::Shard;
use command::listing::{Listing, Listings, Page, PageRequest};
use command::{Coordinate, Reply};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::{PutRequest, TxnRequest};
use etcd::mvccpb::KeyValue;
use prost::Message;
use stdx::Rng;

/// Makes values long enough for their lists to be left out, and some too long for their key's record.
fn pad(put: &mut PutRequest) {
    put.value = put
        .value
        .repeat(if put.value.len() < 10 { 70 + 20 * usize::from(put.key.first().unwrap_or(&0) % 5) } else { 1 })
        .into();
}

fn pad_all(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestPut(put)) => pad(put),
            Some(Request::RequestTxn(txn)) => pad_all(txn),
            _ => {}
        }
    }
}

fn response(request: &Coordinate, reply: &Reply) -> Option<Response> {
    let Reply::Bulk(bytes) = reply.clone() else { return None };
    Some(match request {
        Coordinate::Range { .. } => Response::ResponseRange(Message::decode(bytes).unwrap()),
        Coordinate::DeleteRange(_) => Response::ResponseDeleteRange(Message::decode(bytes).unwrap()),
        Coordinate::Txn(_) => Response::ResponseTxn(Message::decode(bytes).unwrap()),
        _ => return None,
    })
}

fn read_list(shard: &mut Shard, listing: Listing, bytes: u32) -> Vec<KeyValue> {
    let (mut request, mut kvs) = (PageRequest { listing, after: None, bytes }, Vec::new());
    while request.listing.keys > 0 {
        let reply = shard.coordinate(&Coordinate::Page(Box::new(request.clone())));
        let Reply::Bulk(page) = reply else { panic!("{reply:?} for {request:?}") };
        let page = Page::decode(page).unwrap();
        assert!(!page.kvs.is_empty(), "the list ends early: {request:?}");
        request.advance(&page);
        kvs.extend(page.kvs);
    }
    kvs
}

/// Adds to each operation's answer what `list` gives for it.
fn fill(response: &mut Response, list: &mut dyn FnMut() -> Vec<KeyValue>) {
    match response {
        Response::ResponseRange(range) => range.kvs.extend(list()),
        Response::ResponsePut(put) => put.prev_kv = list().pop().or(put.prev_kv.take()),
        Response::ResponseDeleteRange(delete) => delete.prev_kvs.extend(list()),
        Response::ResponseTxn(txn) => txn.responses.iter_mut().for_each(|op| fill(op.response.as_mut().unwrap(), list)),
    }
}

#[test]
fn pages_complete_an_outline_whatever_is_written_meanwhile() {
    let [mut whole, mut outlined] = <[Shard; 2]>::try_from(shards(1)).ok().unwrap();
    let mut draw = Draw { rng: Rng::new(3), revision: 1 };
    let (mut lists, mut overlaid, mut sorted) = (0, 0, 0);
    for n in 0..24_000 {
        let mut request = draw.request();
        match &mut request {
            Coordinate::Put(put) => pad(put),
            Coordinate::Txn(txn) => pad_all(txn),
            _ => {}
        }
        let expected = whole.coordinate(&request);
        let inline_bytes = [0, 600][n % 2];
        let reply = outlined.coordinate(&Coordinate::Outline { inline_bytes, work: Box::new(request.clone()) });
        let later = Coordinate::Put(PutRequest { key: draw.key(), value: "later".into(), ..PutRequest::default() });
        if n % 4 == 0 {
            assert_eq!(whole.coordinate(&later), outlined.coordinate(&later));
        }
        draw.revision = whole.revision();
        let (Some(mut answer), Reply::Bulk(bytes)) = (response(&request, &reply), &reply) else {
            assert!(matches!(reply, Reply::Bulk(_)) || reply == expected, "{request:?}");
            continue;
        };
        let mut listings = Listings::decode(bytes.clone()).unwrap().listings.into_iter().peekable();
        let mut operations = 0..;
        fill(&mut answer, &mut || {
            let operation = operations.next().unwrap();
            let Some(listing) = listings.next_if(|listing| listing.operation == operation) else { return Vec::new() };
            lists += 1;
            overlaid += usize::from(!listing.changed.is_empty());
            sorted += usize::from(!state::coordination::is_in_key_order(&listing.range));
            read_list(&mut outlined, listing, [1, 100, 400][n % 3])
        });
        assert_eq!(Some(answer), response(&request, &expected), "request {n}: {request:?}");
    }
    assert!(lists > 500 && overlaid > 20 && sorted > 50, "{lists} lists, {overlaid} overlaid, {sorted} sorted");
}
