mod grown;
mod transfers;
mod votes;
mod wakes;

use super::message::{Lock, Prepare};
use super::*;
use crate::replica::testing::{Bench, SHARD, TERM, command};
use cluster::Work;
use command::SlotRange;
use prost::Message as _;
use state::cross_shard::{Changes, Needs};

const PAGE_BYTES: usize = 2_000;

fn next(mail: &mut Mail) -> Option<Body> {
    mail.inbox.pop_front().and_then(|(_, message)| message.body)
}

/// Asks a participant for the exclusive lock of one key, as a coordinator on the same shard. Returns the answer.
fn lock(
    bench: &mut Bench,
    participant: &mut Participant,
    mail: &mut Mail,
    number: u64,
    is_sealed: bool,
) -> Option<Body> {
    let mut needs = Needs::default();
    needs.declare(0, &command("SET k v"));
    let lock =
        Lock { needs, is_exclusive: true, last_slot: SlotRange::ALL.end.into(), hold_ms: 1_000, ..Lock::default() };
    bench.run(|proposer, cx| participant.lock(id(number), 1, lock, is_sealed, mail, proposer, cx)).unwrap();
    next(mail)
}

fn id(number: u64) -> TransactionId {
    TransactionId::new(SHARD, TERM, number)
}

#[test]
fn a_participant_votes_after_its_record_is_applied_and_keeps_the_locks_until_the_decision() {
    let (bench, participant) = (&mut Bench::new(SHARD), &mut Participant::default());
    let mail = &mut Mail::new(SHARD, Outbox::default());
    let Some(Body::Granted(granted)) = lock(bench, participant, mail, 1, false) else { panic!("the key is free") };
    let changes = Some(Changes::default().encode_to_vec().into());
    let prepare = Prepare { grant: granted.grant, time_ms: granted.time_ms, changes, oldest_waiter: None };
    bench.run(|proposer, cx| participant.vote(id(1), prepare, false, mail, proposer, cx));
    assert!(next(mail).is_none());
    mail.applied(bench.commit().unwrap());
    assert!(matches!(next(mail), Some(Body::Vote(true))));

    participant.drop_grants(None, &mut bench.proposer.overlay.locks);
    assert!(matches!(lock(bench, participant, mail, 2, false), Some(Body::Queued(()))));
    bench.run(|proposer, cx| participant.resolve(id(1), false, mail, proposer, cx)).unwrap();
    assert!(bench.proposer.overlay.locks.is_empty());
}

#[test]
fn in_a_stream_of_transactions_an_installation_waits_for_the_next_prepare_record() {
    let (bench, participant) = (&mut Bench::new(SHARD), &mut Participant::default());
    let mail = &mut Mail::new(SHARD, Outbox::default());
    let is_delayed = |bench: &Bench, participant: &Participant, mail: &Mail| {
        let sequence = bench.proposer.next_sequence();
        participant.delays_entry(sequence, bench.now) && !mail.awaits(sequence)
    };
    for number in 1..=3 {
        let Some(Body::Granted(granted)) = lock(bench, participant, mail, number, false) else { panic!("it is free") };
        let changes = Some(Changes::default().encode_to_vec().into());
        let prepare = Prepare { grant: granted.grant, time_ms: granted.time_ms, changes, oldest_waiter: None };
        bench.run(|proposer, cx| participant.vote(id(number), prepare, false, mail, proposer, cx));
        assert!(!is_delayed(bench, participant, mail));
        mail.applied(bench.commit().unwrap());
        mail.inbox.clear();
        bench.run(|proposer, cx| participant.resolve(id(number), true, mail, proposer, cx)).unwrap();
        assert_eq!(is_delayed(bench, participant, mail), number > 1);
    }
    bench.now = bench.now + Duration::from_millis(5);
    assert!(!is_delayed(bench, participant, mail));
}

#[test]
fn a_participant_refuses_locks_when_sealed_and_votes_against_a_dropped_grant() {
    let (bench, participant) = (&mut Bench::new(SHARD), &mut Participant::default());
    let mail = &mut Mail::new(SHARD, Outbox::default());
    assert!(matches!(lock(bench, participant, mail, 1, true), Some(Body::Refused(()))));
    let Some(Body::Granted(granted)) = lock(bench, participant, mail, 2, false) else { panic!("the key is free") };
    participant.drop_grants(None, &mut bench.proposer.overlay.locks);
    let prepare = Prepare { grant: granted.grant, time_ms: granted.time_ms, changes: None, oldest_waiter: None };
    bench.run(|proposer, cx| participant.vote(id(2), prepare, false, mail, proposer, cx));
    assert!(matches!(next(mail), Some(Body::Vote(false))));
}

/// A coordinator with one request for a transaction.
fn coordinating(bench: &mut Bench) -> Transactions<u64> {
    let (mut transactions, task) =
        (Transactions::new(SHARD, Outbox::default(), PAGE_BYTES), bench.task(1, Work::Single(command("INCR k"))));
    bench.run(|proposer, cx| transactions.begin(task, None, proposer, cx));
    transactions
}

fn step(bench: &mut Bench, transactions: &mut Transactions<u64>, queue: &mut Queue<u64>) -> bool {
    let progress = bench.run(|proposer, cx| transactions.step(false, false, |_, _| Ok(()), queue, proposer, cx));
    transactions.check_invariants(&bench.proposer.overlay.locks);
    !matches!(progress.unwrap(), Progress::Idle)
}

#[test]
fn a_coordinator_answers_when_its_decision_is_applied() {
    let (bench, queue) = (&mut Bench::new(SHARD), &mut Queue::default());
    let transactions = &mut coordinating(bench);
    while step(bench, transactions, queue) {}
    assert_eq!((bench.replies(), transactions.tasks().count()), (vec![], 0));
    bench.commit();
    assert_eq!(bench.replies(), [(1, Reply::Integer(1))]);
    assert_eq!(bench.execute("INCR k"), Reply::Integer(2));
}

#[test]
fn the_end_of_an_epoch_requeues_an_undecided_request_and_frees_its_locks() {
    let (bench, queue) = (&mut Bench::new(SHARD), &mut Queue::default());
    let transactions = &mut coordinating(bench);
    while bench.proposer.overlay.locks.is_empty() {
        assert!(step(bench, transactions, queue));
    }
    bench.run(|proposer, cx| transactions.reset(queue, proposer, cx));
    assert_eq!((queue.len(), transactions.tasks().count(), bench.commit()), (1, 0, None));
    assert!(bench.proposer.overlay.locks.is_empty());
}
