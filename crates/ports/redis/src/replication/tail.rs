//! The tasks of a stream: one reads each shard's log, and one supervises them.

use super::logs::{Entries, LogRequest, ReadLog};
use super::stream::Stream;
use bytes::Bytes;
use futures_util::future::join_all;
use host::{clock, tasks};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::source::Lack;
use tokio::time::{Instant, sleep};

/// How often the supervisor looks for new shards, and a tail for room or its turn.
const POLL: Duration = Duration::from_millis(20);
/// The pause after a read that reached the log's end, in which entries gather.
const GATHER: Duration = Duration::from_millis(25);
/// How often the logs of all replicas are held anew, for the event of a failover.
const HOLD_INTERVAL: Duration = Duration::from_secs(1);
const HOLD_LIMIT: Duration = Duration::from_millis(500);
const READ_LIMIT: Duration = Duration::from_secs(10);
/// A stream ends when some slots have been unreadable for this long.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// How long a stream waits for its replica to come back.
const DETACHED_MAX: Duration = Duration::from_secs(60);
/// A replica hangs up on a silent master.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING: Bytes = Bytes::from_static(b"*1\r\n$4\r\nPING\r\n");

/// Starts a tail for each shard, keeps the logs and the replica's link alive, and ends a stream that cannot go on.
pub(super) async fn supervise(stream: Arc<Stream>) {
    let (mut started, mut held_version) = (BTreeSet::new(), 0);
    let [mut whole_at, mut held_at, mut pinged_at] = [Instant::now(); 3];
    while stream.check().is_ok() {
        let (shards, is_whole) = stream.followed();
        for shard in shards.into_iter().filter(|shard| started.insert(*shard)) {
            tasks::spawn("replication", tail(stream.clone(), shard));
        }
        if is_whole || !stream.has_room() {
            whole_at = Instant::now();
        }
        let version = stream.node.shared.table().map.version;
        if held_at.elapsed() > HOLD_INTERVAL || version != held_version {
            (held_at, held_version) = (Instant::now(), version);
            stream.note_milestone();
            let stream = stream.clone();
            tasks::spawn("replication", async move { hold_logs(&stream).await });
        }
        if pinged_at.elapsed() > PING_INTERVAL {
            pinged_at = Instant::now();
            stream.append(PING);
        }
        if whole_at.elapsed() > OUTAGE_MAX {
            stream.end("some slots have not reached their new shard");
        } else if stream.node.memory.is_critical() {
            stream.end("the node is short of memory");
        } else if stream.detached_for().is_some_and(|time| time > DETACHED_MAX) {
            stream.end("it has been away for too long");
        }
        sleep(POLL).await;
    }
}

/// Asks all replicas of the namespace's shards to keep the entries that the stream lacks.
pub(super) async fn hold_logs(stream: &Stream) {
    let holders = {
        let mut holders = stream.holders.lock();
        holders.update(&stream.node.shared.table().map, stream.namespace, clock::now());
        holders.all()
    };
    let requests = holders.into_iter().filter(|(shard, _)| !stream.has_finished(*shard)).map(|(shard, holder)| {
        (holder, LogRequest { reader: stream.reader, shard, after: stream.position(shard), reads: false })
    });
    let calls = &stream.node.calls;
    let holds: Vec<_> = requests
        .map(|(to, request)| async move { calls.call_node(to, &ReadLog, &request, HOLD_LIMIT).await })
        .collect();
    join_all(holds).await;
}

/// Translates a shard's entries until it has given up its slots.
async fn tail(stream: Arc<Stream>, shard: ShardId) {
    let mut answered_at = Instant::now();
    while stream.followed().0.contains(&shard) {
        if !stream.has_room() {
            answered_at = Instant::now();
            sleep(POLL).await;
            continue;
        }
        match read(&stream, shard).await {
            Ok((entries, current_at)) => {
                let is_current = entries.is_current;
                translate(&stream, shard, entries, current_at).await;
                answered_at = Instant::now();
                if is_current {
                    sleep(GATHER).await;
                }
            }
            Err(Lack::Gone) => stream.end(format!("no log of shard {} has the changes that it lacks", shard.0)),
            Err(_) if answered_at.elapsed() > OUTAGE_MAX => stream.end(format!("shard {} is not available", shard.0)),
            Err(_) => sleep(POLL).await,
        }
    }
}

/// The next entries, from the leader if it has them, and when they were its last.
async fn read(stream: &Stream, shard: ShardId) -> Result<(Entries, Option<Mono>), Lack> {
    let (table, after) = (stream.node.shared.table(), stream.position(shard));
    let (leader, replicas) = match table.map.shards.get(&shard.0) {
        Some(record) => {
            let leader = table.shards.get(&shard).and_then(|handle| handle.leader());
            (leader, record.replicas.iter().copied().map(NodeId).collect())
        }
        None if table.map.is_gone(shard) => (None, stream.holders.lock().of_removed(shard, &table.map)),
        // This node's map does not have the new shard of a split yet.
        None => return Err(Lack::Behind),
    };
    let holders = Vec::from_iter(leader.into_iter().chain(replicas.into_iter().filter(|id| Some(*id) != leader)));
    let (request, mut is_gone) = (LogRequest { reader: stream.reader, shard, after, reads: true }, true);
    for holder in holders {
        let (asked_at, is_leader) = (clock::now(), Some(holder) == leader);
        match stream.node.calls.call_node(holder, &ReadLog, &request, READ_LIMIT).await {
            // A follower without news may be cut off.
            Some(Ok(entries)) if is_leader || Some(entries.last) != after => {
                let current_at = (is_leader && entries.is_current).then_some(asked_at);
                return Ok((entries, current_at));
            }
            answer => is_gone &= answer == Some(Err(Lack::Gone)),
        }
    }
    Err(if is_gone { Lack::Gone } else { Lack::Behind })
}

/// Waits for its turn where the entries take over another shard's slots.
async fn translate(stream: &Arc<Stream>, shard: ShardId, mut entries: Entries, current_at: Option<Mono>) {
    let mut began = Instant::now();
    loop {
        let translating = stream.clone();
        let work = move || {
            translating.translate(shard, &mut entries, current_at);
            entries
        };
        entries = tasks::blocking(work).await;
        if !stream.has_room() {
            began = Instant::now();
        } else if began.elapsed() > OUTAGE_MAX && !entries.batches.is_empty() {
            stream.end(format!("shard {} has taken slots that another still has", shard.0));
        }
        if entries.batches.is_empty() || stream.check().is_err() {
            return;
        }
        sleep(POLL).await;
    }
}
