//! Reading and writing keys.

use super::call::Call;
use super::rpc::{Answers, Requests, from_task};
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use gateway::consistency::check_level;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tonic::Status;

/// Bytes of one part of a range that is answered in parts, about.
pub const PART_BYTES: u32 = 1 << 20;

pub async fn read(
    call: &Call,
    request: RangeRequest,
    page_bytes: u32,
    level: Consistency,
) -> Result<RangeResponse, Status> {
    call.read(Coordinate::Range { request, page_bytes }, level).await
}

pub async fn range(call: Call, request: RangeRequest) -> Result<RangeResponse, Status> {
    let level = call.level(&request);
    read(&call, request, 0, level).await
}

/// A range in parts, all at the revision of the first. No more than two parts are in memory.
pub async fn range_stream(
    call: Call,
    mut requests: Requests<RangeRequest>,
) -> Result<Answers<RangeStreamResponse>, Status> {
    let mut request = requests.next().await.unwrap_or_else(|| Ok(RangeRequest::default()))?;
    let (send, answers) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut level = call.level(&request);
        loop {
            let part = read(&call, request.clone(), PART_BYTES, level).await;
            // The other parts need a replica that has the revision of the first.
            if level != Consistency::Linearizable
                && check_level(Consistency::Session, &call.api.node.shared.table().map).is_ok()
            {
                level = Consistency::Session;
            }
            let next = part.as_ref().ok().and_then(|part| after(&request, part));
            let part = part.map(|part| RangeStreamResponse { range_response: Some(part) });
            if send.send(part).await.is_err() {
                return;
            }
            match next {
                Some(next) => request = next,
                None => return,
            }
        }
    });
    Ok(from_task(answers))
}

/// The request for what follows a part, if the range is not at its end or limit.
pub fn after(request: &RangeRequest, part: &RangeResponse) -> Option<RangeRequest> {
    let last = part.kvs.last().filter(|_| part.more && !request.range_end.is_empty())?;
    let taken = i64::try_from(part.kvs.len()).ok()?;
    if request.limit > 0 && taken >= request.limit {
        return None;
    }
    let mut key = last.key.to_vec();
    key.push(0);
    let revision = part.header.as_ref().map_or(0, |h| h.revision);
    Some(RangeRequest {
        key: key.into(),
        limit: if request.limit > 0 { request.limit - taken } else { 0 },
        revision: if request.revision > 0 { request.revision } else { revision },
        ..request.clone()
    })
}

pub async fn put(call: Call, request: PutRequest) -> Result<PutResponse, Status> {
    call.ask(Coordinate::Put(request)).await
}

pub async fn delete_range(call: Call, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
    call.ask(Coordinate::DeleteRange(request)).await
}

pub async fn txn(call: Call, request: TxnRequest) -> Result<TxnResponse, Status> {
    call.ask(Coordinate::Txn(request)).await
}

pub async fn compact(call: Call, request: CompactionRequest) -> Result<CompactionResponse, Status> {
    call.ask(Coordinate::Compact(request)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::ResponseHeader;
    use etcd::mvccpb::KeyValue;

    #[test]
    fn all_parts_are_of_one_revision() {
        let header = Some(ResponseHeader { revision: 9, ..Default::default() });
        let kvs = vec![KeyValue { key: "a".into(), ..Default::default() }];
        let part = RangeResponse { header, kvs, more: true, count: 1 };
        let next = |revision| {
            let request = RangeRequest { range_end: "\0".into(), revision, ..Default::default() };
            after(&request, &part).unwrap()
        };
        assert_eq!([-1, 0, 5].map(|revision| next(revision).revision), [9, 9, 5]);
        assert_eq!(next(0).key, "a\0");
    }

    #[test]
    fn parts_end_at_a_limit_above_zero() {
        let part = RangeResponse { kvs: vec![KeyValue::default(); 2], more: true, ..Default::default() };
        let left = |limit| after(&RangeRequest { range_end: "\0".into(), limit, ..Default::default() }, &part);
        assert_eq!([-1, 0, 2, 5].map(|limit| left(limit).map(|next| next.limit)), [Some(0), Some(0), None, Some(3)]);
    }
}
