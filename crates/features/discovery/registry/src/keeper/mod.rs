//! A member's background work: probes, expired TTLs, the removal of critical instances, and the locks of ended sessions.

mod schedule;
mod verdict;

use crate::model::{Health, Probe, Status};
use crate::view::Changes;
use crate::{Error, Registry};
use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use layer::{BoxFuture, Consistency};
use schedule::{Schedule, Subject, Task};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use stdx::Rng;

/// Probes in flight. Further ones wait, which delays results and falsifies none.
const PROBES_MAX: usize = 1024;
/// Other tasks in flight at which no further one is started.
const WRITES_MAX: usize = 256;
/// The shortest sleep, so that probes that are due close together share a wake-up.
const SLEEP_MIN: Duration = Duration::from_millis(20);
/// The sleep of a member with nothing on its agenda.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The result of one probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// What the target's answer means.
    pub status: Status,
    /// The answer or the error, for people.
    pub output: String,
}

/// Sends probes.
pub trait Prober: Send + Sync {
    /// Probes a target once. It must complete within the probe's timeout.
    fn probe<'a>(&'a self, probe: &'a Probe) -> BoxFuture<'a, Outcome>;
}

impl Registry {
    /// Does the duties of member `me` until the future is dropped. `on_error` is told of each failed write.
    pub async fn keep(&self, me: u64, prober: &dyn Prober, mut rng: Rng, on_error: impl Fn(&Error)) {
        let transport = self.keyspace.transport();
        let mut schedule = Schedule::new(me, rng.fork());
        *self.mirror.unseen.lock() = Some(Changes { members: true, ..Changes::default() });
        let mut probes = FuturesUnordered::<BoxFuture<'_, (Subject, Outcome)>>::new();
        let mut writes = FuturesUnordered::<BoxFuture<'_, (Subject, Result<(), Error>)>>::new();
        let (mut probed, mut written) = (Vec::<(Subject, Outcome)>::new(), Vec::<(Subject, Result<(), Error>)>::new());
        loop {
            let now = transport.now();
            {
                let changes = self.mirror.unseen.lock().replace(Changes::default()).unwrap_or_default();
                let view = self.view();
                schedule.update(&view, changes, now);
                for (subject, result) in written.drain(..) {
                    schedule.finish(&view, subject, result.inspect_err(&on_error).is_err(), now);
                }
                for (subject, Outcome { status, output }) in probed.drain(..) {
                    match schedule.probed(&view, &subject, Health::new(status, output), now) {
                        Some(txn) => writes.push(Box::pin(self.write(subject, Task::Commit(txn)))),
                        None => schedule.finish(&view, subject, false, now),
                    }
                }
                for is_probe in [false, true] {
                    while writes.len() < WRITES_MAX
                        && (!is_probe || probes.len() < PROBES_MAX)
                        && let Some((subject, task)) = schedule.start(&view, is_probe, now)
                    {
                        match task {
                            Task::Probe(probe) => {
                                probes.push(Box::pin(async move { (subject, prober.probe(&probe).await) }))
                            }
                            task => writes.push(Box::pin(self.write(subject, task))),
                        }
                    }
                }
            }
            let due = [schedule.next_due(false), schedule.next_due(true).filter(|_| probes.len() < PROBES_MAX)];
            let due = due.into_iter().flatten().min().filter(|_| writes.len() < WRITES_MAX);
            let sleep = transport.sleep(due.map_or(SLEEP_MAX, |due| due.since(now).clamp(SLEEP_MIN, SLEEP_MAX)));
            let results = poll_fn(|cx| {
                while let Poll::Ready(Some(result)) = probes.poll_next_unpin(cx) {
                    probed.push(result);
                }
                while let Poll::Ready(Some(result)) = writes.poll_next_unpin(cx) {
                    written.push(result);
                }
                if probed.is_empty() && written.is_empty() { Poll::Pending } else { Poll::Ready(()) }
            });
            select(results, select(self.mirror.has_unseen.raised(), sleep)).await;
        }
    }

    /// Carries out a task, and waits until the view has its effects.
    async fn write(&self, subject: Subject, task: Task) -> (Subject, Result<(), Error>) {
        let work = async {
            match task {
                Task::Commit(txn) => {
                    return Ok(self.reach(self.keyspace.over_quota().commit(txn).await?.revision).await?);
                }
                Task::Deregister { check, revision } => self.deregister_critical(&check, revision).await?,
                Task::EndSession { session, lease } => self.end_session(&session, lease).await?,
                Task::Probe(_) => unreachable!("probes are not writes"),
            }
            Ok(self.sync(Consistency::Linearizable).await?)
        };
        (subject, work.await)
    }
}
