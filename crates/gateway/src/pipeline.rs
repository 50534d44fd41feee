//! Replies of one connection, in the order of its commands, whatever the order in which answers come.

use super::action::{Finish, Turn};
use super::session::Session;
use crate::consistency::{Ticket, read_fault};
use crate::namespaces::DELETED;
use cluster::Work;
use cluster::{Request, Unblock};
use command::{Fault, Reply, Retry, Scope, SessionId};
use node::Ended;
use node::RouteTable;
use node::Task;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::{NodeId, ShardId};

/// Messages that may wait behind replies; more stay in the connection's mailbox, which is bounded by their size.
const FOLLOWERS_MAX: usize = 1024;

/// What comes back for a request.
pub type Answer = Result<Reply, Fault>;

/// A command whose reply has not left.
#[derive(Debug)]
struct Entry<M> {
    manner: M,
    state: State,
    /// What is to be carried out when the reply leaves.
    turns: Vec<Turn>,
    /// Counted among the reads until its reply leaves.
    read: bool,
}

#[derive(Debug)]
enum State {
    Ready(Reply),
    /// One shard was asked.
    Asked {
        asked: Asked,
        finish: Finish,
    },
    /// A read runs from a snapshot.
    Long,
    /// Several were.
    Fanned {
        parts: Vec<Asked>,
        answers: Vec<Option<Answer>>,
        missing: usize,
        finish: Finish,
    },
}

/// One request to a shard.
#[derive(Clone, Copy, Debug)]
struct Asked {
    ticket: Ticket,
    is_read: bool,
    /// It goes to whichever replica qualifies, in no order with other requests.
    at_replica: bool,
}

/// The last answer to a command arrived.
#[derive(Debug)]
pub struct Delivered<'a, M> {
    /// What the client will be told.
    pub reply: &'a Reply,
    /// How.
    pub manner: &'a mut M,
    /// The cluster refused it before it ran.
    pub refused: bool,
}

/// The commands of one connection whose replies have not left. `M` is the shell's: the manner in which a reply leaves.
#[derive(Debug)]
pub struct Pipeline<M> {
    first: u64,
    entries: VecDeque<Entry<M>>,
    ways: SmallVec<[UnderWay; 2]>,
    /// Shards were split or merged since the first of those under way was sent.
    regrouped: bool,
    reads: usize,
    /// Bytes of replies that wait for earlier ones.
    ready_bytes: usize,
    blocked: Option<Blocked>,
    /// Reads that run from a snapshot.
    long_reads: usize,
    /// What the client is told behind replies: before the command of which number it leaves.
    followers: VecDeque<(u64, Arc<Reply>)>,
}

/// A command that may wait, under way: until it is answered its connection takes up no other.
#[derive(Clone, Debug)]
pub struct Blocked {
    slot: u64,
    /// Whose it is.
    pub session: SessionId,
    /// The shard that it was sent to.
    pub shard: ShardId,
    /// Which of the session's waits it is.
    pub number: u64,
    /// What it waits for.
    scope: Scope,
    ended: Ended,
}

impl Blocked {
    /// Ends the wait for whoever holds its task on this node. The local worker of the shard and the dispatcher are to be
    /// told, for the case that it rests with one of them.
    pub fn end(&self, how: Unblock) {
        self.ended.set(how);
    }

    /// Where it may wait: at the shard that it was sent to, or at the one that has its slot by now.
    pub fn places(&self, table: &RouteTable) -> impl Iterator<Item = ShardId> + use<> {
        let holder = match (table.map.namespace_of(self.shard), self.scope) {
            (Some(namespace), Scope::Slot(slot)) => table.shard(namespace, slot).map(|holder| holder.id),
            _ => None,
        };
        std::iter::once(self.shard).chain(holder.filter(|holder| *holder != self.shard))
    }
}

/// How requests get to the leader of their shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// Straight to the local worker of this number.
    Local(usize),
    /// Through the dispatcher.
    Dispatched,
}

/// Requests of one shard that are not answered; all of them went the same way.
#[derive(Debug)]
struct UnderWay {
    shard: ShardId,
    way: Way,
    count: usize,
}

impl<M> Default for Pipeline<M> {
    fn default() -> Pipeline<M> {
        Pipeline {
            first: 0,
            entries: VecDeque::new(),
            ways: SmallVec::new(),
            regrouped: false,
            reads: 0,
            ready_bytes: 0,
            blocked: None,
            long_reads: 0,
            followers: VecDeque::new(),
        }
    }
}

