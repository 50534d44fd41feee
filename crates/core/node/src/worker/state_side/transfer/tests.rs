use super::copy::Work;
use super::*;
use command::SlotRange;
use consensus::{Membership, MessageKind};
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::Rng;
use storage::{Batch, MemEngine, Op, Replica, Store, StoreOptions};

const SHARD: ShardId = ShardId(1);
const KEYS: usize = 500;
const VALUE_BYTES: usize = 100;
const STEP: Duration = Duration::from_millis(20);
const CONFIG: TransferConfig = TransferConfig {
    chunk_bytes: 1_000,
    window_chunks: 8,
    bytes_per_second: 1 << 30,
    retry: Duration::from_secs(1),
    offer: Duration::from_secs(3),
    idle: Duration::from_secs(30),
};

/// One of the two nodes.
struct End {
    id: NodeId,
    transfers: Transfers,
    replica: Arc<Replica>,
    /// Entries that the replica holds.
    held: u64,
}

fn end(id: u64, config: TransferConfig) -> End {
    let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
    let replica = store.create_replica(SHARD, Applied::default()).unwrap();
    End { id: NodeId(id), transfers: Transfers::new(NodeId(id), config, id * 1_000), replica, held: 0 }
}

/// The result of a transfer between two nodes.
struct Story {
    /// From node 1 to node 2.
    ends: [End; 2],
    /// Simulated time until nothing happened any more.
    took: Duration,
    /// The most bytes that were sent and not yet written.
    under_way_max: usize,
    installed: bool,
}

/// How the link treats chunks.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Good,
    /// It loses one in ten.
    Lossy,
    /// Every other one is late by a step.
    Uneven,
    /// It repeats the offer after the receiver has cancelled the transfer during its first write.
    Repeating,
}

/// Sends a snapshot. A read or write takes a step of the clock.
fn story(config: TransferConfig, link: Link) -> Story {
    let mut ends = [end(1, CONFIG), end(2, config)];
    let ops = (0..KEYS).map(|n| Op::Put(format!("{n:05}").into(), vec![b'v'; VALUE_BYTES].into())).collect();
    let at = Applied { index: 100, term: 1, ..Applied::default() };
    ends[0].replica.apply(&[Batch { ops }], at).unwrap();
    let (mut now, mut rng, mut out) = (Mono(1_000_000_000), Rng::new(7), Vec::<StateOutput<()>>::new());
    let began = now;

    let meta = SnapshotMeta { index: 100, term: 1, membership: Membership::of_voters([NodeId(1), NodeId(2)]) };
    ends[0].transfers.offer(SHARD, NodeId(2), ends[0].replica.snapshot().unwrap(), meta, now);
    ends[0].transfers.announce(
        SHARD,
        Box::new(Message::new(MessageKind::Snapshot, NodeId(1), NodeId(2), 1)),
        now,
        &mut out,
    );
    let mut queue: VecDeque<(usize, StateOutput<()>)> = out.drain(..).map(|output| (0, output)).collect();

    let offer = queue
        .iter()
        .find_map(|(_, output)| if let StateOutput::Send(_, offer) = output { Some(offer.clone()) } else { None });
    let mut repeated = offer.filter(|_| link == Link::Repeating);

    let (mut under_way_max, mut installed) = (0_usize, false);
    while !installed && now.since(began) < Duration::from_secs(120) {
        now = now + STEP;
        for (at, end) in ends.iter_mut().enumerate() {
            end.transfers.tick(now, &mut out);
            queue.extend(out.drain(..).map(|output| (at, output)));
        }
        // Tasks of this step end with the next one.
        for (at, output) in std::mem::take(&mut queue) {
            let other = 1 - at;
            match output {
                StateOutput::Copy(task) => {
                    if let Some(offer) = repeated.take_if(|_| matches!(task.work, Work::Write { .. })) {
                        ends[at].transfers.cancel(SHARD);
                        ends[at].hear(NodeId(1), offer, now, &mut out);
                    }
                    let End { transfers, held, .. } = &mut ends[at];
                    installed |= transfers.copied(task.run(), *held, now, &mut out).unwrap();
                    queue.extend(out.drain(..).map(|output| (at, output)));
                }
                StateOutput::Send(_, message) => {
                    let is_data = matches!(message, PeerMessage::SnapshotData { .. });
                    if is_data && link == Link::Uneven && rng.one_in(2) {
                        queue.push_back((at, StateOutput::Send(ends[other].id, message)));
                    } else if !(is_data && link == Link::Lossy && rng.one_in(10)) {
                        let from = ends[at].id;
                        ends[other].hear(from, message, now, &mut out);
                        queue.extend(out.drain(..).map(|output| (other, output)));
                    }
                }
                _ => {}
            }
        }
        let bytes: usize = ends[0].transfers.outgoing.values().map(Outgoing::bytes_under_way).sum();
        under_way_max = under_way_max.max(bytes);
    }
    Story { ends, took: now.since(began), under_way_max, installed }
}

