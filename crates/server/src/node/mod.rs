//! What all threads and tasks of the process share, and the paths between them.

mod damage;
mod health;
mod hosting;
mod inbox;
pub mod ranges;
mod users;
mod version;

pub use health::{Evidence, LogWatch, NodeState};
pub use hosting::{Ordered, ordered};
pub use inbox::{HEADROOM_MIN_BYTES, STALL_LIMIT, Step, WorkerInbox};
pub use users::learn_users;
pub use version::keep_promises;

use crate::clock;
use crate::config::Config;
use crate::link::Peers;
use crate::mailbox::{Answer, Waiter, Wakes};
use crate::node::ranges::LongRanges;
use cluster::{Changes, Fitness, ForwardedReply, Order, Pause, PeerMessage, Publication, Request, Unblock};
use command::{Command, Fault};
use gateway::{Blocked, Gateway};
use node::{ConsensusInput, DispatchOutput, Dispatcher, Liveness, LivenessOutput, Shared, StateInput, Task, worker_of};
use parking_lot::Mutex;
use protocol::peer::Standing;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool,
    Ordering::{Acquire, Relaxed, Release},
};
use stdx::{NodeId, ShardId};
use storage::Store;
use telemetry::Histogram;
use tokio::sync::watch;

/// The process.
pub struct Node {
    /// This node.
    pub id: NodeId,
    /// As configured.
    pub config: Config,
    /// Where every shard is led.
    pub shared: Arc<Shared>,
    /// What connections share.
    pub gateway: Arc<Gateway>,
    /// The workers' queues.
    pub workers: Vec<WorkerInbox>,
    /// Links to the other nodes.
    pub peers: Peers,
    /// What each sync of a log took.
    pub(crate) sync_times: Histogram,
    /// What it took each time to write applied state to the engine.
    pub(crate) flush_times: Histogram,
    /// The etcd port's metrics, for the admin port's page.
    pub(crate) etcd_metrics: std::sync::OnceLock<std::sync::Weak<dyn telemetry::Collector>>,
    /// Ranges of coordination keyspaces that are read beside the workers.
    pub(crate) long_ranges: LongRanges,
    dispatcher: Mutex<Dispatcher<Waiter>>,
    liveness: Mutex<Liveness>,
    /// Requests of peers under way here, by node and connection there.
    forwarded: Mutex<BTreeMap<(NodeId, u64), u32>>,
    /// Nodes whose clients keep copies of keys.
    listeners: Mutex<BTreeSet<NodeId>>,
    pub(crate) fenced: Mutex<BTreeMap<ShardId, String>>,
    /// How replicas differed when they were last compared, by shard.
    differences: Mutex<BTreeMap<ShardId, String>>,
    /// Replicas that are new here and wait for a snapshot.
    pub(crate) arriving: Mutex<BTreeSet<ShardId>>,
    /// Held while a cluster map is taken over.
    pub(crate) adopting: Mutex<()>,
    pub(crate) store: Store,
    /// How this node's data directory stands, as far as that does not change.
    standing: Standing,
    engine_damage: Mutex<Option<String>>,
    draining: AtomicBool,
    refusing: AtomicBool,
    stopping: AtomicBool,
    end: Mutex<Option<End>>,
    stop: tokio::sync::Notify,
    /// Whether this node has known the cluster's users: before that it accepts no client of the Redis ports.
    pub(crate) knows_users: watch::Sender<bool>,
    /// Held while users are saved.
    keeping_users: Mutex<()>,
    /// Another node fell silent, or this one is cut off: it may miss what the cluster decides.
    pub(crate) silence: tokio::sync::Notify,
}

/// Why a node ends without being told to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// It cannot go on, and nothing that is in memory may be trusted to be durable.
    Failed(String),
    /// Its engine is damaged: it begins again without.
    EngineDamaged,
    /// The cluster has no such node any more.
    Forgotten,
    /// Others do not believe that this process is the node that it says it is, for this reason.
    Refused(String),
}