impl<M> Pipeline<M> {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether every reply has left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// How a request travels: as those before it that are under way to its shard, because it could overtake them otherwise;
    /// else straight to the worker here if this node leads the shard. A worker that leads no more gives all of them back in
    /// order.
    fn way(&self, request: &Request, table: &RouteTable, node: NodeId) -> Way {
        let Some(handle) = table.shards.get(&request.shard).filter(|h| h.local.is_some()) else {
            return Way::Dispatched;
        };
        let here = if handle.leader() == Some(node) { Way::Local(handle.worker) } else { Way::Dispatched };
        self.ways.iter().find(|w| w.shard == request.shard).map_or(here, |w| w.way)
    }

    /// Notes that another table is in force for this connection.
    pub fn sees(&mut self, old: &RouteTable, new: &RouteTable) {
        let same =
            || old.map.next_shard == new.map.next_shard && old.serving().map(|s| s.id).eq(new.serving().map(|s| s.id));
        self.regrouped |= !self.ways.is_empty() && !same();
    }

    /// Whether requests are under way that went otherwise than they would go now, because this node began or ceased
    /// to lead their shard. A worker that leads no more gives back what it did not carry out, and what is sent before
    /// those are answered could overtake them: straight to the worker if this node leads again, or through the
    /// dispatcher, which does not know what is in the worker's hands. So could what is sent to a shard that took over slots.
    #[must_use]
    pub fn is_stranded(&self, table: &RouteTable, node: NodeId) -> bool {
        if self.regrouped && !self.ways.is_empty() {
            return true;
        }
        let led_here = |shard: &ShardId| table.shards.get(shard).is_some_and(|handle| handle.leader() == Some(node));
        self.ways.iter().any(|w| matches!(w.way, Way::Local(_)) != led_here(&w.shard))
    }

    /// Reads whose reply has not left: each may be large, so few may wait at once.
    #[must_use]
    pub fn reads(&self) -> usize {
        self.reads
    }

    /// Bytes of replies that are here and have not left, roughly.
    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Takes a reply that has to wait for earlier ones.
    pub fn ready(&mut self, reply: Reply, turns: Vec<Turn>, manner: M) {
        self.ready_bytes += reply.size_bytes();
        self.entries.push_back(Entry { manner, state: State::Ready(reply), turns, read: false });
    }

    /// Lets the reply to the latest command lead to `turns` when it leaves.
    pub fn with_turns(&mut self, turns: Vec<Turn>) {
        if let Some(latest) = self.entries.back_mut() {
            latest.turns = turns;
        }
    }

