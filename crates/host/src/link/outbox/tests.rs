use super::*;
use crate::link::Peers;
use crate::net::{SharedStream, Stream};
use bytes::Bytes;
use cluster::{Eligibility, Request, SnapshotChunk, SnapshotId, Work};
use command::{Command, Reply, SessionId};
use consensus::{Entry, EntryKind, Message};
use protocol::peer::{Link, PROTOCOL_VERSION, encode_for};
use stdx::{NodeId, ShardId};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

const TO: NodeId = NodeId(2);

fn peers(limit: usize) -> Peers {
    let peers = Peers::new(limit, Arc::default());
    peers.set_peers(&BTreeSet::from([TO]));
    peers
}

fn heartbeat() -> PeerMessage {
    let eligibility = Eligibility::Eligible;
    PeerMessage::Liveness {
        sent_at: 1,
        echo: 0,
        marks: Default::default(),
        clocks: None,
        leading: Vec::new(),
        full: true,
        map_version: 1,
        users_version: 0,
        eligibility,
        held_us: None,
        health_sample: None,
        omits_round_trips: false,
    }
}

fn append(bytes: usize) -> PeerMessage {
    let entry = Entry { index: 1, term: 1, kind: EntryKind::Normal, data: vec![0; bytes].into() };
    let message = Message { entries: vec![entry], ..Message::new(MessageKind::Append, NodeId(1), TO, 1) };
    PeerMessage::Raft { shard: ShardId(1), message: message.into() }
}

fn request(id: u64, bytes: usize) -> PeerMessage {
    let words = [Bytes::from_static(b"set"), Bytes::from_static(b"k"), vec![0; bytes].into()];
    let request = Request {
        shard: ShardId(1),
        session: SessionId::default(),
        db: 0,
        resp: 2,
        timeout_ms: 1,
        freshness: cluster::Freshness::Latest,
        principal: cluster::Principal::Client,
        forwarding: None,
        work: Work::Single(Command::parse(words.into_iter().collect()).unwrap()),
    };
    PeerMessage::Forward { id, request: request.into() }
}

fn answer(id: u64, bytes: usize) -> PeerMessage {
    PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(Reply::Bulk(vec![0; bytes].into()), 0) }
}

fn chunk(bytes: usize) -> PeerMessage {
    let chunk = SnapshotChunk { pairs: vec![(Bytes::new(), vec![0; bytes].into())], checksum: 0, last: false };
    PeerMessage::SnapshotData { shard: ShardId(1), id: SnapshotId(1), after: None, chunk }
}

/// Sends messages over a link that is up, and takes one batch. Returns a letter for each message in it, the refused
/// IDs, and the number dropped.
fn check(limit: usize, mut messages: Vec<PeerMessage>) -> (String, Vec<u64>, u64) {
    let peers = peers(limit);
    let outbox = peers.outboxes()[&TO].clone();
    outbox.set_up(true);
    let refused = peers.send_all(TO, &mut messages);
    let mut out = Vec::new();
    outbox.queue.lock().take(&mut out);
    let letter = |message: &PeerMessage| match message {
        PeerMessage::Liveness { .. } => 'l',
        PeerMessage::Raft { .. } => 'r',
        PeerMessage::Forward { .. } => 'f',
        PeerMessage::ForwardReply { outcome: ForwardedReply::Done(..), .. } => 'a',
        PeerMessage::ForwardReply { .. } => 'u',
        PeerMessage::SnapshotData { .. } => 's',
        other => panic!("{other:?}"),
    };
    (out.iter().map(letter).collect(), refused, outbox.dropped())
}

/// The link's task does not run here, so the first bytes to arrive were written by the sender.
#[tokio::test]
async fn a_sender_writes_until_the_connection_is_full_and_the_rest_follows_in_order() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let writer = TcpStream::connect(address).await.unwrap();
    let (mut reader, _) = listener.accept().await.unwrap();
    writer.writable().await.unwrap();
    let writer = SharedStream::new(Stream::plain(writer, address));
    let outbox = Outbox::new(usize::MAX, &Arc::default());
    outbox.set_up(true);
    outbox.return_wire(Wire::new(writer, PROTOCOL_VERSION, Link::Fast).into());
    let (mut cx, mut out) = (Context::from_waker(Waker::noop()), Vec::new());
    let (mut expected, mut rounds) = (Vec::new(), 0);
    let mut send = || {
        rounds += 1;
        encode_for(&mut expected, &append(50_000 + rounds), PROTOCOL_VERSION, Link::Fast).unwrap();
        outbox.send_round(&mut vec![append(50_000 + rounds)]);
    };
    send();
    assert!(outbox.poll(&mut cx, &mut out).is_pending(), "there is nothing for the task");
    while !outbox.queue.lock().has_work() {
        send();
    }
    send();
    let Poll::Ready(Some(mut wire)) = outbox.poll(&mut cx, &mut out) else { panic!("the task is to go on") };
    assert_eq!(out.len(), 1, "the last round waits behind the one that was begun");
    wire.write(&out);
    let mut arrived = vec![0; expected.len()];
    let (flushed, read) = tokio::join!(wire.flush(), reader.read_exact(&mut arrived));
    assert!(flushed.is_ok() && read.is_ok() && arrived == expected);
}

