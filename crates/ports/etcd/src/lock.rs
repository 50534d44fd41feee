//! Locks: the owner of the oldest key below a lock's name holds it.

use super::call::Call;
use super::queue;
use bytes::Bytes;
use command::Coordinate;
use etcd::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse};
use etcd::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::Status;

/// Waits for a lock. A read at the response's revision sees all writes of earlier holders. The create revision of the returned
/// key is the fencing token.
pub async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    let (place, revision) = queue::wait_until_first(&call, &request.name, request.lease, Bytes::new()).await?;
    Ok(LockResponse { header: queue::at(revision), key: place.key })
}

pub async fn unlock(call: Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    let delete = DeleteRangeRequest { key: request.key, ..Default::default() };
    let deleted: DeleteRangeResponse = call.ask(Coordinate::DeleteRange(delete)).await?;
    Ok(UnlockResponse { header: deleted.header })
}
