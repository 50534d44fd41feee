use super::*;
use cluster::Principal;
use command::{Command, SessionId};
use stdx::{NodeId, ShardId};
use storage::Visit;

/// A leader whose entries are applied as they are sealed.
#[derive(Default)]
struct Leader {
    records: Records,
    stored: StoredReplies,
    now: Mono,
}

#[derive(Default)]
struct Records(BTreeMap<Bytes, Bytes>);

impl View for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, _: &[u8], _: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.0.iter().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn scan_reverse(&self, _: &[u8], _: &[u8], _: Visit<'_>) -> Result<(), EngineError> {
        unreachable!("stored replies are read in ascending order")
    }
}

impl Leader {
    fn admit(&mut self, request: &Request) -> Admission {
        self.stored.admit(request, &self.records, self.now).unwrap()
    }

    fn run(&mut self, request: &Request, reply: Reply, has_effects: bool) {
        assert_eq!(self.admit(request), Admission::Run);
        self.stored.note(request, &reply, has_effects, self.now);
    }

    fn seal(&mut self) {
        for (key, value) in self.stored.take_changes() {
            match value {
                Some(value) => self.records.0.insert(key, value),
                None => self.records.0.remove(&key),
            };
        }
    }

    fn fail_over(&mut self) {
        self.seal();
        self.stored = StoredReplies::load(&self.records, self.now).unwrap();
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        if self.stored.expire(self.now) {
            self.seal();
        }
    }
}

fn request(client: u64, sequence: u64, change: impl FnOnce(&mut Forwarding)) -> Request {
    let mut forwarding = Forwarding { sequence, epoch: 1, follows: true, ..Forwarding::default() };
    change(&mut forwarding);
    let request = Request::new(ShardId(1), SessionId { node: NodeId(2), client }, Principal::Client, Work::Unwatch, 1);
    Request { forwarding: Some(Box::new(forwarding)), ..request }
}

fn first(client: u64, sequence: u64) -> Request {
    request(client, sequence, |_| {})
}

fn resend(client: u64, sequence: u64) -> Request {
    request(client, sequence, |f| (f.epoch, f.is_resend) = (2, true))
}

fn blocking(request: Request) -> Request {
    let command = Command::parse(["blpop", "q", "0"].into_iter().map(Bytes::from).collect()).unwrap();
    Request { work: Work::Blocking { command, number: 1, waited_ms: 0 }, ..request }
}

fn replay(reply: impl Into<Reply>) -> Admission {
    Admission::Replay(reply.into())
}

#[test]
fn a_resend_finds_the_reply_and_fences_the_first_attempts() {
    for is_new_leader in [false, true] {
        let mut leader = Leader::default();
        leader.run(&first(1, 1), 7.into(), true);
        if is_new_leader {
            leader.fail_over();
        }
        assert_eq!((leader.admit(&resend(1, 1)), leader.admit(&resend(1, 2))), (replay(7), Admission::Run));
        leader.fail_over();
        assert_eq!(leader.admit(&first(1, 2)), Admission::Fenced);
    }
}

#[test]
fn a_reply_without_effects_is_stored_only_before_a_write_of_its_session() {
    let mut leader = Leader::default();
    leader.run(&first(1, 1), 10.into(), false);
    leader.run(&first(2, 2), 20.into(), false);
    leader.run(&first(3, 3), Reply::bulk(&[0; 100_000]), false);
    leader.seal();
    assert!(leader.records.0.is_empty());
    leader.run(&first(1, 4), Reply::OK, true);
    leader.run(&first(3, 5), Reply::bulk(&vec![0; REPLY_BYTES_MAX]), true);
    leader.fail_over();
    let found = [(1, 1), (2, 2), (3, 3), (3, 5)].map(|(client, sequence)| leader.admit(&resend(client, sequence)));
    assert_eq!(found, [replay(10), Admission::Run, replay(Fault::Overwritten), replay(Fault::OutcomeUnknown)]);
}

#[test]
fn acknowledged_records_are_reused_but_not_those_of_blocking_commands() {
    let mut leader = Leader::default();
    leader.run(&blocking(first(1, 1)), 1.into(), true);
    for sequence in 2..1_000 {
        leader.run(&request(2, sequence, |f| f.acknowledged = sequence - 2), Reply::OK, true);
        leader.seal();
    }
    assert_eq!(leader.records.0.len(), 4);
    assert_eq!(leader.admit(&blocking(resend(1, 1))), replay(1));
    leader.run(&request(2, 1_000, |f| (f.epoch, f.finished_waits) = (2, vec![1])), Reply::OK, true);
    assert!(leader.stored.senders.values().all(|replies| replies.waits.is_empty()));
}

#[test]
fn unacknowledged_replies_expire_and_the_fence_later() {
    let mut leader = Leader::default();
    leader.run(&resend(1, 1), Reply::OK, true);
    leader.run(&blocking(resend(2, 2)), Reply::OK, true);
    leader.seal();
    let just_short = REPLY_RETENTION - Duration::from_secs(1);
    for (time, records) in [(just_short, 3), (Duration::from_secs(1), 1), (FENCE_RETENTION, 0)] {
        leader.pass(time);
        assert_eq!(leader.records.0.len(), records);
    }
    leader.pass(Duration::ZERO);
    assert!(leader.stored.senders.is_empty());
}

#[test]
fn an_erasure_empties_replies_after_the_resend_window_and_none_runs_twice() {
    let (mut leader, data) = (Leader::default(), Reply::Bulk(Bytes::from_static(b"marker")));
    let holds_data = |leader: &Leader| leader.records.0.values().any(|value| value.ends_with(b"marker"));
    let scrub = |leader: &mut Leader| {
        let scrubbed = leader.stored.scrub(&leader.records, Mono(0), leader.now).unwrap();
        leader.seal();
        scrubbed.is_complete
    };
    leader.run(&first(1, 1), data, true);
    leader.pass(Duration::from_secs(1));
    leader.fail_over();
    assert!(!scrub(&mut leader) && holds_data(&leader), "its sender may still resend it");
    leader.pass(command::RESEND_WINDOW);
    assert!(scrub(&mut leader) && !holds_data(&leader));
    let resend = request(1, 1, |forwarding| (forwarding.is_resend, forwarding.epoch) = (true, 2));
    assert_eq!(leader.admit(&resend), Admission::Replay(Fault::OutcomeUnknown.into()));
}
