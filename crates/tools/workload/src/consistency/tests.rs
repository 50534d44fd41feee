use super::*;
use crate::Outcome;
use crate::testing::pipeline;
use command::Reply;
use etcd::etcdserverpb::{PutResponse, RangeResponse, ResponseHeader};
use etcd::mvccpb::KeyValue;
use prost::Message;

const KEY: &str = "w:consistency:0.0";

/// A connection, the time of a request in milliseconds, its commands on the key `k`, and their replies.
type Given<'a> = (u64, u64, &'a str, &'a str);

fn history(given: &[Given<'_>]) -> Vec<Operation> {
    let operation = |(connection, ms, commands, replies): &Given<'_>| {
        pipeline(*connection, *ms, &commands.replace(" k", &format!(" {KEY}")), replies)
    };
    given.iter().map(operation).collect()
}

fn workload(drift_ppm: u64) -> WeakReads {
    WeakReads::new(&Options::default(), Protocol::Redis, drift_ppm)
}

#[track_caller]
fn accepted(given: &[Given<'_>]) {
    assert_eq!(workload(0).check(&history(given)), Ok(()));
}

#[track_caller]
fn rejected(given: &[Given<'_>], why: &str) {
    let violation = workload(0).check(&history(given)).unwrap_err();
    assert!(violation.what.contains(why), "{violation}");
}

const SESSION_READ: &str = "POLDER CONSISTENCY session ONCE; GET k";
const EVENTUAL_READ: &str = "POLDER CONSISTENCY eventual ONCE; GET k";

#[test]
fn a_session_reads_its_own_writes() {
    accepted(&[(1, 0, "INCR k", "1"), (2, 10, SESSION_READ, "OK; nil"), (1, 20, SESSION_READ, "OK; 1")]);
    accepted(&[(1, 0, "INCR k", "1"), (1, 10, EVENTUAL_READ, "OK; nil")]);
    rejected(&[(1, 0, "INCR k", "1"), (1, 10, SESSION_READ, "OK; nil")], "its session had seen version 1");
    rejected(&[(1, 0, "POLDER CONSISTENCY session; INCR k; GET k", "OK; 1; nil")], "its session had seen version 1");
}

#[test]
fn a_session_never_reads_backwards() {
    for first in [SESSION_READ, EVENTUAL_READ] {
        let back = [(1, 0, "INCR k", "1"), (2, 10, first, "OK; 1"), (2, 20, SESSION_READ, "OK; nil")];
        rejected(&back, "its session had seen version 1");
    }
}

#[test]
fn a_read_does_not_see_a_later_write_of_its_pipeline() {
    rejected(&[(1, 0, "POLDER CONSISTENCY session; GET k; INCR k", "OK; 1; 1")], "wrote version 1 after");
}

#[test]
fn a_token_carries_what_its_session_had_seen_when_it_was_issued() {
    let resumed = "POLDER TOKEN t; POLDER CONSISTENCY session; GET k";
    let writes = (1, 0, "INCR k; POLDER TOKEN; INCR k", "1; t; 2");
    accepted(&[writes, (2, 10, resumed, "OK; OK; 1")]);
    rejected(&[writes, (2, 10, resumed, "OK; OK; nil")], "its session had seen version 1");
    let passed_on = (2, 10, "POLDER TOKEN t; GET k; POLDER TOKEN", "OK; -; u");
    let last = (3, 20, "POLDER TOKEN u; POLDER CONSISTENCY session; GET k", "OK; OK; nil");
    rejected(&[writes, passed_on, last], "its session had seen version 1");
}

#[test]
fn once_covers_one_command_and_a_refused_level_none() {
    let write = (1, 0, "INCR k", "1");
    accepted(&[write, (2, 10, "POLDER CONSISTENCY eventual; GET k; GET k", "OK; nil; nil")]);
    rejected(&[write, (2, 10, "POLDER CONSISTENCY eventual ONCE; GET k; GET k", "OK; nil; nil")], "linearizable");
    let refused = "ERR consistency levels need cluster version 11; nil";
    rejected(&[write, (2, 10, EVENTUAL_READ, refused)], "linearizable");
}

#[test]
fn a_bounded_read_sees_writes_older_than_its_bound() {
    // The write is acknowledged at 1 ms.
    let read_at = |ms| [(1, 0, "INCR k", "1"), (2, ms, "POLDER CONSISTENCY bounded:2000 ONCE; GET k", "OK; nil")];
    accepted(&read_at(2_000));
    rejected(&read_at(2_002), "acknowledged 2001 ms before");
    assert_eq!(workload(500).check(&history(&read_at(2_002))), Ok(()));
    assert!(workload(500).check(&history(&read_at(2_004))).is_err());
    accepted(&[(1, 0, "INCR k", "?"), read_at(9_000)[1]]);
}

#[test]
fn no_level_reads_what_was_never_written() {
    accepted(&[(1, 0, "INCR k", "?"), (2, 10, EVENTUAL_READ, "OK; 1")]);
    rejected(&[(1, 0, "INCR k", "-"), (2, 10, EVENTUAL_READ, "OK; 1")], "nobody had written");
    rejected(&[(2, 0, EVENTUAL_READ, "OK; 1"), (1, 10, "INCR k", "1")], "nobody had written");
}

#[test]
fn an_undocumented_error_is_a_violation() {
    rejected(&[(1, 0, SESSION_READ, "OK; ERR the session is ahead of the log")], "no valid reply");
}

#[test]
fn only_reads_that_miss_a_write_count_as_coverage() {
    let covered = |reply| {
        let resumed = (2, 10, "POLDER TOKEN t; POLDER CONSISTENCY session; GET k", reply);
        workload(0).coverage(&history(&[(1, 0, "INCR k; POLDER TOKEN; INCR k", "1; t; 2"), resumed]))
    };
    assert_eq!(covered("OK; OK; 2"), []);
    assert_eq!(covered("OK; OK; 1"), [Coverage::StaleSessionRead, Coverage::StaleTokenRead]);
}

fn etcd_operation(connection: u64, ms: u64, call: &EtcdCall, response: &impl Message) -> Operation {
    Operation {
        request: Request { namespace: Namespace::Plain, commands: vec![call.words()] },
        outcome: Outcome::Answered(vec![EtcdCall::reply(Reply::bulk(&response.encode_to_vec()), "t")]),
        ..pipeline(connection, ms, "", "?")
    }
}

#[test]
fn etcd_reads_follow_the_same_rules() {
    let put = EtcdCall { key: KEY.into(), value: Some("v".into()), level: Consistency::Linearizable, token: None };
    let header = Some(ResponseHeader { revision: 7, ..ResponseHeader::default() });
    let written = etcd_operation(1, 0, &put, &PutResponse { header, ..PutResponse::default() });
    let check = |token: Option<&'static str>, found: Option<(i64, &'static str)>| {
        let get = EtcdCall { value: None, level: Consistency::Session, token: token.map(Bytes::from), ..put.clone() };
        let pair = |(mod_revision, value): (i64, &'static str)| KeyValue {
            mod_revision,
            value: value.into(),
            ..KeyValue::default()
        };
        let response = RangeResponse { kvs: found.map(pair).into_iter().collect(), ..RangeResponse::default() };
        workload(0).check(&[written.clone(), etcd_operation(2, 10, &get, &response)]).map_err(|v| v.what)
    };
    assert_eq!((check(None, None), check(Some("t"), Some((7, "v")))), (Ok(()), Ok(())));
    assert!(check(Some("t"), None).unwrap_err().contains("its session had seen version 7"));
    assert!(check(None, Some((7, "other"))).unwrap_err().contains("nobody had written"));
    assert!(check(None, Some((8, "v"))).unwrap_err().contains("nobody had written"));
}
