//! A connection in a simulated process, routed as crates/ports/zookeeper/src/route.rs routes it.

use super::client::{Client, Dial};
use super::{Clients, EXPIRED, MOVED, PAUSED, REPEATED, RESUMED};
use crate::layers::{Answer, Effect, Host, Phase};
use crate::node::{Waiter, etcd_shard};
use cluster::{Freshness, Work};
use command::Fault;
use gateway::etcd::{Route, route_alone};
use gateway::tree::WriteStream;
use gateway::{Context, RequestPath};
use layer::{BoxFuture, Transport};
use node::Task;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use stdx::{Mono, ShardId};
use zookeeper::{Error, Request, TreeWork};
use zookeeper_connection::{Connection, Established, Hub, Link, Rights, Shell, response_of};

/// How long a seat waits before it looks for a client again, and at most between two steps of its client.
const PAUSE_MS_MAX: u64 = 150;
/// How long the last requests of a connection that its client has given up may still be on their way.
const LATE_MS_MAX: u64 = 600;
/// No write may have an unknown outcome sooner: that is less than any timeout, and more than a resend needs to begin.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// Serves one connection at a time.
pub struct Seat {
    pub host: Host,
    pub hub: Arc<Hub>,
    pub clients: Clients,
}

fn shard(host: &Host) -> Option<ShardId> {
    etcd_shard(&host.surroundings().table).map(|shard| shard.id)
}

fn submit(host: &Host, task: impl FnOnce(Waiter) -> (RequestPath, Task<Waiter>)) -> BoxFuture<'static, Answer> {
    host.issue(|number| Effect::Task(Box::new(task(Waiter::Layer(number)))))
}

/// The answer to a request that needs no order: at once, or later.
fn send_alone(host: &Host, work: TreeWork, freshness: Freshness) -> Result<Answer, BoxFuture<'static, Answer>> {
    let (around, now) = (host.surroundings(), Transport::now(host));
    let cx = Context { gateway: &around.gateway, table: &around.table, now, wall: host.wall() };
    match shard(host)
        .ok_or(Fault::NoLeader)
        .and_then(|shard| route_alone(shard, Work::Tree(Box::new(work)), freshness, cx))
    {
        Err(fault) => Ok(Err(fault)),
        Ok(Route::Done(reply, _)) => Ok(Ok(reply)),
        Ok(Route::Long(read)) => Ok(read.run(&|| true)),
        Ok(Route::Send(path, request)) => Err(submit(host, |to| (path, Task::new(request, now, to)))),
    }
}

impl Link for Host {
    async fn ask(&self, work: TreeWork, freshness: Freshness) -> Answer {
        match send_alone(self, work, freshness) {
            Ok(answer) => answer,
            Err(answer) => answer.await,
        }
    }

    async fn sleep(&self, duration: Duration) {
        Transport::sleep(self, duration).await;
    }

    fn now(&self) -> Mono {
        Transport::now(self)
    }
}

/// An unanswered write.
#[derive(Clone, Copy)]
struct Write {
    sent_at: Mono,
    /// If this node proposed it, `Surroundings::coordination_snapshots` at that time. Such a write has no stored reply, so a snapshot
    /// that replaces its log entry hides its outcome.
    snapshots: Option<u64>,
}

struct SimShell<'h> {
    host: &'h Host,
    level: Freshness,
    writes: WriteStream,
    /// Slots and their answers.
    unanswered: Vec<(u64, Option<Write>, BoxFuture<'static, Answer>)>,
    last_read_slot: u64,
    /// The cluster has given one of its writes up, or refused one.
    has_failed: bool,
}

impl Shell for SimShell<'_> {
    type Ticket = ();

    fn freshness(&self) -> Freshness {
        self.level
    }

    fn read(&mut self, slot: u64, work: TreeWork, freshness: Freshness) -> Option<Answer> {
        self.host.cover(REPEATED, std::mem::replace(&mut self.last_read_slot, slot) == slot);
        send_alone(self.host, work, freshness).map_err(|answer| self.unanswered.push((slot, None, answer))).ok()
    }

    fn can_write(&self, unanswered: usize) -> bool {
        self.writes.can_send(unanswered, &self.host.surroundings().table)
    }

    fn write(&mut self, slot: u64, work: TreeWork, unanswered: usize) {
        let (around, sent_at, mut snapshots) = (self.host.surroundings(), Transport::now(self.host), None);
        let answer = submit(self.host, |to| {
            let (path, task) = self.writes.send(work, unanswered, to, &around.table, sent_at);
            snapshots = matches!(path, RequestPath::Local(_)).then_some(around.coordination_snapshots);
            (path, task)
        });
        self.unanswered.push((slot, Some(Write { sent_at, snapshots }), answer));
    }

    fn finish(&mut self, (): (), _: Option<Error>, _: usize) {}
}