    /// Whether a reply can leave.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.entries.front().is_some_and(|entry| matches!(entry.state, State::Ready(_)))
    }

    /// Takes a request to one shard. Returns how it travels, and the number under which its answer is to be delivered.
    pub fn ask(
        &mut self,
        request: &Request,
        finish: Finish,
        manner: M,
        session: &mut Session,
        table: &RouteTable,
    ) -> (Way, u64) {
        let (way, asked) = self.send(request, session, table);
        self.reads += usize::from(asked.is_read);
        (way, self.push(State::Asked { asked, finish }, manner, asked.is_read))
    }

    /// Takes a read that runs from a snapshot. Returns the number under which its answer is to be delivered.
    pub fn read_long(&mut self, manner: M) -> u64 {
        self.reads += 1;
        self.long_reads += 1;
        self.push(State::Long, manner, true)
    }

    /// Whether a read runs from a snapshot. Its reply may be of any size, so the connection should take up nothing behind it.
    #[must_use]
    pub fn has_long_read(&self) -> bool {
        self.long_reads > 0
    }

    /// Whether the request of this number only reads, so that its answer may be replaced by a refusal.
    #[must_use]
    pub fn is_read(&self, slot: u64) -> bool {
        let entry = slot.checked_sub(self.first).and_then(|at| self.entries.get(usize::try_from(at).ok()?));
        entry.is_some_and(|entry| {
            matches!(entry.state, State::Long | State::Asked { asked: Asked { is_read: true, .. }, .. })
        })
    }

    /// Notes that the request of this number may wait, if its task says so.
    pub fn may_block<R>(&mut self, slot: u64, task: &Task<R>) {
        if let (Some(patience), Work::Blocking { number, .. }) = (&task.patience, &task.request.work) {
            let (session, shard, ended) = (task.request.session, task.request.shard, patience.ended.clone());
            let scope = task.request.work.scope();
            self.blocked = Some(Blocked { slot, session, shard, number: *number, scope, ended });
        }
    }

    /// The command that may wait and is not answered, if there is one.
    #[must_use]
    pub fn blocked(&self) -> Option<&Blocked> {
        self.blocked.as_ref()
    }

    /// Takes requests to several shards. Returns how each travels, and the number under which their answers are to be delivered, by part.
    pub fn fan(
        &mut self,
        requests: &[Request],
        finish: Finish,
        manner: M,
        session: &mut Session,
        table: &RouteTable,
    ) -> (Vec<Way>, u64) {
        let (ways, parts): (Vec<Way>, Vec<Asked>) =
            requests.iter().map(|request| self.send(request, session, table)).unzip();
        let (answers, missing) = (parts.iter().map(|_| None).collect(), parts.len());
        self.reads += 1;
        (ways, self.push(State::Fanned { parts, answers, missing, finish }, manner, true))
    }

    fn send(&mut self, request: &Request, session: &mut Session, table: &RouteTable) -> (Way, Asked) {
        let way = self.way(request, table, request.session.node);
        let at_replica = way == Way::Dispatched && request.is_replica_read();
        if at_replica {
            assert_eq!(session.under_way(request.shard), 0, "a read at a replica overtakes no request");
            session.reads.at_replicas += 1;
        } else {
            session.sent(request.shard);
            self.sent(request.shard, way);
        }
        let ticket = session.reads.position.ticket(request.shard, request.freshness);
        (way, Asked { ticket, is_read: request.work.is_read(), at_replica })
    }

    fn sent(&mut self, shard: ShardId, way: Way) {
        self.regrouped &= !self.ways.is_empty();
        match self.ways.iter_mut().find(|w| w.shard == shard) {
            Some(under_way) => under_way.count += 1,
            None => self.ways.push(UnderWay { shard, way, count: 1 }),
        }
    }

    fn push(&mut self, state: State, manner: M, read: bool) -> u64 {
        self.entries.push_back(Entry { manner, state, turns: Vec::new(), read });
        self.first + self.entries.len() as u64 - 1
    }

    /// Takes the answer to a part of the request of this number, with the log index that it is no newer than. `table` must be the latest
    /// one. Returns the command's reply if that was the last part.
    pub fn deliver(
        &mut self,
        (slot, part): (u64, u32),
        answer: Answer,
        index: u64,
        session: &mut Session,
        table: &RouteTable,
    ) -> Option<Delivered<'_, M>> {
        let at = slot.checked_sub(self.first).and_then(|at| usize::try_from(at).ok())?;
        let entry = self.entries.get_mut(at)?;
        let mut refused = answer.as_ref().is_err_and(|fault| fault.retry() != Retry::Unknown);
        session.follow_map(table);
        let reply = match &mut entry.state {
            State::Ready(_) => return None,
            State::Long => {
                self.long_reads -= 1;
                answer.unwrap_or_else(Reply::from)
            }
            State::Asked { asked, finish } => {
                self.blocked.take_if(|blocked| blocked.slot == slot);
                match (std::mem::replace(finish, Finish::Plain), settle(*asked, answer, index, &mut self.ways, session))
                {
                    (Finish::Plain, answer) => answer.unwrap_or_else(Reply::from),
                    (finish, answer) => finish.apply(vec![answer]),
                }
            }
            State::Fanned { parts, answers, missing, finish } => {
                let Some(cell @ None) = answers.get_mut(part as usize) else { return None };
                *cell = Some(settle(parts[part as usize], answer, index, &mut self.ways, session));
                *missing -= 1;
                if *missing > 0 {
                    return None;
                }
                refused = false;
                let answers = std::mem::take(answers).into_iter().flatten().collect();
                std::mem::replace(finish, Finish::Plain).apply(answers)
            }
        };
        self.ready_bytes += reply.size_bytes();
        entry.state = State::Ready(reply);
        let Entry { manner, state: State::Ready(reply), .. } = entry else { return None };
        Some(Delivered { reply, manner, refused })
    }

    /// Lets a message leave behind the replies that are due; it is given back when none is, but perhaps one that waits for its
    /// command to find something.
    pub fn follow(&mut self, message: Arc<Reply>) -> Option<Arc<Reply>> {
        let behind = self.first + self.entries.len() as u64 - u64::from(self.blocked.is_some());
        if behind == self.first {
            return Some(message);
        }
        self.followers.push_back((behind, message));
        None
    }

    /// Whether it takes another such message.
    #[must_use]
    pub fn may_follow(&self) -> bool {
        self.followers.len() < FOLLOWERS_MAX
    }

    /// The next such message, when the replies before it have left.
    pub fn next_follower(&mut self) -> Option<Arc<Reply>> {
        let (behind, _) = self.followers.front()?;
        if *behind <= self.first { self.followers.pop_front().map(|(_, message)| message) } else { None }
    }

    /// The next reply in order, if it is there, with what is to be carried out first.
    pub fn pop(&mut self) -> Option<(Reply, Vec<Turn>, M)> {
        if !self.is_ready() {
            return None;
        }
        let entry = self.entries.pop_front()?;
        self.first += 1;
        self.reads -= usize::from(entry.read);
        match entry.state {
            State::Ready(reply) => {
                self.ready_bytes -= reply.size_bytes();
                Some((reply, entry.turns, entry.manner))
            }
            State::Asked { .. } | State::Long | State::Fanned { .. } => None,
        }
    }
}

