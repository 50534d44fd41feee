use super::frame::{FrameError, HEADER_BYTES, MAX_BODY_BYTES};
use super::hello::OLDEST_VERSION;
use super::{
    DirectoryStatus, Hello, Link, MAX_CLUSTER_ID_BYTES, PROTOCOL_VERSION, bytes_wanted, decode, encode_for, encode_into,
};
use access::User;
use bytes::{Bytes, BytesMut};
use cluster::Work;
use cluster::{
    Changes, ClientMessage, ClusterVersion, Eligibility, FilterMessage, ForwardedReply, Freshness, HealthSample, Pause,
    PeerMessage, Publication, ReadMarks, Refused, Request, SnapshotChunk, SnapshotId, SubscriberCount,
    SubscriptionKind, TOKEN_SECRET_BYTES, Token, Unblock,
};
use command::{Auth, ChangedKeys, Command, Coordinate, Fault, Reply, Right, SessionId, SlotRange};
use consensus::{Entry, EntryKind, Membership, Message, MessageKind, SnapshotMeta};
use etcd::authpb::Permission;
use etcd::etcdserverpb::{PutRequest, RangeRequest};
use proptest::collection::vec;
use proptest::prelude::*;
use std::sync::Arc;
use stdx::{NodeId, ShardId, WallMs};

fn frame(message: &PeerMessage) -> Vec<u8> {
    let mut out = Vec::new();
    encode_into(&mut out, message).unwrap();
    out
}

fn frame_in(version: u8, message: &PeerMessage) -> Vec<u8> {
    let mut out = Vec::new();
    encode_for(&mut out, message, version, Link::Fast).unwrap();
    out
}

/// All messages of `stream`, arriving in pieces of `step` bytes.
fn messages(stream: &[u8], step: usize) -> Result<Vec<PeerMessage>, FrameError> {
    let (mut buffer, mut all) = (BytesMut::new(), Vec::new());
    for piece in stream.chunks(step.max(1)) {
        buffer.extend_from_slice(piece);
        while let Some(message) = decode(&mut buffer)? {
            all.push(message);
        }
    }
    Ok(all)
}

/// Messages are compared by their text: they hold floating-point numbers and need no equality elsewhere.
fn text<T: std::fmt::Debug>(value: T) -> String {
    format!("{value:?}")
}

fn command(line: &str) -> Command {
    Command::parse(line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect()).unwrap()
}

fn raft_message() -> Message {
    Message {
        kind: MessageKind::Append,
        from: NodeId(1),
        to: NodeId(2),
        term: 3,
        log_term: 2,
        index: 300,
        commit: 299,
        commit_term: 2,
        entries: vec![
            Entry { term: 3, index: 301, kind: EntryKind::Normal, data: Bytes::from_static(b"ab") },
            Entry { term: 3, index: 302, kind: EntryKind::Membership, data: Bytes::new() },
        ],
        snapshot: None,
        reject: false,
        reject_hint: 0,
        context: Bytes::from_static(b"c"),
        priority: -1,
        sent_at: 1_000_000,
        pair: false,
    }
}

fn meta() -> Box<SnapshotMeta> {
    let membership = Membership {
        voters: vec![NodeId(1), NodeId(2)],
        learners: vec![NodeId(3)],
        voters_outgoing: vec![],
        learners_next: vec![NodeId(4)],
        auto_leave: true,
    };
    Box::new(SnapshotMeta { index: 10, term: 2, membership })
}

fn health_sample(sync_us: u64) -> Arc<HealthSample> {
    let reaches = [(NodeId(2), Some(400)), (NodeId(3), None)].into();
    Arc::new(HealthSample { sync_us: Some(sync_us), free_bytes: 1 << 25, reaches: Arc::new(reaches) })
}

fn forward(work: Work) -> PeerMessage {
    let session = SessionId { node: NodeId(2), client: 77 };
    let request = Request {
        shard: ShardId(5),
        session,
        db: 3,
        resp: 2,
        timeout_ms: 1500,
        freshness: cluster::Freshness::Latest,
        principal: cluster::Principal::Client,
        forwarding: None,
        work,
    };
    PeerMessage::Forward { id: 9, request: request.into() }
}

fn forward_for(user: User) -> PeerMessage {
    let PeerMessage::Forward { id, request } = forward(Work::Single(command("EVAL s 0"))) else { unreachable!() };
    PeerMessage::Forward {
        id,
        request: Request { principal: cluster::Principal::User(Arc::new(user)), ..*request }.into(),
    }
}

fn answer(outcome: ForwardedReply) -> PeerMessage {
    PeerMessage::ForwardReply { id: 9, outcome }
}