impl End {
    fn hear_all(&mut self, from: NodeId, outputs: Vec<StateOutput<()>>, now: Mono) -> Vec<StateOutput<()>> {
        let mut out = Vec::new();
        for output in outputs {
            if let StateOutput::Send(_, message) = output {
                self.hear(from, message, now, &mut out);
            }
        }
        out
    }

    fn hear(&mut self, from: NodeId, message: PeerMessage, now: Mono, out: &mut Vec<StateOutput<()>>) {
        let End { transfers, replica, held, .. } = self;
        match message {
            PeerMessage::SnapshotOffer { id, meta, stamp_ms, message, .. } => {
                let applied = Applied { index: meta.index, term: meta.term, stamp_ms, ..Applied::default() };
                let local = Local::of(replica).unwrap();
                transfers.offered(from, id, applied, message, &local, *held, now, out).unwrap();
            }
            PeerMessage::SnapshotFetch { shard, id, after, max_bytes } => {
                transfers.fetch(from, shard, id, after, max_bytes, now, out);
            }
            PeerMessage::SnapshotData { shard, id, after, chunk } => {
                transfers.received(from, shard, id, after.as_ref(), chunk, *held, now, out);
            }
            PeerMessage::SnapshotDone { shard, id, node, installed } => transfers.done(shard, id, node, installed, out),
            other => panic!("{other:?}"),
        }
    }
}

impl Story {
    fn assert_intact(&self) {
        assert!(self.installed, "{:?}", self.took);
        let [sender, receiver] = self.ends.each_ref().map(|end| end.replica.snapshot().unwrap().checksum().unwrap());
        assert_eq!(sender, receiver);
    }
}

/// With one chunk at a time each would take four steps: asking, reading, sending and writing.
#[test]
fn several_chunks_are_under_way_and_no_more_than_the_window() {
    let story = story(CONFIG, Link::Good);
    story.assert_intact();
    let chunks = KEYS * (VALUE_BYTES + 5) / CONFIG.chunk_bytes as usize;
    assert!(story.took < STEP * 2 * chunks as u32, "{:?} for {chunks} chunks", story.took);
    assert!(story.under_way_max > 2 * CONFIG.chunk_bytes as usize);
    assert!(story.under_way_max <= (CONFIG.window_chunks * CONFIG.chunk_bytes) as usize);
}

#[test]
fn a_write_of_a_cancelled_transfer_stays_out_of_its_repetition() {
    story(CONFIG, Link::Repeating).assert_intact();
}

#[test]
fn what_gets_lost_is_sent_again() {
    story(CONFIG, Link::Lossy).assert_intact();
}

#[test]
fn what_overtakes_is_not_sent_again() {
    let story = story(CONFIG, Link::Uneven);
    story.assert_intact();
    assert!(story.took < CONFIG.retry * 3, "{:?}", story.took);
}

/// As receivers of an earlier version ask.
#[test]
fn a_receiver_that_takes_one_chunk_gets_one() {
    let story = story(TransferConfig { window_chunks: 1, ..CONFIG }, Link::Good);
    story.assert_intact();
    assert!(story.under_way_max <= CONFIG.chunk_bytes as usize);
}

#[test]
fn a_receiver_keeps_to_its_rate() {
    let bytes_per_second = 10_000;
    let story = story(TransferConfig { bytes_per_second, ..CONFIG }, Link::Good);
    story.assert_intact();
    let bytes = KEYS * (VALUE_BYTES + 5);
    assert!(story.took > Duration::from_secs(bytes as u64 / bytes_per_second) * 9 / 10, "{:?}", story.took);
}

