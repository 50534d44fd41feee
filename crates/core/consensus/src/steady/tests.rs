//! Two groups get the same random inputs. One takes the steady steps wherever they apply, and the other only calls raft-rs.

use super::*;
use crate::convert::{message_from_raft, message_to_raft};
use crate::tests::Disk;
use crate::{Membership, Restored};
use std::collections::{BTreeMap, VecDeque};
use stdx::Rng;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

struct Replica {
    raft: Raft<Log<Disk>>,
    writes: VecDeque<Position>,
}

struct Twin {
    takes_steady_steps: bool,
    replicas: Vec<Replica>,
    network: Vec<Message>,
    /// How often each step was taken, and how often it was declined.
    counts: BTreeMap<(&'static str, bool), usize>,
}

impl Twin {
    fn new(takes_steady_steps: bool) -> Twin {
        let replica = |id: NodeId| {
            let log = Log::new(&Restored::initial_member(Membership::of_voters(MEMBERS)), Disk::default());
            let config = raft::Config {
                id: id.0,
                applied: 1,
                max_size_per_msg: 300,
                max_inflight_msgs: 3,
                skip_bcast_commit: true,
                ..raft::Config::default()
            };
            let raft = Raft::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).unwrap();
            Replica { raft, writes: VecDeque::new() }
        };
        Twin { takes_steady_steps, replicas: MEMBERS.map(replica).into(), network: Vec::new(), counts: BTreeMap::new() }
    }

    fn tries(&mut self, name: &'static str, at: usize, step: impl FnOnce(&mut Raft<Log<Disk>>) -> bool) -> bool {
        let is_taken = self.takes_steady_steps && step(&mut self.replicas[at].raft);
        *self.counts.entry((name, is_taken)).or_default() += 1;
        is_taken
    }

    fn act(&mut self, rng: &mut Rng) {
        let at = rng.below(3) as usize;
        let is_leader = self.replicas[at].raft.state == StateRole::Leader;
        match rng.below(200) {
            0 if !is_leader => self.campaign(at),
            1 if is_leader => self.transfer(at, MEMBERS[rng.below(3) as usize]),
            2..8 => self.replicas[at].raft.ping(),
            8..40 if is_leader => self.propose(at, vec![7; 1 + rng.below(150) as usize].into()),
            40..80 => self.write(at),
            80..110 => self.persist(at),
            110.. if !self.network.is_empty() => {
                let next = if rng.one_in(10) { rng.below(self.network.len() as u64) as usize } else { 0 };
                let message = if rng.one_in(30) { self.network[next].clone() } else { self.network.remove(next) };
                if !rng.one_in(40) {
                    self.deliver(message);
                }
            }
            _ => {}
        }
        for replica in &mut self.replicas {
            let mut sent = Vec::from_iter(replica.raft.msgs.drain(..).filter_map(|mut it| message_from_raft(&mut it)));
            sent.sort_by_key(|message| message.to);
            self.network.extend(sent);
        }
    }

    fn campaign(&mut self, at: usize) {
        self.settle(at);
        self.replicas[at].raft.campaign(raft::CAMPAIGN_ELECTION);
    }

    /// raft-rs requires a durable log of a candidate.
    fn settle(&mut self, at: usize) {
        self.write(at);
        while !self.replicas[at].writes.is_empty() {
            self.persist(at);
        }
    }

    fn transfer(&mut self, at: usize, to: NodeId) {
        let request = Message::new(MessageKind::TransferLeader, to, MEMBERS[at], 0);
        self.replicas[at].raft.step(message_to_raft(request).unwrap()).unwrap();
    }

    fn propose(&mut self, at: usize, data: Bytes) {
        let raft = &mut self.replicas[at].raft;
        if self.takes_steady_steps {
            propose(raft, EntryKind::Normal, data);
        } else {
            assert!(raft.append_entry(&mut [raft::eraftpb::Entry { data, ..Default::default() }]));
        }
    }

    fn write(&mut self, at: usize) {
        for peer in MEMBERS.into_iter().filter(|peer| *peer != MEMBERS[at]) {
            let mut message = None;
            let send = |raft: &mut _| {
                message = send_append(raft, peer);
                message.is_some()
            };
            if self.replicas[at].raft.state == StateRole::Leader && !self.tries("send", at, send) {
                self.replicas[at].raft.send_append(peer.0);
            }
            self.replicas[at].raft.msgs.extend(message.and_then(|message| message_to_raft(*message)));
        }
        let Replica { raft, writes } = &mut self.replicas[at];
        let committed = raft.raft_log.committed.min(raft.raft_log.persisted);
        raft.commit_apply(committed);
        store_unstable(&mut raft.raft_log);
        let written = raft.raft_log.store.take_unwritten();
        writes.extend(written.last().map(|entry| Position { term: entry.term, index: entry.index }));
    }

    fn persist(&mut self, at: usize) {
        let Some(last) = self.replicas[at].writes.pop_front() else { return };
        if self.replicas[at].raft.raft_log.store.is_written(last.index)
            && !self.tries("persist", at, |raft| persist(raft, last, false))
        {
            self.replicas[at].raft.on_persist_entries(last.index, last.term);
        }
    }

    fn deliver(&mut self, mut message: Message) {
        let (at, kind) = (message.to.0 as usize - 1, message.kind);
        match kind {
            MessageKind::Append if self.tries("append", at, |raft| step_append(raft, &mut message)) => {
                return self.network.push(message);
            }
            MessageKind::AppendResponse if self.tries("response", at, |raft| step_response(raft, &message)) => return,
            MessageKind::RequestVoteResponse | MessageKind::TimeoutNow => self.settle(at),
            MessageKind::TransferLeader => return,
            _ => {}
        }
        self.replicas[at].raft.step(message_to_raft(message).unwrap()).unwrap();
    }

    fn state(&self) -> impl PartialEq + std::fmt::Debug {
        let of = |Replica { raft, writes }: &Replica| {
            let log = &raft.raft_log;
            let progress = MEMBERS.map(|id| raft.prs().get(id.0).cloned());
            let entries = log.entries(log.committed.max(2), None, raft::GetEntriesContext::empty(false)).unwrap();
            (raft.state, raft.term, raft.leader_id, log.committed, log.persisted, entries, progress, writes.clone())
        };
        (Vec::from_iter(self.replicas.iter().map(of)), self.network.clone())
    }
}

#[test]
fn each_step_has_the_result_of_raft_rs() {
    let mut counts = BTreeMap::<_, usize>::new();
    for seed in 0..20 {
        let mut twins = [true, false].map(|takes_steady_steps| (Twin::new(takes_steady_steps), Rng::new(seed)));
        for step in 0..3000 {
            twins.iter_mut().for_each(|(twin, rng)| twin.act(rng));
            assert_eq!(twins[0].0.state(), twins[1].0.state(), "seed {seed}, step {step}");
        }
        twins[0].0.counts.iter().for_each(|(case, count)| *counts.entry(*case).or_default() += count);
    }
    assert!(counts.len() == 8 && counts.values().all(|count| *count >= 50), "steps are taken and declined: {counts:?}");
}