/// One message of every kind and, within them, one value of every tag.
fn samples() -> Vec<PeerMessage> {
    let (shard, id) = (ShardId(5), SnapshotId(6));
    let every_reply = Reply::Array(vec![
        Reply::OK,
        Reply::error("ERR x"),
        Reply::Integer(-2),
        Reply::bulk(b"b"),
        Reply::Null,
        Reply::NullArray,
        Reply::Map(vec![(Reply::Integer(1), Reply::Double(1.5))]),
        Reply::Set(vec![Reply::Boolean(false), Reply::Boolean(true)]),
        Reply::Verbatim(*b"txt", Bytes::from_static(b"v")),
        Reply::Push(vec![]),
    ]);
    let mut all = vec![
        PeerMessage::Raft { shard, message: raft_message().into() },
        PeerMessage::Raft {
            shard,
            message: Box::new(Message {
                kind: MessageKind::Snapshot,
                snapshot: Some(meta()),
                reject: true,
                pair: true,
                ..raft_message()
            }),
        },
        PeerMessage::Liveness {
            sent_at: 1 << 40,
            echo: 7,
            leading: vec![(ShardId(0), 3), (ShardId(200), 4)],
            full: true,
            map_version: 12,
            users_version: 13,
            eligibility: Eligibility::Full,
            held_us: Some(300),
            health_sample: Some(health_sample(900)),
            omits_round_trips: false,
            marks: Box::default(),
            clocks: None,
        },
        PeerMessage::Hibernate { shards: vec![(ShardId(1), 2, 3)] },
        PeerMessage::MapWanted,
        PeerMessage::Map { json: Bytes::from_static(b"{}") },
        PeerMessage::UsersWanted,
        PeerMessage::Users { encoded: Bytes::from_static(b"u") },
        forward(Work::Single(command("SET k v"))),
        forward_for(User::new(Bytes::from_static(b"u"), 3)),
        forward(Work::Transaction { commands: vec![command("GET k"), command("client id")], watched: true }),
        forward(Work::Watch { keys: vec![Bytes::from_static(b"k")], continues: true }),
        forward(Work::Unwatch),
        forward(Work::Blocking { command: command("BLPOP a b 0"), number: 300, waited_ms: 1_000 }),
        answer(ForwardedReply::Done(every_reply, 0)),
        answer(ForwardedReply::Waits(None)),
        answer(ForwardedReply::Waits(Some(command("BLPOP a 0")))),
        PeerMessage::SessionClosed { session: SessionId { node: NodeId(2), client: 77 } },
        PeerMessage::SnapshotOffer { shard, id, meta: meta(), stamp_ms: 8, message: raft_message().into() },
        PeerMessage::SnapshotFetch { shard, id, after: Some(Bytes::from_static(b"k")), max_bytes: 1024 },
        PeerMessage::SnapshotData {
            shard,
            id,
            after: None,
            chunk: SnapshotChunk {
                pairs: vec![(Bytes::from_static(b"k"), Bytes::from_static(b"v"))],
                checksum: 0xdead_beef,
                last: true,
            },
        },
        PeerMessage::SnapshotGone { shard, id },
        PeerMessage::SnapshotDone { shard, id, node: NodeId(3), installed: false },
    ];
    let session = SessionId { node: NodeId(2), client: 77 };
    for how in [Unblock::Gone, Unblock::Timeout, Unblock::Error, Unblock::Forced] {
        all.push(PeerMessage::Unblock { shard, session, number: 300, how });
    }
    for sharded in [false, true] {
        let (channel, payload) = (Bytes::from_static(b"news"), Bytes::from_static(b"x"));
        all.push(PeerMessage::Publish(Publication { namespace: 2, sharded, channel, payload }));
    }
    let key = (Bytes::from_static(b"k"), session);
    all.extend([PeerMessage::TrackingOn, PeerMessage::TrackingOff]);
    all.push(PeerMessage::Pause(Pause { namespace: None, stamp: 300, everything: true, left_ms: 1_000 }));
    for keys in [ChangedKeys::Unknown, ChangedKeys::Listed(vec![key])] {
        all.push(PeerMessage::Changed(Changes { namespace: 1, keys }));
    }
    all.extend(every_fault().into_iter().map(|f| answer(ForwardedReply::Failed(f))));
    all.extend(coordination().into_iter().map(|request| forward(Work::Coordinate(request))));
    all.push(forward(Work::Everywhere { command: command("DBSIZE"), slots: SlotRange { start: 5, end: 300 } }));
    all
}

fn coordination() -> Vec<Coordinate> {
    let (key, value) = (Bytes::from_static(b"k"), Bytes::from_static(b"v"));
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let mut all = vec![
        Coordinate::Put(PutRequest { key, value, ..PutRequest::default() }),
        Coordinate::Range { request: range, page_bytes: 4096 },
        Coordinate::LeaseRenew(-1),
        Coordinate::Events { after: 5, max_bytes: 1000, wait_ms: 300, inline_bytes: None },
        Coordinate::As { caller: command::Caller::Token("t".into()), work: Box::new(Coordinate::LeaseLeases) },
    ];
    all.extend(auth().into_iter().map(Coordinate::Auth));
    all
}

