//! `etcdctl snapshot save`: the namespace as an etcd database file, from which a real etcd can be started.
//!
//! ```text
//!   replica, frozen ─▶ Source ─▶ file::build ─▶ a file without a name ─▶ blobs and their digest ─▶ client
//! ```
//!
//! A snapshot is of one revision, whatever is written meanwhile. The file has no name in the data directory, so that the system takes it back
//! however the process ends.

mod file;
mod source;
mod spool;
mod users;

use super::call::Call;
use super::rpc::{Answers, Requests, from_task};
use super::status::{internal, of};
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use host::tasks;
use sha2::{Digest as _, Sha256};
use source::Source;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, Sender};
use tonic::{Code, Status};

/// Snapshots that one node builds and sends at once: each takes a thread and disk space.
pub const AT_ONCE_MAX: usize = 2;

/// How often a snapshot is restarted after a compaction has overtaken it.
const OVERTAKEN_MAX: usize = 3;
/// Bytes of one answer, as etcd has it.
const BLOB_BYTES: usize = 32 << 10;
/// Bytes read at once.
const READ_BYTES: usize = 1 << 20;
/// The call fails if its client reads nothing for this long, because its file takes disk space.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the file, and then sends it.
pub async fn snapshot(call: Call, _: Requests<SnapshotRequest>) -> Result<Answers<SnapshotResponse>, Status> {
    let api = call.api.clone();
    if api.node.config.is_gateway() {
        return Err(super::status::not_here(
            "a gateway has no disk to build a snapshot on; ask a node of another role",
        ));
    }
    let permit = api.port.snapshots.clone().try_acquire_owned().map_err(|_| of(Error::TooManyRequests))?;
    let source = Source::open(call).await?;
    // Dropped with this call, when its client goes.
    let wanted = Arc::new(());
    let call_alive = Arc::downgrade(&wanted);
    let build = move || {
        let is_wanted = || call_alive.strong_count() > 0 && !api.node.lifecycle.is_refusing();
        let dir = spool::SpoolDir::of(&api.node.config);
        let mut built = file::build(&source, &dir, &is_wanted);
        for _ in 0..OVERTAKEN_MAX {
            // A compaction passed the revision being read. That happens only when reading from another node.
            match built {
                Err(status) if status.code() == Code::OutOfRange => built = file::build(&source, &dir, &is_wanted),
                _ => break,
            }
        }
        // The permit is held until the file is deleted.
        built.map(|built| (built, permit))
    };
    let ((file, bytes), permit) = tasks::blocking(build).await?;
    let (send, answers) = mpsc::channel(READ_BYTES / BLOB_BYTES);
    tasks::spawn("snapshot-stream", async move {
        if let Err(status) = send_all(file, bytes, &send).await {
            // The client may have disconnected.
            let _ = send.try_send(Err(status));
        }
        drop(permit);
    });
    Ok(from_task(answers))
}

/// Sends the file in blobs, and its digest as the last one.
async fn send_all(
    mut file: impl Read + Send + 'static,
    mut left: u64,
    to: &Sender<Result<SnapshotResponse, Status>>,
) -> Result<(), Status> {
    let mut digest = Sha256::new();
    while left > 0 {
        let mut read = vec![0; usize::try_from(left).map_or(READ_BYTES, |left| left.min(READ_BYTES))];
        let filled = tasks::blocking(move || file.read_exact(&mut read).map(|()| (file, read))).await;
        (file, read) = filled.map_err(|e| internal(&e))?;
        digest.update(&read);
        let mut read = Bytes::from(read);
        while !read.is_empty() {
            let blob = read.split_to(read.len().min(BLOB_BYTES));
            left -= blob.len() as u64;
            send_blob(to, blob, left).await?;
        }
    }
    send_blob(to, digest.finalize().to_vec().into(), 0).await
}

async fn send_blob(
    to: &Sender<Result<SnapshotResponse, Status>>,
    blob: Bytes,
    remaining_bytes: u64,
) -> Result<(), Status> {
    let answer = SnapshotResponse { remaining_bytes, blob, ..SnapshotResponse::default() };
    match tokio::time::timeout(STALL_TIMEOUT, to.send(Ok(answer))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(Status::cancelled("the client disconnected")),
        Err(_) => Err(Status::deadline_exceeded("the client has stopped reading")),
    }
}
