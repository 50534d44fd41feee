//! Cuts batches into parts, and sends those to their shards: in order for each shard, and several shards at a time.
//!
//! A shard answers a part once the one before it is durable. So a sender keeps each shard's latest part, and sends it again if a new
//! leader lacks it.

use crate::Error;
use crate::connection::Connection;
use api::LoadedShard;
use cluster::RestoreMessage;
use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use storage::{Batch, Op};

/// A part is closed at this size, and becomes one log entry. A single record may exceed it.
const PART_BYTES: usize = 2 << 20;
/// What a deleted range counts for in a part. A replica holds all the keys in a part's ranges in memory while it applies them.
const RANGE_WEIGHT: usize = 64 << 10;
/// The open parts of all shards together. Beyond this the largest is closed.
const OPEN_BYTES_MAX: usize = 16 << 20;
const SENDERS: usize = 4;
/// The parts that wait for each sender, and keep its shards busy while the next objects are fetched.
const QUEUED_PARTS: usize = 3;
/// The parts that a sender keeps because they may not be durable, in bytes.
const UNCONFIRMED_BYTES_MAX: usize = 5 * PART_BYTES;

/// A framed part.
struct Part {
    shard: u32,
    number: u64,
    body: Vec<u8>,
    is_redacted: bool,
}

/// A shard's open part.
#[derive(Default)]
struct Open {
    sender: usize,
    number: u64,
    body: Vec<u8>,
    weight: usize,
    is_redacted: bool,
}

/// Takes the batches of all shards.
pub struct Loader {
    shards: BTreeMap<u32, Open>,
    open_bytes: usize,
    senders: Vec<SyncSender<Part>>,
}

fn weight(op: &Op) -> usize {
    match op {
        Op::Put(key, value) => key.len() + value.len(),
        Op::Delete(key) => key.len(),
        Op::DeleteRange(start, end) => start.len() + end.len() + RANGE_WEIGHT,
    }
}

impl Loader {
    /// Loads what `feed` adds, and returns when all of it is durable.
    pub fn run(
        connection: &Connection<'_>,
        shards: impl Iterator<Item = u32>,
        feed: impl FnOnce(&mut Loader) -> Result<(), Error>,
    ) -> Result<Vec<LoadedShard>, Error> {
        Loader::resume(connection, shards.map(|id| LoadedShard { id, parts: 0 }), feed)
    }

