//! What a machine's unit tests give it in place of a replica: applied state, a proposer, and a log that commits on request.

use super::context::Conditions;
use super::proposer::Proposals;
use super::{AppliedState, Context, Proposer};
use crate::boot::{Origin, boot};
use crate::io::{ConsensusInput, StateOutput, Task};
use crate::routes::RouteTable;
use bytes::Bytes;
use cluster::{ClusterMap, Control, NodeRecord, Principal, Request, Work, bootstrap};
use command::{Command, Reply, SessionId};
use consensus::{Entry, EntryKind};
use state::Scripts;
use std::sync::Arc;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};
use storage::log::{Log, LogOptions};
use storage::{MemDisk, MemEngine, Store, StoreOptions};

pub const NODE: NodeId = NodeId(1);
/// The shard of the namespace `default`.
pub const SHARD: ShardId = ShardId(1);
/// The shard of the `sharded` namespace.
pub const SHARDED: ShardId = ShardId(2);
pub const TERM: u64 = 7;

/// The leader of a shard in a new cluster of three nodes. Waiters are numbers.
pub struct Bench {
    pub state: AppliedState,
    pub conditions: Conditions,
    pub proposer: Proposer<u64>,
    pub now: Mono,
    pub wall: WallMs,
    pub out: Vec<StateOutput<u64>>,
    pub table: RouteTable,
    rng: Rng,
    _store: Store,
}

impl Bench {
    pub fn new(shard: ShardId) -> Bench {
        Bench::with_map(shard, |_| ())
    }

    pub fn with_map(shard: ShardId, change: impl FnOnce(&mut ClusterMap)) -> Bench {
        let record = |id: u64| (id, NodeRecord { engine: id, ..NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]) });
        let mut map = bootstrap((1..=3).map(record).collect(), 1);
        change(&mut map);
        let options = StoreOptions { cache_bytes: 1 << 20, flush_bytes: 1 << 20, hash_seed: 1 };
        let store = Store::open(Arc::new(MemEngine::new()), options).unwrap();
        let log = LogOptions { identity: 1, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
        let (_, reader, found) = Log::open(MemDisk::new(), log).unwrap();
        let now = Mono(1_000_000_000);
        let booted = boot((NODE, 0), Arc::new(map), &store, &[(reader, found)], Origin::Bootstrap, now).unwrap();
        let (handle, replica) = booted.workers[0].states.iter().find(|(handle, _)| handle.id == shard).unwrap().clone();
        handle.set_lease(Mono(u64::MAX));
        let conditions = Conditions::new(handle.layout, Arc::default());
        let state = AppliedState::new(NODE, handle, replica, state::DATABASES);
        let proposer = Proposer::new(TERM, Proposals::default(), Scripts::default(), &state, &conditions.memory);
        let (wall, rng) = (WallMs(1_700_000_000_000), Rng::new(1));
        Bench { state, conditions, proposer, now, wall, out: Vec::new(), table: booted.table, rng, _store: store }
    }

    /// Runs a step of a machine.
    pub fn run<T>(&mut self, step: impl FnOnce(&mut Proposer<u64>, &mut Context<'_, u64>) -> T) -> T {
        let Bench { state, conditions, proposer, now, wall, out, rng, .. } = self;
        step(proposer, &mut Context { state, conditions, now: *now, wall: *wall, rng, out })
    }

    /// Seals, commits and applies all that was proposed. Returns the sequence of the last entry, if there was one.
    pub fn commit(&mut self) -> Option<u64> {
        self.run(|proposer, cx| proposer.seal(cx));
        let is_proposal =
            |output: &mut StateOutput<u64>| matches!(output, StateOutput::Consensus(ConsensusInput::Propose { .. }));
        let mut last = None;
        for proposal in Vec::from_iter(self.out.extract_if(.., is_proposal)) {
            let StateOutput::Consensus(ConsensusInput::Propose { sequence, entries, .. }) = proposal else { continue };
            let index = self.state.applied.index + 1;
            let entry = Entry { term: TERM, index, kind: EntryKind::Normal, data: entries[0].clone() };
            let payload = crate::worker::entry::Header::of(&entry);
            self.state.apply(&[entry], false).unwrap();
            self.run(|proposer, cx| {
                proposer.proposals.pending.placed(sequence, 1, TERM, index);
                proposer.applied(sequence, cx);
                let answer = |task, outcome| cx.reply(task, outcome);
                proposer.proposals.pending.applied(NODE, index, TERM, payload.as_ref(), answer);
            });
            last = Some(sequence);
        }
        last
    }

    /// Evaluates and commits a command.
    pub fn execute(&mut self, line: &str) -> Reply {
        let evaluated = self.run(|proposer, cx| {
            let env = cx.env();
            proposer.build(cx, |builder, on| builder.evaluate(on, env, &command(line))).unwrap()
        });
        self.commit();
        evaluated.reply
    }

    pub fn task(&self, client: u64, work: Work) -> Task<u64> {
        let request =
            Request::new(self.state.handle.id, SessionId { node: NODE, client }, Principal::Client, work, 5_000);
        Task::new(request, self.now, client)
    }

    /// Takes the replies so far, each with its waiter.
    pub fn replies(&mut self) -> Vec<(u64, Reply)> {
        let replies = self.out.extract_if(.., |output| matches!(output, StateOutput::Reply(..)));
        let reply = |output| match output {
            StateOutput::Reply(to, outcome) => Some((to, outcome.unwrap_or_else(Reply::from))),
            _ => None,
        };
        replies.filter_map(reply).collect()
    }

    /// Takes the control messages so far, each with its shard.
    pub fn sent(&mut self) -> Vec<(ShardId, Control)> {
        let is_message = |output: &mut StateOutput<u64>| {
            matches!(output, StateOutput::SendControl(..) | StateOutput::SendAfterMessages(..))
        };
        let messages = self.out.extract_if(.., is_message);
        let message = |output| match output {
            StateOutput::SendControl(to, control) => Some((to, control)),
            StateOutput::SendAfterMessages(to, encoded) => Some((to, Control::Transactions(encoded))),
            _ => None,
        };
        messages.filter_map(message).collect()
    }
}

pub fn command(line: &str) -> Command {
    Command::parse(line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()).unwrap()
}
