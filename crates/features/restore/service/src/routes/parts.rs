//! Receives the parts of a restore within the node's memory budget, and passes them to their shards.

use super::{ask, invalid, number};
use api::{Error, ErrorCode, LoadedPart, PART_BYTES_MAX};
use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use cluster::{RestoreMessage, RestoreStep};
use command::Reply;
use futures_util::StreamExt as _;
use host::Node;
use host::control::namespaces::catch_up;
use node::{LARGE_BYTES, Reservation, WRITE_COPIES};
use std::time::Duration;
use stdx::ShardId;
use tokio::time::timeout;

/// How long a part may wait for memory, and how long a small one may take to arrive.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// The slowest link over which a large part arrives in time.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// The body of a request, and the memory that its copies take until it is in the log.
pub struct Part {
    body: Bytes,
    _memory: Reservation,
}

impl Part {
    /// Takes a part from this process once the node has memory for its copies.
    pub async fn admit(node: &Node, body: Bytes) -> Result<Part, Error> {
        Ok(Part { _memory: reserve(node, body.len()).await?, body })
    }
}

async fn reserve(node: &Node, length: usize) -> Result<Reservation, Error> {
    if length > PART_BYTES_MAX {
        return Err(Error::new(ErrorCode::BodyTooLarge, format!("a part has at most {PART_BYTES_MAX} bytes")));
    }
    if length >= LARGE_BYTES && !node.memory.admits_request(0) {
        let busy = |_| Error::new(ErrorCode::Unavailable, "the node has no memory for the part, or its disk is behind");
        timeout(WAIT_MAX, node.memory.request_permit(0)).await.map_err(busy)?;
    }
    Ok(node.memory.budget.reserve(length * WRITE_COPIES))
}

/// What a payload of this size adds to a timeout.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 / BYTES_PER_SECOND_MIN)
}

fn binary_length(headers: &HeaderMap) -> Option<usize> {
    let field = |name| headers.get(name)?.to_str().ok();
    field(header::CONTENT_TYPE).filter(|text| text.eq_ignore_ascii_case("application/octet-stream"))?;
    field(header::CONTENT_LENGTH)?.parse().ok()
}

/// Reads a part once the node has memory for it.
pub async fn read_part(node: &Node, headers: &HeaderMap, body: Body) -> Result<Part, Error> {
    let length = binary_length(headers).ok_or_else(|| {
        let why = "send the headers Content-Type: application/octet-stream and Content-Length";
        Error::new(ErrorCode::UnsupportedMediaType, why)
    })?;
    let _memory = reserve(node, length).await?;
    let read = async {
        let (mut chunks, mut body) = (body.into_data_stream(), Vec::with_capacity(length));
        while let Some(chunk) = chunks.next().await {
            body.extend_from_slice(&chunk.map_err(|error| invalid(format!("the body is incomplete: {error}")))?);
        }
        Ok(Part { body: body.into(), _memory })
    };
    let timed_out = |_| Error::new(ErrorCode::RequestTimeout, "the part did not arrive in time");
    timeout(WAIT_MAX + transfer_time(length), read).await.map_err(timed_out)?
}

/// Passes a part to the hidden shard whose number is `name`.
pub async fn load_part(node: &Node, name: &str, part: Part) -> Result<LoadedPart, Error> {
    let shard = number(name)?;
    let is_hidden = |map: &cluster::ClusterMap| map.shards.get(&shard).is_some_and(|record| record.is_hidden());
    if !is_hidden(&node.shared.table().map) && !is_hidden(&*catch_up(node).await) {
        let why =
            format!("shard {shard} is not being restored: its restore has finished, was cancelled or has timed out");
        return Err(Error::new(ErrorCode::RestoreNotFound, why));
    }
    let message = RestoreMessage::of_part(part.body.clone()).map_err(|error| invalid(format!("the part: {error}")))?;
    if matches!(message.step, RestoreStep::LoadRedacted { .. }) && node.shared.table().map.standby().is_none() {
        return Err(invalid("the part: its number is too high"));
    }
    match ask(node, ShardId(shard), message).await? {
        Reply::Integer(next) => Ok(LoadedPart { next_part: next.unsigned_abs() }),
        other => Err(Error::new(ErrorCode::Internal, format!("shard {shard} answers a part with {other:?}"))),
    }
}