fn auth() -> Vec<Auth> {
    let (name, role, hash) = ("u".to_owned(), "r".to_owned(), "h".to_owned());
    let (key, range_end) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
    let permission = Permission { perm_type: 2, key: key.clone(), range_end: range_end.clone() };
    vec![
        Auth::Enable { secret: Bytes::from_static(b"s") },
        Auth::Disable,
        Auth::Status,
        Auth::Credentials(name.clone()),
        Auth::Login { name: name.clone(), hash: hash.clone(), issued_s: 300 },
        Auth::Check(Right::User),
        Auth::Check(Right::Root),
        Auth::Check(Right::Watch { key: key.clone(), range_end: range_end.clone() }),
        Auth::UserAdd { name: name.clone(), hash: Some(hash.clone()) },
        Auth::UserDelete(name.clone()),
        Auth::UserGet(name.clone()),
        Auth::UserList,
        Auth::UserChangePassword { name: name.clone(), hash },
        Auth::UserGrantRole { name: name.clone(), role: role.clone() },
        Auth::UserRevokeRole { name, role: role.clone() },
        Auth::RoleAdd(role.clone()),
        Auth::RoleDelete(role.clone()),
        Auth::RoleGet(role.clone()),
        Auth::RoleList,
        Auth::RoleGrantPermission { role: role.clone(), permission },
        Auth::RoleRevokePermission { role, key, range_end },
    ]
}

