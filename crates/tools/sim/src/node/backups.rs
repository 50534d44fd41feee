//! The backup agent of a simulated node, as crates/features/backup/service/src/agent/mod.rs drives it.

use super::{NodeEffect, SimNode, Waiter};
use backup::{Agent, Failure, Outcome, Output, Question, Surroundings, Task, Writer};
use cluster::{Control, PeerMessage};
use command::Reply;
use encryption::Salt;
use node::LocalReplicas;
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};
use storage::MemDisk;
use storage::log::LogReader;

/// Small, so that a shard has several chunks, taken at different entries.
const CHUNK_BYTES: u64 = 1_500;

/// A node's backup agent and its open questions.
pub struct Backups {
    agent: Agent,
    pub logs: Vec<LogReader<MemDisk>>,
    questions: BTreeMap<u64, Question>,
    next_question: u64,
}

impl Backups {
    pub fn new(seed: u64, logs: Vec<LogReader<MemDisk>>) -> Backups {
        Backups {
            agent: Agent::new(Rng::new(seed), Some(CHUNK_BYTES)),
            logs,
            questions: BTreeMap::new(),
            next_question: 0,
        }
    }
}

impl SimNode {
    /// Runs the agent and carries out its outputs.
    pub fn with_agent(
        &mut self,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<NodeEffect>,
        step: impl FnOnce(&mut Agent, &Surroundings<'_>) -> Vec<Output>,
    ) {
        let table = self.table();
        let leader = |shard: ShardId| table.shards.get(&shard)?.job_leader(self.id);
        let alive = |node: NodeId| self.liveness.alive(node);
        let cx = Surroundings { node: self.id, now, wall, map: &table.map, leader: &leader, alive: &alive };
        for output in step(&mut self.backups.agent, &cx) {
            match output {
                Output::Send(to, message) => out.push(NodeEffect::send(to, PeerMessage::Backup(message.encode()))),
                Output::AdminCommand(command) => self.suggest(&command, now, out),
                Output::Warn(_, why) => out.push(NodeEffect::BackupWarning(why)),
                Output::Run(assignment) => out.push(NodeEffect::BackupTask(Box::new(assignment))),
                Output::Archived(job, shards) => {
                    let handles =
                        shards.iter().filter_map(|(id, index)| Some((table.shards.get(&ShardId(*id))?, *index)));
                    handles.for_each(|(handle, index)| handle.set_archived(job, index));
                }
                Output::Ask(question) => {
                    self.backups.next_question += 1;
                    self.backups.questions.insert(self.backups.next_question, question);
                    let to = Waiter::Cut(self.backups.next_question);
                    self.submit_control(question.shard, Control::Cut(question.step), to, now, out);
                }
            }
        }
    }

    /// The answer to the question with this number.
    pub fn cut_answered(
        &mut self,
        number: u64,
        reply: Option<&Reply>,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<NodeEffect>,
    ) {
        if let Some(question) = self.backups.questions.remove(&number) {
            self.with_agent(now, wall, out, |agent, cx| agent.answered(cx, question, reply));
        }
    }

    /// Does a task with this node's replicas.
    pub fn run_backup_task(&self, writer: &Writer, task: Task, salt: Salt) -> Result<Outcome, Failure> {
        writer.execute(task, &LocalReplicas { table: &self.table(), logs: &self.backups.logs, sealer: None }, salt)
    }
}