#[test]
fn messages_are_dropped_while_the_link_is_down() {
    let peers = peers(10_000);
    peers.send(TO, heartbeat());
    let outbox = peers.outboxes()[&TO].clone();
    assert_eq!(outbox.dropped(), 1);
    outbox.set_up(true);
    let mut out = Vec::new();
    outbox.queue.lock().take(&mut out);
    assert!(out.is_empty());
}

#[test]
fn heartbeats_overtake_earlier_messages() {
    let messages = vec![chunk(1000), request(1, 10), append(10), chunk(1000), answer(2, 10), heartbeat()];
    assert_eq!(check(1 << 20, messages), ("lrfas".to_owned(), vec![], 0), "one chunk in a batch");
}

#[test]
fn small_answers_and_requests_overtake_large_answers() {
    let messages = vec![answer(1, 1 << 20), answer(2, 1 << 20), request(3, 10), answer(4, 10)];
    assert_eq!(check(1 << 30, messages), ("faa".to_owned(), vec![], 0), "the batch ends with the first large answer");
}

#[test]
fn clients_cannot_crowd_out_consensus() {
    let mut messages: Vec<_> = (0..100).map(|id| request(id, 1000)).collect();
    messages.extend([append(1000), heartbeat()]);
    let (batch, refused, dropped) = check(10_000, messages);
    assert_eq!(batch, "lrfffffffff");
    assert_eq!((refused, dropped), ((9..100).collect(), 0));
}

#[test]
fn a_full_entries_lane_drops_the_oldest() {
    let (batch, _, dropped) = check(3_000, vec![append(900), append(900), append(900), append(900), heartbeat()]);
    assert_eq!((batch.as_str(), dropped), ("lrr", 2));
}

#[test]
fn a_full_invalidations_lane_collapses_into_a_flush() {
    let change = |key: &str| {
        let keys = ChangedKeys::Listed(vec![(Bytes::copy_from_slice(key.as_bytes()), SessionId::default())]);
        PeerMessage::Changed(Changes { namespace: 1, keys })
    };
    let peers = peers(300);
    let outbox = peers.outboxes()[&TO].clone();
    outbox.set_up(true);
    peers.send_all(TO, &mut ["a", "b", "c", "d", "e"].map(change).into());
    let mut out = Vec::new();
    outbox.queue.lock().take(&mut out);
    let told: Vec<_> =
        out.iter().map(|m| matches!(m, PeerMessage::Changed(c) if c.keys == ChangedKeys::Unknown)).collect();
    assert_eq!((told, outbox.dropped()), (vec![true, false], 4));
}

#[test]
fn answers_are_kept_and_large_ones_become_faults() {
    let messages = vec![answer(1, 9_800), answer(2, 9_000), answer(3, 100), request(4, 10)];
    assert_eq!(check(10_000, messages), ("aua".to_owned(), vec![4], 0));
}

#[test]
fn one_entry_or_answer_above_the_limit_is_sent() {
    assert_eq!(check(3_000, vec![append(900), append(5_000), append(900)]), ("rrr".to_owned(), Vec::new(), 0));
    assert_eq!(check(3_000, vec![answer(1, 5_000), answer(2, 5_000)]).0, "au");
}

/// The test polls by hand, so a yield shows as `Pending`.
#[tokio::test]
async fn requests_let_ready_connections_go_first_and_heartbeats_do_not() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let writer = SharedStream::new(Stream::plain(TcpStream::connect(address).await.unwrap(), address));
    let outbox = Outbox::new(usize::MAX, &Arc::default());
    outbox.set_up(true);
    let mut cx = Context::from_waker(Waker::noop());
    for (first, batch_len) in [(vec![request(1, 1)], 2), (vec![request(1, 1), heartbeat()], 2), (vec![append(1)], 1)] {
        outbox.return_wire(Wire::new(writer.clone(), PROTOCOL_VERSION, Link::Fast).into());
        outbox.send(first.into_iter());
        let mut out = Vec::new();
        let mut batch = Box::pin(outbox.next_batch(&mut out));
        if batch.as_mut().poll(&mut cx).is_pending() {
            outbox.send([request(2, 1)].into_iter());
            assert!(batch.as_mut().await.is_some());
        }
        drop(batch);
        assert_eq!(out.len(), batch_len);
    }
    // Each turn of the runtime brings one more request.
    outbox.return_wire(Wire::new(writer, PROTOCOL_VERSION, Link::Fast).into());
    let mut out = Vec::new();
    let mut batch = Box::pin(outbox.next_batch(&mut out));
    while batch.as_mut().poll(&mut cx).is_pending() {
        outbox.send([request(1, 1)].into_iter());
    }
    drop(batch);
    assert_eq!(out.len(), super::GATHERED_MAX);
}
