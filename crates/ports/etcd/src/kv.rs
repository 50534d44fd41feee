//! Reading and writing keys.

use super::call::Call;
use super::large::{self, Answer};
use super::paging;
use super::rpc::{Answers, Requests, from_task};
use super::status::{not_here, of};
use cluster::{Consistency, Feature};
use command::Coordinate;
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, ImportRequest, ImportResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use etcd::mvccpb::KeyValue;
use gateway::consistency::check_level;
use host::tasks;
use prost::Message as _;
use state::coordination::{check_ops, is_plain_range, validate};
use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;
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

pub async fn range(call: Call, request: RangeRequest) -> Result<Answer<RangeResponse>, Status> {
    let level = call.level(&request);
    if paging::is_page(&request) {
        // Boxed, so that ordinary calls stay small.
        return Box::pin(page(&call, request, level)).await;
    }
    large::ask(&call, Coordinate::Range { request, page_bytes: 0 }, level, Response::ResponseRange).await
}

async fn page(call: &Call, request: RangeRequest, level: Consistency) -> Result<Answer<RangeResponse>, Status> {
    let work = Coordinate::Range { request: request.clone(), page_bytes: 0 };
    let answer = match paging::next_page(call, &request, level).await {
        Some(page) => Answer::Inline(page),
        None => large::ask(call, work, level, Response::ResponseRange).await?,
    };
    if let Answer::Inline(page) = &answer {
        call.api.counts.note(&request, page);
    }
    Ok(answer)
}

type Parts = mpsc::Sender<Result<RangeStreamResponse, Status>>;

/// A range in parts, all at one revision. Only the last has the header, `more` and `count`, so that the merged parts equal Range's answer.
pub async fn range_stream(
    call: Call,
    mut requests: Requests<RangeRequest>,
) -> Result<Answers<RangeStreamResponse>, Status> {
    let request = requests.next().await.unwrap_or_else(|| Ok(RangeRequest::default()))?;
    let (parts, answers) = mpsc::channel(1);
    tasks::spawn("range-stream", async move {
        let streaming = async {
            if is_plain_range(&request) {
                stream_plain(&call, request, &parts).await
            } else {
                stream_listed(&call, request, &parts).await
            }
        };
        tokio::select! {
            last = streaming => send(&parts, last).await,
            () = parts.closed() => {}
        }
    });
    Ok(from_task(answers))
}

async fn send(parts: &Parts, part: Result<RangeResponse, Status>) {
    // The task ends when the client is gone.
    let _ = parts.send(part.map(|part| RangeStreamResponse { range_response: Some(part) })).await;
}

/// Sends keys in parts of about `PART_BYTES`.
async fn send_keys(parts: &Parts, kvs: Vec<KeyValue>) {
    let mut kvs = kvs.into_iter().peekable();
    while kvs.peek().is_some() {
        let (mut part, mut bytes) = (RangeResponse::default(), 0);
        while let Some(kv) = kvs.next_if(|_| bytes < PART_BYTES as usize) {
            bytes += kv.encoded_len();
            part.kvs.push(kv);
        }
        send(parts, Ok(part)).await;
    }
}

/// Streams a range in key order without counting it first. Returns the last part.
async fn stream_plain(call: &Call, mut request: RangeRequest, parts: &Parts) -> Result<RangeResponse, Status> {
    let mut level = call.level(&request);
    let mut part = read(call, request.clone(), PART_BYTES, level).await?;
    // The other parts need a replica that has the revision of the first.
    if level != Consistency::Linearizable
        && check_level(Consistency::Session, &call.api.node.shared.table().map).is_ok()
    {
        level = Consistency::Session;
    }
    let (header, mut sent) = (part.header, 0);
    while let Some(next) = after(&request, &part) {
        sent += part.kvs.len() as i64;
        send(parts, Ok(RangeResponse { kvs: part.kvs, ..RangeResponse::default() })).await;
        request = next;
        part = read(call, request.clone(), PART_BYTES, level).await?;
    }
    // A part that reached the limit has not counted the keys after it.
    if part.more && part.count == part.kvs.len() as i64 {
        let revision = if request.revision > 0 { request.revision } else { header.map_or(0, |header| header.revision) };
        part.count = read(call, RangeRequest { count_only: true, revision, ..request }, 0, level).await?.count;
    }
    Ok(RangeResponse { header, count: sent + part.count, ..part })
}

/// Streams a sorted or filtered range, which etcd does not. Returns the last part.
async fn stream_listed(call: &Call, request: RangeRequest, parts: &Parts) -> Result<RangeResponse, Status> {
    let level = call.level(&request);
    let work = Coordinate::Range { request, page_bytes: 0 };
    let (mut last, lists): (RangeResponse, _) = if large::is_enabled(&call.api) {
        large::outline(call, work, level).await?
    } else {
        (call.read(work, level).await?, Vec::new())
    };
    send_keys(parts, take(&mut last.kvs)).await;
    for mut list in lists {
        while let Some(kvs) = list.next_page().await? {
            send_keys(parts, kvs).await;
        }
    }
    Ok(last)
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
    call.ask(Coordinate::Put(request)).await.inspect(|_| _ = call.api.puts.fetch_add(1, Relaxed))
}

pub async fn delete_range(call: Call, request: DeleteRangeRequest) -> Result<Answer<DeleteRangeResponse>, Status> {
    large::ask(&call, Coordinate::DeleteRange(request), Consistency::Linearizable, Response::ResponseDeleteRange).await
}

pub async fn txn(call: Call, request: TxnRequest) -> Result<Answer<TxnResponse>, Status> {
    let (level, config) = (call.txn_level(&request), &call.api.node.config);
    // The shard's own limit may be higher, for the layers.
    if check_ops(&request, config.etcd.max_txn_ops).is_err() {
        validate(&Coordinate::Txn(request.clone()), &config.coordination_limits()).map_err(of)?;
    }
    let answer = large::ask(&call, Coordinate::Txn(request), level, Response::ResponseTxn).await?;
    if let Answer::Inline(answer) = &answer {
        call.api.puts.fetch_add(count_puts(answer), Relaxed);
    }
    Ok(answer)
}

fn count_puts(answer: &TxnResponse) -> u64 {
    let count = |response: &Response| match response {
        Response::ResponseTxn(nested) => count_puts(nested),
        other => matches!(other, Response::ResponsePut(_)).into(),
    };
    answer.responses.iter().filter_map(|op| op.response.as_ref()).map(count).sum()
}

pub async fn import(call: Call, request: ImportRequest) -> Result<ImportResponse, Status> {
    if !call.api.node.shared.table().map.cluster_version.allows(Feature::OrderedImports) {
        return Err(not_here("an import keeps revisions only after `polder cluster upgrade` has finished"));
    }
    call.ask(Coordinate::Import(Box::new(request))).await
}

pub async fn compact(call: Call, request: CompactionRequest) -> Result<CompactionResponse, Status> {
    call.ask(Coordinate::Compact(request)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::ResponseHeader;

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
