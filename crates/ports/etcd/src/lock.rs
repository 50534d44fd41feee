//! Locks: whoever has the oldest key below a lock's name holds it.

use super::call::Call;
use super::line;
use bytes::Bytes;
use command::Coordinate;
use etcd::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse};
use etcd::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::Status;

/// Waits for a lock. Who reads at the revision of the answer sees what all holders before have written. The create revision of the key in the answer is the fencing token.
pub async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    let (place, revision) = line::wait_turn(&call, &request.name, request.lease, Bytes::new()).await?;
    Ok(LockResponse { header: line::at(revision), key: place.key })
}

pub async fn unlock(call: Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    let delete = DeleteRangeRequest { key: request.key, ..Default::default() };
    let deleted: DeleteRangeResponse = call.ask(Coordinate::DeleteRange(delete)).await?;
    Ok(UnlockResponse { header: deleted.header })
}