impl SimShell<'_> {
    /// Delivers the answers that have arrived. Returns whether there were any.
    fn poll_answers(&mut self, connection: &mut Connection<()>, cx: &mut std::task::Context<'_>) -> bool {
        let (count, now) = (self.unanswered.len(), Transport::now(self.host));
        // A write may fail because an earlier one has, whose answer is still on its way.
        let first_write = self.unanswered.iter().find(|(_, write, _)| write.is_some()).map(|(slot, ..)| *slot);
        self.unanswered.retain_mut(|(slot, write, answer)| {
            let Poll::Ready(answer) = answer.as_mut().poll(cx) else { return true };
            if let Some(Write { sent_at, snapshots }) = *write {
                let (took, error) = (now.since(sent_at), response_of(answer.clone()).error);
                let is_hidden = snapshots.is_some_and(|then| then < self.host.surroundings().coordination_snapshots);
                let is_unknown =
                    matches!(answer, Err(Fault::OutcomeUnknown | Fault::Overwritten | Fault::NotLeader { .. }));
                let is_out_of_turn = answer.is_ok() && error == Some(Error::ConnectionLoss);
                let is_first_failure = first_write == Some(*slot) && !self.has_failed;
                let is_early =
                    is_first_failure && (is_out_of_turn || (is_unknown && !is_hidden && took < PATIENCE_MIN));
                self.host
                    .require(!is_early, || format!("a write closes its connection after only {took:?}: {answer:?}"));
                self.has_failed |= answer.is_err() || is_out_of_turn;
                self.host.cover(MOVED, error == Some(Error::SessionMoved));
                self.host.cover(PAUSED, error.is_none() && took > PATIENCE_MIN);
            }
            connection.deliver(*slot, answer);
            false
        });
        self.unanswered.len() < count
    }
}

impl Seat {
    /// Serves a connection of a client that looks for a node, if there is one.
    pub async fn serve_next(&self) {
        let host = &self.host;
        host.pause(PAUSE_MS_MAX).await;
        let index = host.below(self.clients.borrow().len() as u64) as usize;
        let (Some(shard), Some(dial)) = (shard(host), self.clients.borrow_mut()[index].dial(host)) else { return };
        let (sent_at, id) = (Transport::now(host), dial.terms.session);
        let work = if dial.is_new { TreeWork::Open(dial.terms.clone()) } else { TreeWork::Resume(dial.terms.clone()) };
        let established = Established::of(id, sent_at, Link::ask(host, work, Freshness::Latest).await);
        host.cover(RESUMED, established.is_ok() && !dial.is_new);
        host.cover(EXPIRED, matches!(established, Err(Error::SessionExpired)));
        match established {
            Ok(established) => self.serve(index, (&dial, established), shard).await,
            Err(Error::SessionExpired) => self.with(index, &dial, Client::forget_session).unwrap_or_default(),
            Err(_) => {}
        }
        self.with(index, &dial, Client::disconnect);
    }

    /// Acts on the client, unless it has given this connection up.
    fn with<T>(&self, index: usize, dial: &Dial, act: impl FnOnce(&mut Client) -> T) -> Option<T> {
        Some(&mut self.clients.borrow_mut()[index]).filter(|client| client.uses(dial, self.host.time())).map(act)
    }

    async fn serve(&self, index: usize, (dial, established): (&Dial, Established), shard: ShardId) {
        let (host, waker) = (&self.host, poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let timeout = Duration::from_millis(dial.terms.timeout_ms.into());
        let mut connection = Connection::new(&self.hub, timeout, Rights::default(), waker, Transport::now(host));
        connection.establish(established);
        let (level, writes) = (dial.level, WriteStream::new(&host.surroundings().gateway, shard));
        let mut shell = SimShell { host, level, writes, unanswered: Vec::new(), last_read_slot: 0, has_failed: false };
        let (mut inbound, mut tick, mut is_abandoned) =
            (VecDeque::<(i32, Request)>::new(), Box::pin(host.pause(1)), false);
        self.with(index, dial, |client| client.greeted(host, established.attachment, &mut inbound));
        loop {
            if !is_abandoned && self.with(index, dial, |_| ()).is_none() {
                is_abandoned = true;
                host.pause(LATE_MS_MAX).await;
            }
            while let Some((xid, request)) = inbound.pop_front() {
                if !connection.accepts(&request, &shell) {
                    inbound.push_front((xid, request));
                    break;
                }
                connection.submit(xid, request, (), &mut shell);
            }
            let has_ended = connection.advance(Transport::now(host), &mut shell).is_err();
            let output = std::mem::take(&mut connection.output);
            self.with(index, dial, |_| ())
                .inspect(|()| Client::receive(&mut self.clients.borrow_mut(), index, host, &output));
            if has_ended
                || (is_abandoned && inbound.is_empty() && shell.unanswered.is_empty())
                || host.phase() == Phase::Stopped
            {
                return;
            }
            if !output.is_empty() && !inbound.is_empty() {
                continue;
            }
            // Any wake-up may be the hub's.
            let mut has_waited = false;
            let has_ticked = poll_fn(|cx| {
                let (has_answers, has_ticked) =
                    (shell.poll_answers(&mut connection, cx), tick.as_mut().poll(cx).is_ready());
                if has_answers || has_ticked || std::mem::replace(&mut has_waited, true) {
                    Poll::Ready(has_ticked)
                } else {
                    Poll::Pending
                }
            });
            if has_ticked.await {
                tick.set(host.pause(PAUSE_MS_MAX));
                if self.with(index, dial, |client| client.step(host, &mut inbound)) == Some(true) {
                    connection.heard(Transport::now(host));
                }
            }
        }
    }
}
