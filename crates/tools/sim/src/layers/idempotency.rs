//! Clients on every node send the same few requests with idempotency keys.
//!
//! - A key's work starts only if all its earlier starts have finished without an effect.
//! - A replayed response is that of the one run, and goes only to a request with the same content.

use super::{Executor, Host, Phase, Scenario};
use bytes::Bytes;
use layer::idempotency::{Attempt, Outcome, Refusal, Request, run_once, sweep};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const REPLAYED: &str = "response replayed";
const REPLAYED_ELSEWHERE: &str = "replay on another node";
const OVERLAPPED: &str = "repeat during the work";
const RETRIED: &str = "run after a released claim";
const ABANDONED: &str = "claim abandoned";
const REUSED: &str = "key reused for other content";

const CLIENTS: usize = 3;
const THINK_MS_MAX: u64 = 100;
/// A fresh key comes into use at this interval, in nanoseconds. Most requests use the latest.
const KEY_INTERVAL_NS: u64 = 100_000_000;
const WORK_MS_MAX: u64 = 30;
/// Some work lasts long enough for heartbeats.
const LONG_WORK_MS_MAX: u64 = 3_000;
const LONG_WORK_ONE_IN: u64 = 40;

/// The scenario, with the latest run of each key.
#[derive(Clone, Default)]
pub struct IdempotencyScenario(Rc<RefCell<BTreeMap<u64, Run>>>);

#[derive(Clone)]
struct Run {
    node: u64,
    content: u8,
    /// `None` while it runs, and for good if it was cancelled or its process died.
    attempt: Option<Attempt<()>>,
}

impl Scenario for IdempotencyScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![REPLAYED, REPLAYED_ELSEWHERE, OVERLAPPED, RETRIED, ABANDONED, REUSED]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        for _ in 0..CLIENTS {
            let (scenario, host) = (self.clone(), host.clone());
            executor.spawn_client(async move {
                while host.phase() < Phase::Stopped {
                    let latest = host.time().0 / KEY_INTERVAL_NS;
                    let key = if host.one_in(8) { host.below(latest) } else { latest };
                    host.cancellable(scenario.send(&host, key, u8::from(host.one_in(10)))).await;
                    host.pause(THINK_MS_MAX).await;
                }
            });
        }
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        for (&key, &Run { content, .. }) in self.0.borrow().iter() {
            let (scenario, host) = (self.clone(), host.clone());
            executor.spawn_client(async move { scenario.send(&host, key, content).await });
        }
        let host = host.clone();
        executor.spawn_client(async move {
            let removed = sweep(&host.keyspace()).await.unwrap_or(0);
            host.require(removed == 0, || format!("the sweeper removed {removed} records before their time"));
        });
    }
}

impl IdempotencyScenario {
    fn run_of(&self, key: u64) -> Option<Run> {
        self.0.borrow().get(&key).cloned()
    }

    async fn send(&self, host: &Host, key: u64, content: u8) {
        let request = Request::new(1, &[&key.to_be_bytes()], [[content]]);
        let began_during_work = self.run_of(key).is_some_and(|run| run.attempt.is_none());
        let answer = run_once(&host.keyspace(), &request, self.work(host, key, content)).await;
        host.note(format!("key {key} with content {content}: {answer:?}"));
        host.cover(ABANDONED, answer == Err(Refusal::OutcomeUnknown));
        host.cover(REUSED, answer == Err(Refusal::KeyReused));
        let Ok(Outcome::Replayed(response)) = answer else { return };
        let attempt = Some(Attempt::Ran(response));
        let run = self.run_of(key).filter(|run| run.content == content && run.attempt == attempt);
        host.require(run.is_some(), || format!("key {key} replayed {attempt:?}, which its work did not return"));
        host.cover(REPLAYED, true);
        host.cover(REPLAYED_ELSEWHERE, run.is_some_and(|run| run.node != host.node.0));
        host.cover(OVERLAPPED, began_during_work);
    }

    async fn work(&self, host: &Host, key: u64, content: u8) -> Attempt<()> {
        let run = Run { node: host.node.0, content, attempt: None };
        host.note(format!("the work of key {key} starts"));
        if let Some(earlier) = self.0.borrow_mut().insert(key, run.clone()) {
            let had_no_effect = earlier.attempt == Some(Attempt::NotRun(()));
            host.require(had_no_effect, || format!("the work of key {key} ran on n{} and n{}", earlier.node, run.node));
            host.cover(RETRIED, true);
        }
        host.pause(if host.one_in(LONG_WORK_ONE_IN) { LONG_WORK_MS_MAX } else { WORK_MS_MAX }).await;
        let response = Bytes::from(format!("{:x}", host.below(u64::MAX)));
        let attempt = if host.one_in(4) { Attempt::NotRun(()) } else { Attempt::Ran(response) };
        self.0.borrow_mut().insert(key, Run { attempt: Some(attempt.clone()), ..run });
        attempt
    }
}
