//! Postponed reads keep their order in a pipeline.

use super::*;
use node::{MemoryBudget, Postponed};

impl Bench {
    fn submit_read(&mut self, name: &'static str) {
        let read = task_of(Work::Single(command(&["get", name])), name, 1, self.now);
        self.dispatcher.submit(read, self.now, &mut self.out);
    }

    fn postpone(&mut self, name: &'static str) -> Option<Postponed> {
        self.dispatcher.postpone(self.sent[name])
    }

    /// Answers a request, and says what follows.
    fn answer(&mut self, name: &'static str) -> String {
        self.replied(name, ForwardedReply::Done(Reply::Integer(1), 0));
        self.seen()
    }
}

#[test]
fn later_requests_wait_for_a_postponed_read() {
    let (mut bench, budget) = (Bench::at(ClusterVersion::LATEST), Arc::new(MemoryBudget::default()));
    ["a", "b"].into_iter().for_each(|name| bench.submit_read(name));
    assert_eq!(bench.seen(), "a>2 b>2");
    let postponed = bench.postpone("a").unwrap();
    assert_eq!(bench.answer("b"), "", "it would show an older state than the repeated read");
    bench.wait(10_000);
    bench.submit("c", 1);
    bench.submit("x", 2);
    assert_eq!(bench.seen(), "x>2");
    bench.dispatcher.resume(postponed, Some(budget.reserve(1 << 20)), bench.now, &mut bench.out);
    assert_eq!((bench.seen().as_str(), budget.used()), ("a>2", 1 << 20));
    assert!(bench.dispatcher.has_reply_memory(bench.sent["a"]));
    assert_eq!((bench.answer("a").as_str(), budget.used()), ("a:done b>2 c>2", 0));
}

#[test]
fn a_read_is_not_repeated_after_a_later_write_or_answer() {
    let mut bench = Bench::at(ClusterVersion::LATEST);
    bench.submit_read("a");
    bench.submit("x", 1);
    ["b", "c"].into_iter().for_each(|name| bench.submit_read(name));
    assert_eq!(bench.seen(), "a>2 x>2 b>2 c>2");
    assert!(bench.postpone("a").is_none() && bench.postpone("x").is_none());
    assert_eq!(bench.answer("c"), "c:done");
    assert!(bench.postpone("b").is_none());
}

#[test]
fn writes_wait_behind_reads_while_there_are_slow_readers() {
    let mut bench = Bench::at(ClusterVersion::LATEST);
    bench.dispatcher.set_slow_readers(true);
    bench.submit("x", 1);
    ["a", "b"].into_iter().for_each(|name| bench.submit_read(name));
    bench.submit("c", 1);
    assert_eq!(bench.seen(), "x>2 a>2 b>2");
    let (later, earlier) = (bench.postpone("b").unwrap(), bench.postpone("a").unwrap());
    bench.dispatcher.resume(later, None, bench.now, &mut bench.out);
    assert_eq!(bench.answer("x"), "x:done");
    bench.dispatcher.resume(earlier, None, bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "a:BUSY b:BUSY c>2");
    assert_eq!((bench.answer("c").as_str(), bench.dispatcher.pending()), ("c:done", 0));
}

#[test]
fn a_postponed_weak_read_asks_its_replica_again() {
    let (mut bench, budget) = (Bench::at(ClusterVersion::LATEST), Arc::new(MemoryBudget::default()));
    let mut read = task_of(Work::Single(command(&["get", "a"])), "a", 1, bench.now);
    read.request.freshness = cluster::Freshness::Any;
    bench.dispatcher.submit(read, bench.now, &mut bench.out);
    let first = bench.seen();
    let postponed = bench.postpone("a").unwrap();
    bench.wait(10_000);
    bench.dispatcher.resume(postponed, Some(budget.reserve(1 << 20)), bench.now, &mut bench.out);
    assert_eq!(bench.seen(), first);
    assert!(bench.dispatcher.has_reply_memory(bench.sent["a"]));
    assert_eq!((bench.answer("a").as_str(), budget.used()), ("a:done", 0));
}

#[test]
fn a_read_that_is_postponed_again_keeps_the_time_of_its_first_attempt() {
    let (mut bench, budget) = (Bench::at(ClusterVersion::LATEST), Arc::new(MemoryBudget::default()));
    let began = bench.now;
    bench.submit_read("a");
    for _ in 0..3 {
        assert_eq!(bench.seen(), "a>2");
        assert!(!bench.dispatcher.has_reply_memory(bench.sent["a"]));
        bench.wait(1_000);
        let postponed = bench.postpone("a").unwrap();
        assert_eq!(postponed.since, began);
        bench.dispatcher.resume(postponed, Some(budget.reserve(0)), bench.now, &mut bench.out);
    }
}