impl Node {
    /// Brings the parts together.
    #[must_use]
    pub fn new(
        config: Config,
        shared: Arc<Shared>,
        gateway: Arc<Gateway>,
        workers: Vec<WorkerInbox>,
        peers: Peers,
        store: Store,
        standing: Standing,
        first_request: u64,
    ) -> Node {
        // A node that was not heard for as long as an election takes is not waited for.
        let liveness = Liveness::new(shared.clone(), gateway.users.clone(), [], config.raft.election_timeout);
        let node = Node {
            id: config.node,
            dispatcher: Mutex::new(Dispatcher::new(shared.clone(), config.timeouts.leader_wait, first_request)),
            liveness: Mutex::new(liveness),
            config,
            shared,
            gateway,
            workers,
            peers,
            sync_times: Histogram::default(),
            flush_times: Histogram::default(),
            etcd_metrics: Default::default(),
            long_ranges: LongRanges::default(),
            forwarded: Mutex::default(),
            listeners: Mutex::default(),
            fenced: Mutex::default(),
            differences: Mutex::default(),
            arriving: Mutex::default(),
            adopting: Mutex::default(),
            store,
            standing,
            engine_damage: Mutex::default(),
            draining: AtomicBool::new(false),
            refusing: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            end: Mutex::default(),
            stop: tokio::sync::Notify::new(),
            knows_users: watch::Sender::new(false),
            keeping_users: Mutex::default(),
            silence: tokio::sync::Notify::new(),
        };
        node.meet();
        node
    }

    /// Speaks with the other nodes of the cluster map from here on, and with nobody else.
    pub fn meet(&self) {
        let others = self.others();
        let gone = self.liveness.lock().meet(&others, clock::now());
        // What they said of their disks is not true of whoever takes their number.
        gone.iter().for_each(|id| self.tell_fitness(*id, Fitness::Fit));
        gone.iter().for_each(|id| self.set_listener(*id, false));
        self.peers.meet(&others);
    }