/// Node 1 and node 2, after node 2's first fetch. The chunks are lost.
fn interrupted(now: Mono) -> [End; 2] {
    let [mut sender, mut receiver] = [end(1, CONFIG), end(2, CONFIG)];
    let meta = SnapshotMeta { index: 100, term: 1, membership: Membership::of_voters([sender.id, receiver.id]) };
    let message = Box::new(Message::new(MessageKind::Snapshot, sender.id, receiver.id, 1));
    let mut offer = Vec::new();
    sender.transfers.offer(SHARD, receiver.id, sender.replica.snapshot().unwrap(), meta, now);
    sender.transfers.announce(SHARD, message, now, &mut offer);
    let fetch = receiver.hear_all(sender.id, offer, now);
    sender.hear_all(receiver.id, fetch, now);
    [sender, receiver]
}

/// The messages of the sender's ticks in the time after `now`.
fn probes(sender: &mut End, now: Mono, time: Duration) -> Vec<StateOutput<()>> {
    let mut out = Vec::new();
    (1..=time.div_duration_f64(STEP) as u32).for_each(|step| sender.transfers.tick(now + STEP * step, &mut out));
    out
}

#[test]
fn a_restarted_receiver_ends_the_transfer_at_the_first_probe() {
    let now = Mono(1_000_000_000);
    let [mut sender, _] = interrupted(now);
    let mut restarted = end(2, CONFIG);
    let sent = probes(&mut sender, now, CONFIG.retry + STEP);
    let answers = restarted.hear_all(sender.id, sent, now);
    let out = sender.hear_all(restarted.id, answers, now);
    let is_failure =
        matches!(out[..], [StateOutput::Consensus(ConsensusInput::SnapshotReported { installed: false, .. })]);
    assert!(is_failure && sender.transfers.outgoing.is_empty(), "{out:?}");
}

#[test]
fn probes_leave_a_slow_transfer_alone() {
    let now = Mono(1_000_000_000);
    let [mut sender, mut receiver] = interrupted(now);
    let sent = probes(&mut sender, now, (CONFIG.retry + STEP) * 10);
    assert_eq!(sent.len(), 10, "{sent:?}");
    assert!(receiver.hear_all(sender.id, sent, now).is_empty());
    assert_eq!((sender.transfers.outgoing.len(), receiver.transfers.incoming.len()), (1, 1));
}

#[test]
fn a_worker_receives_a_few_snapshots_at_a_time() {
    let mut receiver = end(2, CONFIG);
    let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
    let (now, mut out) = (Mono(1_000_000_000), Vec::<StateOutput<()>>::new());
    for shard in (0..2 * INCOMING_MAX as u32).map(ShardId) {
        let local = Local::of(&store.create_replica(shard, Applied::default()).unwrap()).unwrap();
        let applied = Applied { index: 100, term: 1, ..Applied::default() };
        let message = Box::new(Message::new(MessageKind::Snapshot, NodeId(1), NodeId(2), 1));
        let id = SnapshotId(u64::from(shard.0));
        receiver.transfers.offered(NodeId(1), id, applied, message, &local, 0, now, &mut out).unwrap();
    }
    assert_eq!(out.len(), INCOMING_MAX, "{out:?}");
    // A dead sender does not block other transfers for long.
    out.clear();
    receiver.transfers.tick(now + CONFIG.retry * (UNREACHABLE_RETRIES + 1), &mut out);
    assert_eq!(out.len(), 2 * INCOMING_MAX, "{out:?}");
}

/// Readers combine the two, even before the worker learns that the replica was replaced.
#[test]
fn the_directory_is_replaced_with_the_state() {
    let replica = end(2, CONFIG).replica;
    let Local { directory, .. } = Local::of(&replica).unwrap();
    let slots = SlotRange { start: 7, end: 99 };
    let Batch { ops } = state::split::open(&replica.read(), slots).unwrap();
    let pair = |op| if let Op::Put(key, value) = op { Some((key, value)) } else { None };
    let chunks = vec![ops.into_iter().filter_map(pair).collect()];
    let install = replica.begin_install(Applied { index: 100, term: 1, ..Applied::default() }).unwrap();
    assert_eq!(directory.held(), None);
    let work = Work::Install { install, chunks, directory: directory.clone() };
    let _ = CopyTask { shard: SHARD, peer: NodeId(1), id: SnapshotId(1), work }.run();
    assert_eq!((replica.applied().index, directory.held()), (100, Some(slots)));
}
