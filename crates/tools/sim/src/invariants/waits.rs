//! First come, first served: of the commands that block on one list at one leader, none gets an element while an
//! earlier one still waits. No client can tell which of two came first, so this checker observes the inputs and outputs
//! of a state side.
//!
//! It applies to the workload `queue`, whose commands fill one list at a time. If a transaction fills two, a command
//! that is woken for one may take from the other, as in Redis. A command that is pipelined behind one that waits for
//! the disk has not begun to wait, so it has no place in the wait queue yet.

use super::Broken;
use bytes::Bytes;
use cluster::Work;
use command::{Reply, SessionId};
use node::{Fetched, StateEvent, StateInput, StateOutput, Task};
use std::time::Duration;
use stdx::{Mono, ShardId};
use workload::Queue;

/// A node may round a time-out down by so much.
const ROUNDING: Duration = Duration::from_millis(1);

/// The unanswered blocking commands at one state side, in order of arrival. `R` identifies the waiter.
pub struct Waits<R> {
    waits: Vec<Wait<R>>,
    /// The fetches that have not ended.
    fetches: Vec<Fetched>,
}

struct Wait<R> {
    to: R,
    shard: ShardId,
    session: SessionId,
    lists: Vec<Bytes>,
    since: Mono,
    timeout: Duration,
}

impl<R> Default for Waits<R> {
    fn default() -> Waits<R> {
        Waits { waits: Vec::new(), fetches: Vec::new() }
    }
}

impl<R: Clone + PartialEq> Waits<R> {
    /// Notes an input of the state side.
    pub fn input(&mut self, input: &StateInput<R>) {
        match input {
            StateInput::Tasks(tasks) => {
                let is_parked = |wait: &Wait<R>| self.fetches.iter().any(|fetch| wait.is_behind(fetch));
                self.waits.extend(tasks.iter().filter_map(Wait::of).filter(|wait| !is_parked(wait)));
            }
            StateInput::Fetched(ended) => {
                if let Some(place) = self.fetches.iter().position(|fetch| fetch == ended) {
                    self.fetches.swap_remove(place);
                }
            }
            // A wait queue lasts only as long as its leader.
            StateInput::Event(StateEvent::Role { shard, .. }) => self.waits.retain(|wait| wait.shard != *shard),
            _ => {}
        }
    }

    /// Checks an output of the state side.
    pub fn output(&mut self, output: &StateOutput<R>, now: Mono) -> Result<(), Broken> {
        let (to, reply) = match output {
            StateOutput::Reply(to, outcome) => (to, outcome.as_ref().ok()),
            StateOutput::Bounce(task, _) => (&task.to, None),
            StateOutput::Fetch(fetch) => {
                self.waits.retain(|wait| !wait.is_behind(&fetch.fetched));
                self.fetches.push(fetch.fetched);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let Some(place) = self.waits.iter().position(|wait| wait.to == *to) else { return Ok(()) };
        let Wait { shard, lists, .. } = self.waits.remove(place);
        let list = match reply {
            Some(Reply::Array(pair)) => lists.iter().find(|list| pair.first() == Some(&Reply::Bulk((*list).clone()))),
            Some(Reply::Bulk(_)) => lists.first(),
            _ => None,
        };
        let Some(list) = list else { return Ok(()) };
        // Elements are answered in the order in which they were taken. A timeout may be answered later.
        let is_passed_over = |earlier: &Wait<R>| {
            earlier.shard == shard
                && earlier.lists.contains(list)
                && now.since(earlier.since) + ROUNDING < earlier.timeout
        };
        if self.waits[..place].iter().any(is_passed_over) {
            return Err(format!("{shard} gave an element of {list:?} to a client while an earlier one waits for it"));
        }
        Ok(())
    }
}

impl<R: Clone> Wait<R> {
    fn of(task: &Task<R>) -> Option<Wait<R>> {
        let Work::Blocking { command, .. } = &task.request.work else { return None };
        if task.request.is_resend() {
            // Its element may be one that an earlier attempt has taken.
            return None;
        }
        let (lists, timeout) = Queue::wait(&command.args)?;
        // Without a hash tag the lists lie on several shards, between which there is no order.
        if lists.iter().any(|list| list.windows(2).any(|pair| pair == b"{}")) {
            return None;
        }
        let since = task.blocking.as_ref()?.since;
        let (shard, session) = (task.request.shard, task.request.session);
        Some(Wait { to: task.to.clone(), shard, session, lists: lists.to_vec(), since, timeout })
    }

    fn is_behind(&self, fetch: &Fetched) -> bool {
        (self.shard, self.session) == (fetch.shard, fetch.session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::Request;
    use command::{Command, Fault};
    use stdx::NodeId;

    fn task(client: usize, line: &str) -> Task<usize> {
        let command = Command::parse(line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()).unwrap();
        let (session, work) =
            (SessionId { node: NodeId(1), client: 1 }, Work::Blocking { command, number: 1, waited_ms: 0 });
        let request = Request {
            shard: ShardId(1),
            session,
            db: 0,
            resp: 2,
            timeout_ms: 1,
            freshness: cluster::Freshness::Latest,
            principal: cluster::Principal::Client,
            forwarding: None,
            work,
        };
        Task::new(request, Mono(0), client)
    }

    /// Whether these answers may come a second after those commands.
    fn is_fair(commands: &[&str], outputs: &[StateOutput<usize>]) -> bool {
        let mut waits = Waits::default();
        waits.input(&StateInput::Tasks(commands.iter().enumerate().map(|(client, line)| task(client, line)).collect()));
        outputs.iter().all(|output| waits.output(output, Mono(0) + Duration::from_secs(1)).is_ok())
    }

    fn popped(client: usize, list: &str) -> StateOutput<usize> {
        StateOutput::Reply(client, Ok(Reply::Array(vec![Reply::bulk(list.as_bytes()), Reply::bulk(b"e")])))
    }

    const A: &str = "BLPOP queue:a 2";

    #[test]
    fn nobody_is_passed_over() {
        assert!(is_fair(&[A, A], &[popped(0, "queue:a"), popped(1, "queue:a")]));
        assert!(!is_fair(&[A, A], &[popped(1, "queue:a")]));
        assert!(!is_fair(&["BLPOP queue:b queue:a 0", A], &[popped(1, "queue:a")]));
        let moves = "BLMOVE queue:a queue:d LEFT RIGHT 2";
        assert!(!is_fair(&[moves, A], &[popped(1, "queue:a")]));
        assert!(!is_fair(&[A, moves], &[StateOutput::Reply(1, Ok(Reply::bulk(b"e")))]));
    }

    #[test]
    fn only_who_still_waits_for_that_list_counts() {
        assert!(is_fair(&[A, "BLPOP queue:a queue:b 2"], &[popped(1, "queue:b")]));
        assert!(is_fair(&["BLPOP queue:a 0.5", A], &[popped(1, "queue:a")]));
        assert!(is_fair(&[A, A], &[StateOutput::Reply(0, Err(Fault::Unblocked)), popped(1, "queue:a")]));
        assert!(is_fair(&[A, A], &[StateOutput::Bounce(task(0, A), None), popped(1, "queue:a")]));
        assert!(is_fair(&[A, A], &[StateOutput::Reply(1, Ok(Reply::NullArray))]));
        assert!(is_fair(&["BLPOP other 2", "BLPOP other 2"], &[popped(1, "other")]));
    }
}