/// Ends a request, and moves the session's position to its answer.
fn settle(
    asked: Asked,
    answer: Answer,
    index: u64,
    ways: &mut SmallVec<[UnderWay; 2]>,
    session: &mut Session,
) -> Answer {
    let Ticket { shard, freshness, .. } = asked.ticket;
    if asked.at_replica {
        session.reads.at_replicas -= 1;
    } else {
        session.answered(shard);
        answered(ways, shard);
    }
    match answer {
        // Changes of users are no part of a namespace's history.
        Ok(reply) if shard == ShardId::SYSTEM => Ok(reply),
        Ok(reply) => {
            Ok(session.reads.observe(asked.ticket, index, asked.is_read).map_or_else(|refusal| refusal, |()| reply))
        }
        Err(_) if session.is_deleted => Ok(DELETED),
        Err(fault) => Err(read_fault(freshness, fault)),
    }
}

fn answered(ways: &mut SmallVec<[UnderWay; 2]>, shard: ShardId) {
    if let Some(at) = ways.iter().position(|w| w.shard == shard) {
        ways[at].count -= 1;
        if ways[at].count == 0 {
            ways.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Port;
    use cluster::{ClusterMap, Layout, Principal};
    use node::ShardHandle;
    use std::collections::BTreeMap;
    use stdx::Mono;

    const HERE: NodeId = NodeId(1);

    fn request(shard: u32) -> Request {
        Request::new(ShardId(shard), SessionId { node: HERE, client: 1 }, Principal::Client, Work::Unwatch, 1_000)
    }

    fn table() -> RouteTable {
        let handle = ShardHandle::new(ShardId(1), 1, Layout::Colocated, 0, None, Mono(0));
        RouteTable::new(Arc::new(ClusterMap::default()), BTreeMap::from([(ShardId(1), Arc::new(handle))]))
    }

    #[test]
    fn replies_leave_in_the_order_of_commands() {
        let (mut session, table) = (Session::new(SessionId::default(), Port::Plain), table());
        let mut p = Pipeline::<()>::default();
        let [a, b] = [(); 2].map(|()| p.ask(&request(1), Finish::Plain, (), &mut session, &table).1);
        p.ready(Reply::OK, Vec::new(), ());
        let (_, c) = p.fan(&[request(2), request(3)], Finish::Sum, (), &mut session, &table);
        let counts: Vec<_> = p.ways.iter().map(|w| (w.shard.0, w.count)).collect();
        assert_eq!(counts, [(1, 2), (2, 1), (3, 1)]);
        let mut deliver = |p: &mut Pipeline<()>, slot, part, n| {
            p.deliver((slot, part), Ok(Reply::Integer(n)), 0, &mut session, &table);
        };
        deliver(&mut p, b, 0, 2);
        deliver(&mut p, c, 1, 30);
        assert!(p.pop().is_none());
        deliver(&mut p, a, 0, 1);
        let popped: Vec<_> = std::iter::from_fn(|| p.pop()).map(|(reply, ..)| reply).collect();
        assert_eq!(popped, [Reply::Integer(1), Reply::Integer(2), Reply::OK]);
        deliver(&mut p, c, 0, 4);
        // An answer that comes twice, or to nobody, changes nothing.
        deliver(&mut p, c, 0, 5);
        deliver(&mut p, 99, 0, 5);
        assert_eq!(p.pop().map(|(r, ..)| r), Some(Reply::Integer(34)));
        assert!(p.is_empty() && p.ways.is_empty() && p.ready_bytes() == 0);
    }

    #[test]
    fn a_change_of_leader_strands_requests_that_took_the_other_route() {
        let (shard, table) = (ShardId(1), table());
        for (way, led_here) in [(Way::Local(0), true), (Way::Dispatched, false)] {
            let mut p = Pipeline::<()>::default();
            p.sent(shard, way);
            for leader in [None, Some(HERE), Some(NodeId(2))] {
                table.shards[&shard].set_leader(leader, 1, Mono(0));
                let strands = (leader == Some(HERE)) != led_here;
                assert_eq!(p.is_stranded(&table, HERE), strands, "{way:?}, then {leader:?} leads");
            }
            answered(&mut p.ways, shard);
            assert!(!p.is_stranded(&table, HERE), "nothing is in flight");
        }
    }
}