    /// The other nodes of the cluster.
    #[must_use]
    pub fn others(&self) -> BTreeSet<NodeId> {
        self.shared.table().map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != self.id).collect()
    }

    /// Corrects how others reach this node, if the cluster knows it differently.
    pub fn correct_addresses(&self, wakes: &mut Wakes) {
        let map = &self.shared.table().map;
        let record = &map.storable(&self.config.advertise);
        let Some(known) = map.nodes.get(&self.id.0).filter(|known| *known != record) else { return };
        let admit = Order::Admit { node: self.id.0, record: record.clone() };
        self.suggest(&admit, wakes);
        // Others speak to where this node was, so it hears of no leader. But they hear it, and one of them leads.
        if known.peer != record.peer {
            for peer in self.others() {
                let (id, request) =
                    (self.dispatcher.lock().draw_id(), self.order_for(ShardId::SYSTEM, admit.to_json()));
                wakes.send(peer, PeerMessage::Forward { id, request });
            }
        }
    }

    /// The queues of the worker that owns a shard. A gateway has no workers.
    #[must_use]
    pub fn worker(&self, shard: ShardId) -> Option<&WorkerInbox> {
        self.workers.get(worker_of(shard, self.workers.len()))
    }

    /// Tells the state side of the worker that owns a shard, if this node has workers.
    pub fn tell_state(&self, shard: ShardId, input: StateInput<Waiter>) {
        if let Some(worker) = self.worker(shard) {
            worker.state.send(input);
        }
    }

    /// Tells the consensus side of the worker that owns a shard, if this node has workers.
    pub fn tell_group(&self, shard: ShardId, input: ConsensusInput) {
        if let Some(worker) = self.worker(shard) {
            worker.consensus.send(input);
        }
    }

    /// Hands tasks to a worker, all with one send. Without room, all are refused.
    pub fn submit_local(&self, worker: usize, tasks: Vec<Task<Waiter>>, wakes: &mut Wakes) {
        let inbox = &self.workers[worker];
        if inbox.tasks.admit(tasks.len()) {
            inbox.state.send(StateInput::Tasks(tasks));
        } else {
            for task in tasks {
                self.answer(task.to, Err(Fault::Overloaded), wakes);
            }
        }
    }

    /// Hands tasks for shards that are led elsewhere, or by nobody, to the dispatcher.
    pub fn submit_elsewhere(&self, tasks: impl IntoIterator<Item = Task<Waiter>>, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| {
            let now = clock::now();
            for task in tasks {
                dispatcher.submit(task, now, out);
            }
        });
    }

    /// A worker gave tasks back because it does not lead their shard. Those of peers go back to them.
    pub fn bounced(&self, tasks: Vec<(Task<Waiter>, Option<NodeId>)>, wakes: &mut Wakes) {
        let mut own = Vec::new();
        for (task, leader) in tasks {
            if matches!(task.to, Waiter::Peer { .. }) {
                self.answer(task.to, Err(Fault::NotLeader { leader }), wakes);
            } else {
                own.push(task);
            }
        }
        self.dispatch(wakes, |dispatcher, out| {
            let now = clock::now();
            for task in own {
                dispatcher.bounced(task, now, out);
            }
        });
    }

    /// Tells the subscribers on all other nodes.
    pub fn tell_peers(&self, publications: Vec<Publication>) {
        for publication in publications {
            self.peers.send_to_all(&PeerMessage::Publish(publication));
        }
    }

    /// Clients of this node were told to wait, or to go on: so are those of all others.
    pub fn tell_pause(&self) {
        if let Some(pause) = self.gateway.pauses.latest(clock::now()) {
            tracing::info!(?pause, "clients of all nodes are paused, or not any more");
            self.peers.send_to_all(&PeerMessage::Pause(pause));
        }
    }

    /// Another node says which clients wait.
    pub fn adopt_pause(&self, pause: Pause) {
        if self.gateway.adopt_pause(pause, clock::now()) {
            tracing::info!(?pause, "another node paused clients, or let them go on");
        }
    }

    /// Keys were changed on a shard that is led here. Other nodes hear of it behind the replies of this round.
    pub fn changed(&self, changes: &Changes, wakes: &mut Wakes) {
        self.gateway.tracker.changed(changes, self.gateway.voice(clock::now()));
        let listeners = self.listeners.lock();
        for id in &*listeners {
            wakes.send(*id, PeerMessage::Changed(changes.clone()));
        }
        if listeners.is_empty() {
            self.gateway.tracker.while_idle(|| self.set_heard(false));
        }
    }

    /// Another node says which keys changed. It is told when nobody here wants to know; a client that begins to says so behind that.
    pub fn heard_of(&self, from: NodeId, changes: &Changes) {
        self.gateway.tracker.changed(changes, self.gateway.voice(clock::now()));
        self.gateway.tracker.while_idle(|| self.peers.send(from, PeerMessage::Deaf));
    }

    /// Clients of another node keep copies, or none does any more.
    pub fn set_listener(&self, id: NodeId, listens: bool) {
        let mut listeners = self.listeners.lock();
        if !listens {
            listeners.remove(&id);
            return;
        }
        listeners.insert(id);
        drop(listeners);
        self.set_heard(true);
    }

    fn set_heard(&self, heard: bool) {
        self.shared.table().shards.values().for_each(|shard| shard.set_heard(heard));
    }

    /// This node may have missed that keys changed: what its clients keep is not to be trusted.
    pub fn forget_copies(&self) {
        self.gateway.tracker.forget(self.gateway.voice(clock::now()));
    }

    /// Some shard's leader became known or was lost.
    pub fn leaders_changed(&self, wakes: &mut Wakes) {
        self.forget_copies();
        self.gateway.shed_channels(&self.shared.table(), clock::now());
        self.dispatch(wakes, |dispatcher, out| dispatcher.leaders_changed(clock::now(), out));
    }

    /// Time has passed, for requests that wait.
    pub fn tick_dispatcher(&self, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| dispatcher.tick(clock::now(), out));
    }

    /// Peers answered.
    pub fn replied(&self, replies: &mut Vec<(u64, ForwardedReply)>, wakes: &mut Wakes) {
        if replies.is_empty() {
            return;
        }
        self.dispatch(wakes, |dispatcher, out| {
            let now = clock::now();
            for (id, outcome) in replies.drain(..) {
                dispatcher.replied(id, outcome, now, out);
            }
        });
    }

    /// Runs the dispatcher and carries out what it wants.
    fn dispatch(&self, wakes: &mut Wakes, f: impl FnOnce(&mut Dispatcher<Waiter>, &mut Vec<DispatchOutput<Waiter>>)) {
        let mut out = Vec::new();
        let mut dispatcher = self.dispatcher.lock();
        f(&mut dispatcher, &mut out);
        let mut local: BTreeMap<usize, Vec<Task<Waiter>>> = BTreeMap::new();
        let mut forwards: BTreeMap<NodeId, Vec<PeerMessage>> = BTreeMap::new();
        for output in out {
            match output {
                DispatchOutput::Local { worker, task } => local.entry(worker).or_default().push(task),
                DispatchOutput::Send(to, message) => forwards.entry(to).or_default().push(message),
                DispatchOutput::Reply(to, answer) => self.answer(to, answer, wakes),
            }
        }
        for (worker, tasks) in local {
            self.submit_local(worker, tasks, wakes);
        }
        let mut refused = Vec::new();
        for (to, mut messages) in forwards {
            for id in self.peers.send_all(to, &mut messages) {
                dispatcher.replied(id, ForwardedReply::Failed(Fault::Overloaded), clock::now(), &mut refused);
            }
        }
        for output in refused {
            if let DispatchOutput::Reply(to, answer) = output {
                self.answer(to, answer, wakes);
            }
        }
        // Held until here, so that no later request of a connection overtakes what another thread dispatched.
        drop(dispatcher);
    }

    /// Gives an answer to whoever waits for it.
    pub fn answer(&self, to: Waiter, answer: Answer, wakes: &mut Wakes) {
        match to {
            Waiter::Client { mailbox, slot, part } => wakes.deliver(mailbox, slot, part, answer),
            Waiter::Peer { node, id, client } => {
                self.forward_ended(node, client);
                let outcome = match answer {
                    Ok(reply) => ForwardedReply::Done(reply),
                    Err(fault) => ForwardedReply::Failed(fault),
                };
                wakes.send(node, PeerMessage::ForwardReply { id, outcome });
            }
        }
    }

    /// A task for a peer's request. Reads behind it from the same connection must not overtake it.
    pub fn forward_began(&self, from: NodeId, id: u64, request: Request) -> Task<Waiter> {
        let client = request.session.client;
        *self.forwarded.lock().entry((from, client)).or_default() += 1;
        Task::new(request, clock::now(), Waiter::Peer { node: from, id, client })
    }

    /// A request waits here: a peer is told, so that it does not give up on it.
    pub fn waits(&self, to: Waiter, again: Option<Command>, wakes: &mut Wakes) {
        if let Waiter::Peer { node, id, .. } = to {
            wakes.send(node, PeerMessage::ForwardReply { id, outcome: ForwardedReply::Waits(again) });
        }
    }

    /// Ends the wait of a connection, wherever its request is.
    pub fn unblock(&self, blocked: &Blocked, how: Unblock, wakes: &mut Wakes) {
        let Blocked { session, number, .. } = *blocked;
        blocked.end(how);
        for shard in blocked.places(&self.shared.table()) {
            self.tell_state(shard, StateInput::Unblock { shard, session, number, how });
            self.dispatch(wakes, |dispatcher, out| dispatcher.unblock(shard, session, number, how, out));
        }
    }

    /// Nothing is to be taken for clients of a node that cannot be told.
    fn peer_lost(&self, id: NodeId) {
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerLost(id)));
    }

    fn peer_found(&self, id: NodeId) {
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerFound(id)));
    }

    /// Whether a connection of a peer has requests under way here.
    #[must_use]
    pub fn forwards_under_way(&self, from: NodeId, client: u64) -> bool {
        self.forwarded.lock().contains_key(&(from, client))
    }

    fn forward_ended(&self, from: NodeId, client: u64) {
        let mut forwarded = self.forwarded.lock();
        if let Some(count) = forwarded.get_mut(&(from, client)) {
            *count -= 1;
            if *count == 0 {
                forwarded.remove(&(from, client));
            }
        }
    }

    /// Runs liveness and carries out what it found.
    pub fn liveness(&self, wakes: &mut Wakes, f: impl FnOnce(&mut Liveness, &mut Vec<LivenessOutput>)) {
        let mut out = Vec::new();
        f(&mut self.liveness.lock(), &mut out);
        let mut leaders = false;
        let mut suspects = false;
        for output in out {
            match output {
                LivenessOutput::Send(to, message) => wakes.send(to, message),
                LivenessOutput::Silent(id) => {
                    self.silence.notify_one();
                    suspects = true;
                    leaders = true;
                    self.tell_consensus(|| ConsensusInput::Silent(id));
                    self.peer_lost(id);
                    // What was sent there will not be answered in time, if ever: its waiters are told now, and later
                    // requests wait for the election instead of for a node that is paused.
                    self.dispatch(wakes, |dispatcher, out| dispatcher.link_down(id, clock::now(), out));
                }
                LivenessOutput::Heard(id) => {
                    suspects = true;
                    self.tell_consensus(|| ConsensusInput::LinkUp(id));
                    self.peer_found(id);
                    if self.peers.is_up(id) {
                        self.dispatch(wakes, |dispatcher, out| dispatcher.link_up(id, clock::now(), out));
                    }
                }
                LivenessOutput::NewMap(map) => self.adopt_map(&map),
                LivenessOutput::NewUsers(users) => self.adopt_users(&users),
                LivenessOutput::Fitness(id, fitness) => {
                    self.note_fitness(id, fitness);
                    self.tell_fitness(id, fitness);
                }
                LivenessOutput::LeadersChanged => leaders = true,
            }
        }
        if suspects {
            self.publish_suspects();
        }
        if leaders {
            self.leaders_changed(wakes);
        }
    }

    /// Whether this node can lead, as far as it knows by itself.
    #[must_use]
    pub fn condition(&self) -> Fitness {
        if self.workers.iter().any(|w| w.full.load(Relaxed)) {
            Fitness::Full
        } else if self.draining() {
            Fitness::Unfit
        } else if self.workers.iter().any(|w| w.stalled.load(Relaxed)) {
            Fitness::Stalled
        } else {
            Fitness::Fit
        }
    }

    /// Tells every worker whether a node, possibly this one, can lead.
    pub fn tell_fitness(&self, id: NodeId, fitness: Fitness) {
        self.tell_consensus(|| ConsensusInput::Fitness(id, fitness));
        self.workers.iter().for_each(|w| w.state.send(StateInput::Fitness(id, fitness)));
    }

    /// Whether a node is heard.
    #[must_use]
    pub fn alive(&self, id: NodeId) -> bool {
        self.liveness.lock().alive(id)
    }

    fn publish_suspects(&self) {
        let mut suspects = self.others();
        let liveness = self.liveness.lock();
        suspects.retain(|id| !liveness.alive(*id));
        drop(liveness);
        self.gateway.set_suspects(suspects);
    }

    /// A link to a peer came up: messages can be sent.
    pub fn link_up(&self, id: NodeId) {
        let mut wakes = Wakes::default();
        self.peer_found(id);
        if let Some(pause) = self.gateway.pauses.latest(clock::now()) {
            self.peers.send(id, PeerMessage::Pause(pause));
        }
        // Before any request of a client that keeps copies.
        if self.gateway.tracker.counts().clients > 0 {
            self.peers.send(id, PeerMessage::Listen);
        }
        self.liveness(&mut wakes, |liveness, _| liveness.link_up(id));
        self.dispatch(&mut wakes, |dispatcher, out| dispatcher.link_up(id, clock::now(), out));
        wakes.finish(&self.peers);
        self.publish_suspects();
    }

    /// A link from or to a peer broke: evidence that the process there died.
    pub fn link_down(&self, id: NodeId) {
        let mut wakes = Wakes::default();
        let now = clock::now();
        self.liveness(&mut wakes, |liveness, _| liveness.link_down(id, now));
        self.tell_consensus(|| ConsensusInput::LinkDown(id));
        self.peer_lost(id);
        self.forget_copies();
        self.dispatch(&mut wakes, |dispatcher, out| dispatcher.link_down(id, now, out));
        wakes.finish(&self.peers);
        self.publish_suspects();
    }

    /// Tells the consensus side of every worker.
    pub fn tell_consensus(&self, input: impl Fn() -> ConsensusInput) {
        for worker in &self.workers {
            worker.consensus.send(input());
        }
    }

    /// How this node stands, for others.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let whole =
            self.fenced.lock().is_empty() && self.arriving.lock().is_empty() && self.engine_damage.lock().is_none();
        let level = self.shared.table().map.required().max(self.standing.level);
        Standing { whole, level, ..self.standing.clone() }
    }

    /// Whether the node is being shut down.
    #[must_use]
    pub fn draining(&self) -> bool {
        self.draining.load(Acquire)
    }

    /// Begins the shutdown.
    pub fn begin_drain(&self) {
        self.draining.store(true, Release);
    }

    /// Whether requests are refused because the node ends.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.refusing.load(Acquire)
    }

    /// From here on requests of clients and peers are refused; those under way are finished.
    pub fn begin_refusing(&self) {
        self.refusing.store(true, Release);
        self.gateway.clients.finish_all();
    }

    /// Whether the threads are being ended.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Acquire)
    }

    /// Ends the work that would otherwise go on for ever.
    pub fn begin_stop(&self) {
        self.stopping.store(true, Release);
    }

    /// Requests that wait for a leader, a peer or a worker.
    #[must_use]
    pub fn pending(&self) -> usize {
        let workers: usize = self.workers.iter().map(|w| w.unanswered.load(Relaxed)).sum();
        workers + self.dispatcher.lock().pending()
    }

    /// Whether every connection of a client has ended and every request of a peer is answered.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.gateway.clients.is_empty() && self.forwarded.lock().is_empty()
    }

    /// Shards led here.
    #[must_use]
    pub fn leading(&self) -> usize {
        self.shared.table().shards.values().filter(|s| s.leader() == Some(self.id)).count()
    }

    /// The process cannot go on: it stops, and its exit code says that it failed.
    pub fn fail(&self, why: String) {
        tracing::error!(why, "this node stops");
        self.end(End::Failed(why));
    }

    /// The node ends; the first reason counts.
    pub fn end(&self, why: End) {
        self.end.lock().get_or_insert(why);
        self.stop.notify_one();
    }

    /// Completes when the node ends without being told to.
    pub async fn ended(&self) -> End {
        loop {
            if let Some(why) = self.end.lock().clone() {
                return why;
            }
            self.stop.notified().await;
        }
    }
}
