//! The warm-up and the measured window.

use crate::client::{Client, Cluster};
use crate::control::{Control, Phase, Progress};
use crate::error::Error;
use crate::keys::fresh_rng;
use crate::plan::Plan;
use crate::recorder::{Recorder, Window};
use crate::report::{RateReport, Report};
use crate::request::{Completion, Operation, Request};
use crate::schedule::Schedule;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::{Duration, Instant};
use stdx::Rng;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Clients that connect at the same time. A node hashes only a few passwords at once.
const CONNECTING_MAX: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Connects the clients, runs them, and waits for their last replies.
pub(crate) async fn measure(cluster: &Arc<Cluster>, plan: &Plan, control: &Arc<Control>) -> Result<Report, Error> {
    let clients = control.unless_interrupted(connect(cluster, plan, control)).await.ok_or(Error::Interrupted)??;
    let origin = Instant::now();
    let recorder = Arc::new(Recorder::new(Window::new(origin, plan.warmup, plan.duration)));
    let schedule = plan.rate.map(|rate| Arc::new(Schedule::new(origin, rate)));
    let mut tasks = JoinSet::new();
    if let Some(schedule) = schedule.clone() {
        let (recorder, control) = (recorder.clone(), control.clone());
        tasks.spawn_blocking(move || schedule.pace(&recorder.window, &control));
    }
    for client in clients {
        let driver = Driver { client, plan: plan.clone(), recorder: recorder.clone(), rng: fresh_rng() };
        match schedule.clone() {
            Some(schedule) => tasks.spawn(driver.open_loop(schedule)),
            None => tasks.spawn(driver.closed_loop()),
        };
    }

    let window = &recorder.window;
    follow(Phase::WarmingUp, origin, window.start(), &recorder, control).await;
    let busy_before = busy_time();
    follow(Phase::Measuring, window.start(), window.end(), &recorder, control).await;
    window.cut(Instant::now());
    let (busy, length) = (busy_time().saturating_sub(busy_before), window.length());
    control.unless_abandoned(tasks.join_all()).await;
    if length.is_zero() {
        return Err(Error::Interrupted);
    }

    let (routes, total, seconds) = (&cluster.routes, recorder.total.series(length), length.as_secs_f64());
    let mut nodes = routes.serving();
    nodes.truncate(if routes.is_sharded() { nodes.len() } else { plan.clients as usize });
    Ok(Report {
        addresses: nodes.into_iter().map(|node| routes.endpoint(node).to_string()).collect(),
        sharded: routes.is_sharded(),
        seconds,
        interrupted: length < plan.duration,
        get: (plan.read_percent > 0).then(|| recorder.reads.series(length)),
        set: (plan.read_percent < 100).then(|| recorder.writes.series(length)),
        errors: recorder.errors(),
        rate: plan.rate.zip(schedule).map(|(rate, schedule)| RateReport {
            per_second: rate,
            sustained: RateReport::is_sustained(rate, seconds, recorder.total.on_schedule()),
            unsent: schedule.backlog(),
            send_delay_ms: recorder.send_delays.latency(),
        }),
        total,
        generator_busy: (busy.as_secs_f64() / seconds / plan.threads as f64).min(1.0),
    })
}

/// Opens every connection that the clients are known to need.
async fn connect(cluster: &Arc<Cluster>, plan: &Plan, control: &Control) -> Result<Vec<Client>, Error> {
    control.begin(Phase::Connecting, plan.clients);
    let (routes, leaders) = (&cluster.routes, &cluster.routes.serving());
    let clients = stream::iter(0..plan.clients as usize).map(|number| async move {
        let (mut client, seed) = (Client::new(cluster.clone(), number, plan.timeout), [routes.seed(number)]);
        for node in if routes.is_sharded() { &leaders[..] } else { &seed } {
            client.connect(*node).await?;
        }
        control.advance();
        Ok(client)
    });
    clients.buffer_unordered(CONNECTING_MAX).try_collect().await
}

/// Publishes the progress of a phase until its end or an interrupt.
async fn follow(phase: Phase, start: Instant, end: Instant, recorder: &Recorder, control: &Control) {
    let millis = |time: Instant| time.saturating_duration_since(start).as_millis() as u64;
    let publish = async {
        loop {
            let now = Instant::now().min(end);
            let (requests, errors) = (recorder.total.count(), recorder.errors().iter().map(|kind| kind.count).sum());
            control.publish(Progress { phase, done: millis(now), total: millis(end), requests, errors });
            if now == end {
                break;
            }
            tokio::time::sleep_until(end.min(now + PROGRESS_INTERVAL).into()).await;
        }
    };
    control.unless_interrupted(publish).await;
}

/// How long the runtime's threads have not been idle, together.
fn busy_time() -> Duration {
    let metrics = Handle::current().metrics();
    (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum()
}

/// Draws the requests of one client, and records how they end.
struct Driver {
    client: Client,
    plan: Plan,
    recorder: Arc<Recorder>,
    rng: Rng,
}

impl Driver {
    /// Sends the next request as soon as one ends.
    async fn closed_loop(mut self) {
        let (mut completions, mut now, mut is_open) = (Vec::new(), Instant::now(), true);
        // The first requests are sent however late this task starts, so that every report has a latency or an error.
        while is_open || self.client.in_flight() > 0 {
            while is_open && self.has_capacity() {
                self.send(now, now);
            }
            self.client.receive(&mut completions).await;
            now = Instant::now();
            self.record(&mut completions, now);
            is_open = now < self.recorder.window.end();
        }
    }

    /// Sends the schedule's requests.
    async fn open_loop(mut self, schedule: Arc<Schedule>) {
        let (mut completions, mut is_open) = (Vec::new(), true);
        while is_open || self.client.in_flight() > 0 {
            let may_send = is_open && self.has_capacity();
            let mut due = tokio::select! {
                biased;
                () = self.client.receive(&mut completions) => None,
                due = schedule.next(), if may_send => {
                    is_open = due.is_some();
                    due
                }
            };
            let now = Instant::now();
            self.record(&mut completions, now);
            while self.has_capacity()
                && let Some(due) = due.take().or_else(|| schedule.try_next())
            {
                self.send(due, now.max(due));
            }
        }
    }

    fn has_capacity(&self) -> bool {
        self.client.in_flight() < self.plan.pipeline
    }

    fn send(&mut self, due: Instant, sent: Instant) {
        let operation = if self.rng.below(100) < self.plan.read_percent { Operation::Read } else { Operation::Write };
        self.client.send(Request { sent, ..Request::new(operation, self.rng.below(self.plan.keys), due) });
    }

    fn record(&self, completions: &mut Vec<Completion>, now: Instant) {
        completions.drain(..).for_each(|(request, result)| self.recorder.record(&request, result, now));
    }
}