    /// As [`Loader::run`], for shards that have parts already.
    pub fn resume(
        connection: &Connection<'_>,
        shards: impl Iterator<Item = LoadedShard>,
        feed: impl FnOnce(&mut Loader) -> Result<(), Error>,
    ) -> Result<Vec<LoadedShard>, Error> {
        thread::scope(|scope| {
            let spawn = |_| {
                let (sender, parts) = mpsc::sync_channel(QUEUED_PARTS);
                (sender, scope.spawn(move || send_all(connection, &parts)))
            };
            let (senders, threads): (Vec<_>, Vec<_>) = (0..SENDERS).map(spawn).unzip();
            let open =
                |(at, LoadedShard { id, parts })| (id, Open { sender: at % SENDERS, number: parts, ..Open::default() });
            let mut loader = Loader { shards: shards.enumerate().map(open).collect(), open_bytes: 0, senders };
            let fed = feed(&mut loader).and_then(|()| loader.close_all());
            drop(loader);
            // A sender's error is the cause of the loader's.
            for thread in threads {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            fed
        })
    }

    /// Adds a shard's next batch. It may be cut anywhere, because nobody sees the states in between.
    pub fn add(&mut self, shard: u32, mut batch: Batch) -> Result<(), Error> {
        while !batch.is_empty() {
            let open = self.shards.get_mut(&shard).expect("the loader was given every shard");
            let fitting = batch.ops.iter().take_while(|op| {
                let fits = open.weight == 0 || open.weight + weight(op) <= PART_BYTES;
                open.weight += if fits { weight(op).max(1) } else { 0 };
                fits
            });
            let count = fitting.count();
            let rest = Batch { ops: batch.ops.split_off(count) };
            let before = open.body.len();
            // Growing by doubling would copy a large part, and take twice its memory.
            if open.weight >= PART_BYTES / 4 {
                open.body.reserve_exact((PART_BYTES + PART_BYTES / 8).saturating_sub(before));
            }
            if count > 0 {
                open.body.resize(before.max(RestoreMessage::PART_HEADER_BYTES), 0);
                batch.encode(&mut open.body);
            }
            self.open_bytes += open.body.len() - before;
            if !rest.is_empty() || open.weight >= PART_BYTES {
                self.close(shard)?;
            }
            batch = rest;
        }
        self.limit_open_parts()
    }

    /// Adds a log entry that lacks its derived records. The shard derives them from whole entries, so it is never cut.
    pub fn add_redacted(&mut self, shard: u32, entry: &Batch) -> Result<(), Error> {
        let entry_weight: usize = entry.ops.iter().map(weight).sum();
        if self.shards[&shard].weight + entry_weight > PART_BYTES {
            self.close(shard)?;
        }
        let open = self.shards.get_mut(&shard).expect("the loader was given every shard");
        let before = open.body.len();
        open.body.resize(before.max(RestoreMessage::PART_HEADER_BYTES), 0);
        entry.encode(&mut open.body);
        (open.weight, open.is_redacted) = (open.weight + entry_weight, true);
        self.open_bytes += open.body.len() - before;
        self.limit_open_parts()
    }

    fn limit_open_parts(&mut self) -> Result<(), Error> {
        while self.open_bytes > OPEN_BYTES_MAX
            && let Some((&largest, _)) = self.shards.iter().max_by_key(|(_, open)| open.body.len())
        {
            self.close(largest)?;
        }
        Ok(())
    }

    fn close(&mut self, shard: u32) -> Result<(), Error> {
        let Some(open) = self.shards.get_mut(&shard).filter(|open| !open.body.is_empty()) else { return Ok(()) };
        let part =
            Part { shard, number: open.number, body: std::mem::take(&mut open.body), is_redacted: open.is_redacted };
        (open.number, open.weight) = (open.number + 1, 0);
        self.open_bytes -= part.body.len();
        self.senders[open.sender].send(part).map_err(|_| Error::Failed("a sender has stopped".to_owned()))
    }

    fn close_all(&mut self) -> Result<Vec<LoadedShard>, Error> {
        Vec::from_iter(self.shards.keys().copied()).into_iter().try_for_each(|shard| self.close(shard))?;
        Ok(self.shards.iter().map(|(id, open)| LoadedShard { id: *id, parts: open.number }).collect())
    }
}

fn send_all(connection: &Connection<'_>, parts: &Receiver<Part>) -> Result<(), Error> {
    let mut unconfirmed: VecDeque<Part> = VecDeque::new();
    for mut part in parts {
        let flag = if part.is_redacted { RestoreMessage::REDACTED } else { 0 };
        RestoreMessage::frame_part(part.number | flag, &mut part.body);
        let previous =
            unconfirmed.iter().position(|sent| sent.shard == part.shard).and_then(|at| unconfirmed.remove(at));
        deliver(connection, &part, previous.as_ref(), part.number + 1)?;
        unconfirmed.push_back(part);
        while unconfirmed.iter().map(|part| part.body.len()).sum::<usize>() > UNCONFIRMED_BYTES_MAX
            && let Some(oldest) = unconfirmed.pop_front()
        {
            confirm(connection, &oldest)?;
        }
    }
    unconfirmed.iter().try_for_each(|part| confirm(connection, part))
}

/// Waits until a part is durable, by sending an empty one behind it.
fn confirm(connection: &Connection<'_>, part: &Part) -> Result<(), Error> {
    let body = vec![0; RestoreMessage::PART_HEADER_BYTES];
    let mut empty = Part { shard: part.shard, number: part.number + 1, body, is_redacted: false };
    RestoreMessage::frame_part(empty.number, &mut empty.body);
    deliver(connection, &empty, Some(part), empty.number)
}

/// Sends a part until the shard asks for part `wanted`.
fn deliver(connection: &Connection<'_>, part: &Part, previous: Option<&Part>, wanted: u64) -> Result<(), Error> {
    let send =
        |part: &Part| connection.call(Some(part.shard), |client| client.load_restore_part(part.shard, &part.body));
    loop {
        let next = send(part)?.next_part;
        if next == wanted {
            return Ok(());
        }
        // The shard has waited for the part before, and can take this one now.
        if next == part.number {
            continue;
        }
        let lost = || {
            Error::Failed(format!("shard {} asks for part {next} instead of {wanted}: it has lost data", part.shard))
        };
        send(previous.filter(|previous| previous.number == next).ok_or_else(lost)?)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn parts_are_bounded_and_keep_the_order_of_their_changes() {
        let (sender, parts) = mpsc::sync_channel(100);
        let mut loader = Loader { shards: [(7, Open::default())].into(), open_bytes: 0, senders: vec![sender] };
        let put = |number: u8, bytes| Op::Put(Bytes::from(vec![0x10, number]), Bytes::from(vec![number; bytes]));
        let mut ops: Vec<Op> = (0..9).map(|number| put(number, PART_BYTES / 4)).collect();
        ops.push(put(9, 2 * PART_BYTES));
        ops.extend((0..40).map(|_| Op::DeleteRange("a".into(), "b".into())));
        for batch in ops.chunks(7) {
            loader.add(7, Batch { ops: batch.to_vec() }).unwrap();
        }
        assert_eq!((loader.close_all().unwrap()[0].parts, loader.open_bytes), (6, 0));

        let decode = |part: Part| Bytes::from(part.body).slice(RestoreMessage::PART_HEADER_BYTES..);
        let sent: Vec<_> =
            parts.try_iter().map(|part| state::restore::decode_part(decode(part)).unwrap().ops).collect();
        assert_eq!(sent.iter().map(Vec::len).collect::<Vec<_>>(), [3, 3, 3, 1, 31, 9]);
        assert!(sent.concat() == ops);
    }
}
