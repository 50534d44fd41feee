//! `etcdctl snapshot save`: the keyspace as a database file of etcd's, from which a real etcd can be started.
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

/// Snapshots that one node makes and sends at once: each takes a thread, and room on the disk.
pub const AT_ONCE_MAX: usize = 2;

/// How often a snapshot is begun again that compaction has overtaken.
const OVERTAKEN_MAX: usize = 3;
/// Bytes of one answer, as etcd has it.
const BLOB_BYTES: usize = 32 << 10;
/// Bytes read at once.
const READ_BYTES: usize = 1 << 20;
/// A client that takes nothing for so long is given up: its file takes room.
const PATIENCE: Duration = Duration::from_secs(60);

/// Makes the file, and then sends it.
pub async fn snapshot(call: Call, _: Requests<SnapshotRequest>) -> Result<Answers<SnapshotResponse>, Status> {
    let api = call.api.clone();
    if api.node.config.is_gateway() {
        return Err(super::status::not_here(
            "a gateway has no disk to build a snapshot on; ask a node of another role",
        ));
    }
    let turn = api.port.snapshots.clone().try_acquire_owned().map_err(|_| of(Error::TooManyRequests))?;
    let source = Source::open(call).await?;
    // Dropped with this call, when its client goes.
    let wanted = Arc::new(());
    let is_wanted = Arc::downgrade(&wanted);
    let build = move || {
        let goes_on = || is_wanted.strong_count() > 0 && !api.node.is_refusing();
        let room = spool::Room::of(&api.node.config);
        let mut built = file::build(&source, &room, &goes_on);
        for _ in 0..OVERTAKEN_MAX {
            // Compaction went past what was being read, which happens to readers of another node's replica alone.
            match built {
                Err(status) if status.code() == Code::OutOfRange => built = file::build(&source, &room, &goes_on),
                _ => break,
            }
        }
        // The turn is over when the file is gone.
        built.map(|built| (built, turn))
    };
    let ((file, bytes), turn) = tasks::blocking(build).await?;
    let (send, answers) = mpsc::channel(READ_BYTES / BLOB_BYTES);
    tasks::spawn("snapshot-stream", async move {
        if let Err(status) = send_all(file, bytes, &send).await {
            // Who is gone hears nothing of it.
            let _ = send.try_send(Err(status));
        }
        drop(turn);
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
            give(to, blob, left).await?;
        }
    }
    give(to, digest.finalize().to_vec().into(), 0).await
}

async fn give(to: &Sender<Result<SnapshotResponse, Status>>, blob: Bytes, remaining_bytes: u64) -> Result<(), Status> {
    let answer = SnapshotResponse { remaining_bytes, blob, ..SnapshotResponse::default() };
    match tokio::time::timeout(PATIENCE, to.send(Ok(answer))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(Status::cancelled("the client disconnected")),
        Err(_) => Err(Status::deadline_exceeded("the client has stopped reading")),
    }
}