fn every_fault() -> Vec<Fault> {
    vec![
        Fault::NoLeader,
        Fault::NotLeader { leader: Some(NodeId(3)) },
        Fault::NotLeader { leader: None },
        Fault::Overwritten,
        Fault::OutcomeUnknown,
        Fault::Deadline,
        Fault::Overloaded,
        Fault::DiskFull,
        Fault::Fenced,
        Fault::ShuttingDown,
        Fault::Unblocked,
        Fault::REQUEST_TOO_LARGE,
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

#[test]
fn outlines_and_pages_arrive_as_they_were_sent() {
    let outline = Coordinate::Outline { inline_bytes: 4096, work: Box::new(coordination().swap_remove(1)) };
    let page = Coordinate::Page(Box::new(command::listing::PageRequest { bytes: 4096, ..Default::default() }));
    let as_user = Coordinate::As { caller: command::Caller::Token("t".into()), work: Box::new(outline.clone()) };
    let events = Coordinate::Events { after: 5, max_bytes: 1000, wait_ms: 300, inline_bytes: Some(4096) };
    let permissions = vec![Permission { perm_type: 2, key: "a".into(), range_end: "b".into() }];
    let caller = command::Caller::Granted(command::Grants { is_root: true, permissions }.into());
    let granted = Coordinate::As { caller, work: Box::new(outline.clone()) };
    for message in [outline, page, as_user, events, granted].map(|request| forward(Work::Coordinate(request))) {
        assert_eq!(text(messages(&frame(&message), 7).unwrap()), text([message]));
    }
}

/// Version 2 is what the previous release speaks.
#[test]
fn golden_bytes_of_every_message() {
    let in_version_2 = |message| {
        let mut out = Vec::new();
        encode_for(&mut out, message, 2, Link::Fast).unwrap();
        hex(&out)
    };
    let samples = samples();
    let found: Vec<String> = samples.iter().map(in_version_2).collect();
    let expected: Vec<&str> = include_str!("golden.txt").lines().collect();
    for (i, (found, message)) in found.iter().zip(&samples).enumerate() {
        assert_eq!(Some(found.as_str()), expected.get(i).copied(), "line {} of golden.txt: {message:?}", i + 1);
    }
    assert_eq!(expected.len(), found.len());
}

#[test]
fn a_running_script_is_announced_from_version_5_on() {
    let message = PeerMessage::ScriptRunning { shard: ShardId(300) };
    assert_eq!(hex(&frame_in(5, &message)[HEADER_BYTES..]), "ac02");
    assert_eq!(text(messages(&frame(&message), 7).unwrap()), text([message.clone()]));
    assert!(frame_in(4, &message).is_empty());
}

#[test]
fn a_publishing_shard_is_announced_by_its_id() {
    let message = PeerMessage::Publishing { shard: ShardId(300) };
    assert_eq!(hex(&frame(&message)[HEADER_BYTES..]), "ac02");
    assert_eq!(text(messages(&frame(&message), 7).unwrap()), text([message]));
}

#[test]
fn a_directory_is_announced_from_version_6_on() {
    let message = PeerMessage::Directory { record: Bytes::from_static(b"{}") };
    assert_eq!(hex(&frame_in(6, &message)[HEADER_BYTES..]), "027b7d");
    assert_eq!(text(messages(&frame(&message), 7).unwrap()), text([message.clone()]));
    assert!(frame_in(5, &message).is_empty());
}

#[test]
fn golden_bodies_of_version_3() {
    let read = |freshness| {
        let PeerMessage::Forward { id, request } = forward(Work::Single(command("GET k"))) else { unreachable!() };
        PeerMessage::Forward { id, request: Request { freshness, ..*request }.into() }
    };
    let mut heartbeat = samples().swap_remove(2);
    let PeerMessage::Liveness { marks, .. } = &mut heartbeat else { unreachable!("the third sample") };
    **marks = ReadMarks { applied: vec![(ShardId(1), 300)], wanted: vec![ShardId(2)] };
    let golden = [
        (heartbeat, "80808080802007020003c80104010c0d0101ac020101840780808010020201900303000101ac020102"),
        (answer(ForwardedReply::Done(Reply::OK, 300)), "090101024f4bac02"),
        (answer(ForwardedReply::Failed(Fault::Stale)), "09020c"),
        (answer(ForwardedReply::Failed(Fault::Standby)), "09020d"),
        (answer(ForwardedReply::Failed(Fault::ParticipantDown(ShardId(5)))), "09020e05"),
        (answer(ForwardedReply::Failed(Fault::Locked { shard: ShardId(5), coordinator: ShardId(6) })), "09020f0506"),
        (
            PeerMessage::Pause(Pause { namespace: Some(7), stamp: 300, everything: true, left_ms: 1_000 }),
            "07ac0201e807",
        ),
        (read(Freshness::Ordered), "0905024d0302dc0b0400010203474554016b"),
        (read(Freshness::Index(300)), "0905024d0302dc0b02ac0200010203474554016b"),
        (read(Freshness::Age(300)), "0905024d0302dc0b03ac0200010203474554016b"),
        (read(Freshness::Any), "0905024d0302dc0b0100010203474554016b"),
    ];
    let bodies = golden.each_ref().map(|(message, _)| hex(&frame_in(3, message)[HEADER_BYTES..]));
    assert_eq!(bodies, golden.each_ref().map(|(_, body)| *body));
    for (message, _) in golden {
        assert_eq!(text(messages(&frame(&message), 7).unwrap()), text([message]));
    }
}

#[test]
fn golden_bodies_of_version_4_and_what_earlier_versions_get_instead() {
    let filter = |message| PeerMessage::Clients(ClientMessage::Filter(message));
    let count = SubscriberCount { namespace: 2, kind: SubscriptionKind::Pattern, name: "c".into(), count: 3 };
    let golden = [
        (PeerMessage::MapDeltaWanted { since: 300 }, 23, "ac02", frame(&PeerMessage::MapWanted)),
        (PeerMessage::MapDelta { json: "{}".into() }, 24, "027b7d", Vec::new()),
        (filter(FilterMessage::Uncounted(vec![count])), 30, "08010201030163", Vec::new()),
        (filter(FilterMessage::LeaseRequest { sent_at: 300 }), 30, "09ac02", Vec::new()),
        (filter(FilterMessage::LeaseGrant { echo: 300, digest: 7 }), 30, "0aac0207", Vec::new()),
    ];
    for (message, kind, body, earlier) in golden {
        let bytes = frame_in(4, &message);
        assert_eq!((bytes[2], bytes[3], hex(&bytes[HEADER_BYTES..]).as_str()), (4, kind, body));
        (1..4).for_each(|version| assert_eq!(frame_in(version, &message), earlier, "{message:?}"));
        assert_eq!(text(messages(&bytes, 7).unwrap()), text([message]));
    }
}

#[test]
fn a_heartbeat_omits_round_trips_only_from_version_4_on() {
    let full = samples().swap_remove(2);
    let mut short = full.clone();
    let PeerMessage::Liveness { omits_round_trips, .. } = &mut short else { unreachable!("the third sample") };
    *omits_round_trips = true;
    let body = |message| hex(&frame_in(4, message)[HEADER_BYTES..]);
    assert_eq!(body(&full), "80808080802007020003c80104010c0d0101ac02000101840780808010020201900303000000");
    assert_eq!(body(&short), "80808080802007020003c80104010c0d0101ac02010101840780808010000000");
    (1..4).for_each(|version| assert_eq!(frame_in(version, &short), frame_in(version, &full)));
}

#[test]
fn a_heartbeat_carries_clocks_from_version_5_on() {
    let without = samples().swap_remove(2);
    let mut with = without.clone();
    let PeerMessage::Liveness { clocks, .. } = &mut with else { unreachable!("the third sample") };
    *clocks = Some(cluster::Clocks { machine_us: 300, cluster_us: Some(7) });
    let body = |version| hex(&frame_in(version, &with)[HEADER_BYTES..]);
    assert_eq!(body(5), body(4) + "01ac020107");
    (1..5).for_each(|version| assert_eq!(frame_in(version, &with), frame_in(version, &without)));
}

/// A node of the first version reads no byte that it does not know: a link on which it met one would end.
#[test]
fn an_earlier_version_is_told_what_it_knows() {
    let hello = |min_version, max_version| Hello { min_version, max_version, ..hello("blue", (1, 1)) };
    let ours = Hello::new("blue".into(), NodeId(1), 1);
    assert_eq!((ours.agree(&hello(1, 1)), ours.agree(&hello(1, 2))), (Ok(1), Ok(2)));
    let mut sign = samples().swap_remove(2);
    let mut told = |eligibility: Eligibility| {
        let PeerMessage::Liveness { eligibility: said, .. } = &mut sign else { unreachable!("the third sample") };
        *said = eligibility;
        let mut out = Vec::new();
        encode_for(&mut out, &sign, 1, Link::Fast).unwrap();
        out
    };
    let full = "9e50010200000000110000003a0e6e7080808080802007020003c80104010c0d01";
    assert_eq!(hex(&told(Eligibility::Full)), full);
    assert_eq!(told(Eligibility::Impaired).last(), Some(&2), "it had better not lead");
    let Ok(Some(PeerMessage::Liveness { held_us: None, health_sample: None, users_version: 13, .. })) =
        decode(&mut BytesMut::from(&told(Eligibility::Eligible)[..]))
    else {
        panic!("what an earlier version says is understood");
    };
}

#[test]
fn samples_round_trip_in_one_stream_in_pieces() {
    let mut stream = Vec::new();
    for message in samples() {
        encode_into(&mut stream, &message).unwrap();
    }
    for step in [1, 2, 15, 16, 17, 1000] {
        assert_eq!(text(messages(&stream, step).unwrap()), text(samples()), "in pieces of {step}");
    }
}

#[test]
fn raft_messages_that_end_like_an_acknowledgement_round_trip() {
    let bare = Message { entries: Vec::new(), context: Bytes::new(), ..raft_message() };
    let zeros = Entry { term: 0, index: 0, kind: EntryKind::Normal, data: Bytes::from_static(&[0, 0]) };
    let all = [
        Message { term: 128, reject_hint: 1 << 40, ..bare.clone() },
        Message { context: Bytes::from_static(&[0]), ..bare.clone() },
        Message { entries: vec![zeros], ..bare.clone() },
        Message {
            snapshot: Some(Box::new(SnapshotMeta { membership: Membership::default(), ..*meta() })),
            ..bare.clone()
        },
        bare,
    ];
    let all = all.map(|message| PeerMessage::Raft { shard: ShardId(300), message: message.into() });
    let stream = Vec::from_iter(all.iter().flat_map(frame));
    for step in [1, stream.len()] {
        assert_eq!(text(messages(&stream, step).unwrap()), text(&all));
    }
}

#[test]
fn every_damaged_bit_is_noticed() {
    let good = frame(&samples()[0]);
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        // A longer length may just wait for bytes that never come; nothing else may pass.
        let result = decode(&mut BytesMut::from(&bad[..]));
        assert!(matches!(result, Err(_) | Ok(None)), "bit {bit}: {result:?}");
        assert!(result.is_err() || (8..12).contains(&(bit / 8)), "bit {bit} went unnoticed");
    }
}

#[test]
fn garbage_and_lies_are_refused_before_they_cost_anything() {
    let check = |bytes: &[u8], error: FrameError| {
        assert_eq!(decode(&mut BytesMut::from(bytes)).unwrap_err(), error);
    };
    check(b"G", FrameError::Garbage);
    check(b"\x9eX", FrameError::Garbage);
    let mut header = frame(&PeerMessage::MapWanted);
    header.truncate(HEADER_BYTES);
    let altered = |at: usize, bytes: &[u8]| {
        let mut h = header.clone();
        h[at..at + bytes.len()].copy_from_slice(bytes);
        h
    };
    check(
        &altered(2, &[9]),
        FrameError::OtherVersion { theirs_min: 9, theirs_max: 9, ours_min: OLDEST_VERSION, ours_max: PROTOCOL_VERSION },
    );
    check(&altered(4, &[2]), FrameError::Garbage);
    check(&altered(5, &[1]), FrameError::Garbage);
    check(&altered(8, &u32::MAX.to_le_bytes()), FrameError::TooLarge(u32::MAX as usize));
    check(&altered(12, &[0; 4]), FrameError::Checksum);
    let claimed = BytesMut::from(&altered(8, &(MAX_BODY_BYTES as u32).to_le_bytes())[..]);
    assert_eq!(bytes_wanted(&claimed), MAX_BODY_BYTES);
    assert_eq!(bytes_wanted(&BytesMut::new()), 0);
}

/// A frame of any kind and body, with a checksum that holds.
fn sealed(kind: u8, flags: u8, body: &[u8]) -> BytesMut {
    let mut out = Vec::new();
    out.extend_from_slice(&[0x9e, 0x50, PROTOCOL_VERSION, kind, flags, 0, 0, 0]);
    out.extend_from_slice(&(body.len() as u32).to_le_bytes());
    let sum = stdx::crc::crc32c_append(stdx::crc::crc32c(&out), body);
    out.extend_from_slice(&sum.to_le_bytes());
    out.extend_from_slice(body);
    BytesMut::from(&out[..])
}

#[test]
fn malformed_bodies_are_errors() {
    assert_eq!(decode(&mut sealed(0, 0, b"")).unwrap_err(), FrameError::UnexpectedKind(0));
    assert_eq!(decode(&mut sealed(99, 0, b"")).unwrap_err(), FrameError::UnexpectedKind(99));
    let malformed = |kind, body: &[u8]| match decode(&mut sealed(kind, 0, body)) {
        Err(FrameError::Malformed { error, .. }) => error.to_string(),
        other => panic!("{other:?}"),
    };
    assert_eq!(malformed(4, b"x"), "1 bytes left over");
    assert_eq!(malformed(3, &[0xff, 0xff, 0xff, 0xff, 0x0f]), "input ends inside a value");
    assert_eq!(malformed(1, &[0, 77, 0]), "malformed value: kind of a Raft message");
    let deep = [&[9, 1][..], &[7, 1].repeat(40), &[5]].concat();
    assert_eq!(malformed(7, &deep), "malformed value: reply is nested too deeply");
    assert_eq!(malformed(6, &[0xff]), "input ends inside a value");
}

#[test]
fn work_of_a_later_version_does_not_end_the_link() {
    let good = frame(&forward(Work::Single(command("GET k"))));
    let later = [&[9, 5, 2, 77, 3, 2, 0, 0, 0, 1, 1, 4][..], b"NOPE"].concat();
    let longer = [&good[HEADER_BYTES..], &[1]].concat();
    for body in [&later, &longer] {
        let stream = [&sealed(6, 0, body)[..], &good].concat();
        let expected = [PeerMessage::UnknownRequest { id: 9 }, forward(Work::Single(command("GET k")))];
        assert_eq!(text(messages(&stream, 7).unwrap()), text(expected));
    }
    let strange = PeerMessage::UnknownRequest { id: 9 };
    assert_eq!(text(messages(&frame(&strange), 7).unwrap()), text([strange]));
}

#[test]
fn large_bodies_are_compressed_for_slow_links_when_it_helps() {
    let json = Bytes::from(vec![b'x'; 100_000]);
    let small = frame(&PeerMessage::Map { json: json.clone() });
    assert!(small.len() < 2000 && small[4] == 1);
    assert_eq!(text(messages(&small, 100).unwrap()), text(vec![PeerMessage::Map { json: json.clone() }]));
    let mut plain = Vec::new();
    encode_for(&mut plain, &PeerMessage::Map { json: json.clone() }, PROTOCOL_VERSION, Link::Fast).unwrap();
    assert!(plain.len() > 100_000 && plain[4] == 0);
    assert_eq!(text(messages(&plain, 4096).unwrap()), text(vec![PeerMessage::Map { json }]));
    let mut rng = stdx::Rng::new(1);
    let noise = PeerMessage::Map { json: (0..100_000).map(|_| rng.next_u64() as u8).collect() };
    assert_eq!(frame(&noise)[4], 0);
    assert_eq!(text(messages(&frame(&noise), 4096).unwrap()), text(vec![noise]));
}

#[test]
fn compressed_lies_are_refused_before_room_is_made() {
    let check = |body: &[u8], error| assert_eq!(decode(&mut sealed(5, 1, body)).unwrap_err(), error);
    check(b"abc", FrameError::Compression);
    check(&u32::MAX.to_le_bytes(), FrameError::TooLarge(u32::MAX as usize));
    check(&[&100_000_000u32.to_le_bytes()[..], b"tiny"].concat(), FrameError::Compression);
    check(&[&10u32.to_le_bytes()[..], b"garbage"].concat(), FrameError::Compression);
}

#[test]
fn a_message_too_large_to_send_leaves_the_buffer_alone() {
    let mut out = b"before".to_vec();
    let huge = PeerMessage::Map { json: Bytes::from(vec![0; MAX_BODY_BYTES]) };
    assert!(matches!(encode_into(&mut out, &huge), Err(FrameError::TooLarge(_))));
    assert_eq!(out, b"before");
}

fn hello(cluster: &str, versions: (u8, u8)) -> Hello {
    let mut hello = Hello::new(cluster.into(), NodeId(3), 99);
    (hello.min_version, hello.max_version) = versions;
    let initial_members = [(3, 7), (4, 8)].into();
    hello.directory_status = DirectoryStatus {
        directory: 7,
        bootstrapped: true,
        intact: true,
        initial_members,
        cluster_version: ClusterVersion::FIRST,
    };
    hello.cluster_version_max = ClusterVersion::FIRST;
    hello
}

#[test]
fn hello_introduces_and_refuses() {
    let ours = hello("blue", (1, 2));
    let mut out = Vec::new();
    ours.encode_into(&mut out).unwrap();
    assert_eq!(
        hex(&out),
        "9e5000000000000049000000cff3d68d504f4c4445520d0a01020300000000000000630000000000000004626c7565030700000000000000020300000000000000070000000000000004000000000000000800000000000000"
    );
    for cut in 0..out.len() {
        assert_eq!(Hello::decode(&mut BytesMut::from(&out[..cut])), Ok(None));
    }
    assert_eq!(Hello::decode(&mut BytesMut::from(&out[..])), Ok(Some(ours.clone())));
    assert_eq!(ours.agree(&hello("blue", (2, 5))), Ok(2));
    assert!(matches!(ours.agree(&hello("blue", (3, 5))), Err(FrameError::OtherVersion { .. })));
    assert!(matches!(ours.agree(&hello("red", (1, 2))), Err(FrameError::OtherCluster { .. })));
    let long = hello(&"x".repeat(MAX_CLUSTER_ID_BYTES + 1), (1, 1));
    assert!(matches!(long.encode_into(&mut out), Err(FrameError::TooLarge(_))));
}

#[test]
fn hello_applies_and_is_answered() {
    let addresses = br#"{"peer":"h:1","redis":"h:2","redis_cluster":"h:3","http":"h:4","etcd":"h:5","zone":"a"}"#;
    let record = cluster::NodeRecord::from_json(addresses).unwrap();
    let token = Token::new(3, "blue", [7; TOKEN_SECRET_BYTES]);
    let refused = |is_final| Some(Refused { is_final, why: "no".into() });
    let plain = hello("blue", (1, 2));
    let all = [
        Hello { applies: Some(record.clone()), ..plain.clone() },
        Hello { member: true, map_version: 7, ..plain.clone() },
        Hello { applies: Some(record), token: Some(token), wall: WallMs(9), ..plain.clone() },
        Hello { joined: 4, incarnation_number: 5, ..plain.clone() },
        Hello { joined: 4, incarnation_number: 5, cluster_version_max: ClusterVersion(2), ..plain.clone() },
        Hello { member: true, map_version: 7, refused: refused(false), ..plain.clone() },
        Hello { refused: refused(true), ..plain },
    ];
    for ours in all {
        assert_eq!(decoded(&ours), ours);
    }
}

#[test]
fn only_a_node_that_asks_for_a_ledger_takes_a_long_answer() {
    use cluster::directories::{Ledger, Shards, Testimony};
    let plain = hello("blue", (1, 6));
    let asker = Hello { keeps_ledger: true, ..plain.clone() };
    assert_eq!(decoded(&asker), asker);
    assert!(decoded(&Hello { wants_map: true, ..plain.clone() }).wants_map);
    let ledger = Ledger::new(NodeId(1), 7, 0, Shards::Only((0..4096).collect()));
    let (answer, mut out) =
        (Hello { testimony: Some(Box::new(Testimony { ledger, joined: 3 })), ..plain.clone() }, Vec::new());
    answer.encode_into(&mut out).unwrap();
    assert_eq!(asker.decode_answer(&mut BytesMut::from(&out[..])), Ok(Some(answer)));
    assert!(matches!(plain.decode_answer(&mut BytesMut::from(&out[..])), Err(FrameError::TooLarge(_))));
}

fn decoded(hello: &Hello) -> Hello {
    let mut out = Vec::new();
    hello.encode_into(&mut out).unwrap();
    Hello::decode(&mut BytesMut::from(&out[..])).unwrap().unwrap()
}

/// Whatever the largest cluster says to a node that it refuses fits, and cannot write to a terminal what it likes.
#[test]
fn a_refusal_is_cut_and_cleaned() {
    let mut ours = hello("x".repeat(MAX_CLUSTER_ID_BYTES).as_str(), (1, 2));
    ours.directory_status.initial_members = (1..=128).map(|node| (node, u64::MAX)).collect();
    let why = format!("\x1b[2J\n{}", "é".repeat(5000));
    let theirs = decoded(&Hello { refused: Some(Refused { is_final: true, why }), ..ours });
    let why = theirs.refused.unwrap().why;
    assert!(why.starts_with(" [2J é") && why.ends_with('é') && why.len() > 500 && why.len() <= 512, "{why}");
}

#[test]
fn clusters_of_one_name_are_told_apart_by_who_founded_them() {
    let directory_status = |initial_members: &[(u64, u64)]| DirectoryStatus {
        bootstrapped: true,
        initial_members: initial_members.iter().copied().collect(),
        ..DirectoryStatus::default()
    };
    let (ours, theirs) = (directory_status(&[(1, 11), (2, 22)]), directory_status(&[(1, 11), (2, 23)]));
    assert!(ours.is_foreign_to(&theirs) && theirs.is_foreign_to(&ours) && !ours.is_foreign_to(&ours));
    let older = directory_status(&[]);
    assert!(!ours.is_foreign_to(&older) && !older.is_foreign_to(&ours), "it does not know");
    assert!(!ours.is_foreign_to(&DirectoryStatus::default()), "one that belongs to none yet");
}

#[test]
fn hello_tells_of_levels() {
    for (cluster_version_max, level) in [(2, 1), (2, 2), (1, 3)]
        .map(|(cluster_version_max, level)| (ClusterVersion(cluster_version_max), ClusterVersion(level)))
    {
        let mut ours = Hello { cluster_version_max, ..hello("blue", (1, 2)) };
        ours.directory_status.cluster_version = level;
        let mut out = Vec::new();
        ours.encode_into(&mut out).unwrap();
        let [cluster_version_max, level] = [cluster_version_max, level].map(|l| format!("0{}000000", l.0));
        assert!(hex(&out).ends_with(&format!("{cluster_version_max}{level}")), "{}", hex(&out));
        assert_eq!(Hello::decode(&mut BytesMut::from(&out[..])), Ok(Some(ours)));
    }
}

#[test]
fn a_link_that_begins_otherwise_is_refused() {
    let check = |bytes: &[u8], error| assert_eq!(Hello::decode(&mut BytesMut::from(bytes)), Err(error));
    check(b"GET / HTTP/1.1\r\n", FrameError::Garbage);
    check(b"*1\r\n$4\r\nPING\r\n", FrameError::Garbage);
    let message = frame(&PeerMessage::MapWanted);
    assert!(matches!(Hello::decode(&mut BytesMut::from(&message[..])), Err(FrameError::OtherVersion { .. })));
    let mut header = [0x9e, 0x50, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0];
    check(&header, FrameError::TooLarge(65536));
    header[10] = 0;
    check(&header, FrameError::Checksum);
}

fn any_bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

prop_compose! {
    fn any_raft()(
        kind in proptest::sample::select(vec![MessageKind::Append, MessageKind::HeartbeatResponse, MessageKind::TransferLeader]),
        numbers in any::<[u64; 9]>(), reject in any::<bool>(), pair in any::<bool>(), priority in any::<i64>(), context in any_bytes(),
        entries in vec((any::<u64>(), any::<u64>(), any::<bool>(), any_bytes()), 0..5),
        voters in proptest::option::of(vec(any::<u64>().prop_map(NodeId), 0..4)),
    ) -> Message {
        let [from, to, term, log_term, index, commit, commit_term, reject_hint, sent_at] = numbers;
        let kind_of = |m: bool| if m { EntryKind::Membership } else { EntryKind::Normal };
        let entries = entries.into_iter().map(|(term, index, m, data)| Entry { term, index, kind: kind_of(m), data });
        let membership = |voters| Membership { voters, ..Membership::default() };
        let snapshot = voters.map(|voters| Box::new(SnapshotMeta { index, term, membership: membership(voters) }));
        Message {
            kind, from: NodeId(from), to: NodeId(to), term, log_term, index, commit, commit_term,
            entries: entries.collect(), snapshot, reject, reject_hint, context, priority, sent_at, pair,
        }
    }
}

fn any_message() -> impl Strategy<Value = PeerMessage> {
    let shard = || any::<u32>().prop_map(ShardId);
    prop_oneof![
        (shard(), any_raft()).prop_map(|(shard, message)| PeerMessage::Raft { shard, message: message.into() }),
        (any::<u64>(), any::<u64>(), vec((shard(), any::<u64>()), 0..9), (any::<bool>(), 0..5_usize), any::<u64>())
            .prop_map(|(sent_at, echo, leading, (full, eligibility), map_version)| PeerMessage::Liveness {
                sent_at,
                echo,
                leading,
                full,
                map_version,
                users_version: sent_at,
                eligibility: [
                    Eligibility::Eligible,
                    Eligibility::Full,
                    Eligibility::Ineligible,
                    Eligibility::Stalled,
                    Eligibility::Impaired
                ][eligibility],
                held_us: full.then_some(echo),
                health_sample: full.then(|| health_sample(sent_at)),
                omits_round_trips: !full,
                marks: ReadMarks { applied: vec![(ShardId(3), echo)], wanted: vec![ShardId(4)] }.into(),
                clocks: Some(cluster::Clocks { machine_us: echo, cluster_us: full.then_some(sent_at) }),
            }),
        vec((shard(), any::<u64>(), any::<u64>()), 0..9).prop_map(|shards| PeerMessage::Hibernate { shards }),
        (any::<u64>(), any_bytes(), any_bytes()).prop_map(|(id, key, value)| {
            let args = [Bytes::from_static(b"set"), key, value].into_iter().collect();
            let PeerMessage::Forward { request, .. } = forward(Work::Single(Command::parse(args).unwrap())) else {
                unreachable!("forward makes a Forward")
            };
            PeerMessage::Forward { id, request }
        }),
        (shard(), any::<u64>(), proptest::option::of(any_bytes()), vec((any_bytes(), any_bytes()), 0..200)).prop_map(
            |(shard, id, after, pairs)| {
                let chunk = SnapshotChunk { pairs, checksum: id as u32, last: id % 2 == 0 };
                PeerMessage::SnapshotData { shard, id: SnapshotId(id), after, chunk }
            }
        ),
    ]
}

proptest! {
    #[test]
    fn messages_round_trip(all in vec(any_message(), 1..4), step in 1usize..300) {
        let mut stream = Vec::new();
        for message in &all {
            encode_into(&mut stream, message).unwrap();
        }
        prop_assert_eq!(text(messages(&stream, step).unwrap()), text(all));
    }

    #[test]
    fn no_body_panics(kind in 0u8..18, flags in 0u8..2, body in vec(any::<u8>(), 0..200)) {
        let _ = decode(&mut sealed(kind, flags, &body));
    }

    #[test]
    fn no_altered_body_panics(which in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let all = samples();
        let good = frame(which.get(&all));
        let mut body = good[HEADER_BYTES..].to_vec();
        if !body.is_empty() {
            let at = at.index(body.len());
            body[at] = byte;
        }
        let _ = decode(&mut sealed(good[3], 0, &body));
    }

    #[test]
    fn no_stream_panics(stream in vec(any::<u8>(), 0..200)) {
        let _ = (messages(&stream, 7), Hello::decode(&mut BytesMut::from(&stream[..])));
    }
}

#[test]
fn a_numbered_request_ends_with_its_forwarding() {
    let PeerMessage::Forward { id, mut request } = forward(Work::Unwatch) else { unreachable!() };
    let forwarding = command::Forwarding {
        incarnation: 0x0102,
        sequence: 300,
        epoch: 2,
        is_resend: true,
        follows: false,
        acknowledged: 5,
        finished_waits: vec![3, 4],
    };
    request.forwarding = Some(Box::new(forwarding.clone()));
    let mut frame = Vec::new();
    encode_into(&mut frame, &PeerMessage::Forward { id, request }).unwrap();
    let tail = [4, 2, 1, 0, 0, 0, 0, 0, 0, 0xac, 2, 2, 5, 1, 0, 2, 3, 4];
    assert!(frame.windows(tail.len()).any(|window| window == tail), "{frame:?}");
    let Ok(Some(PeerMessage::Forward { request, .. })) = decode(&mut frame[..].into()) else { panic!("{frame:?}") };
    assert_eq!(request.forwarding.as_deref(), Some(&forwarding));
}
