//! Drives this node's `backup::Agent`, and runs its tasks on threads of their own.

mod lifecycle;
mod shredder;

pub use shredder::shred_subjects;

use backup::{
    Agent, Archive, Assignment, Error, Failure, Message, Outcome, Output, Progress, StoreError, Surroundings, Writer,
};
use cluster::{BackupKey, BackupSpec, Control, PeerMessage};
use encryption::{KeyError, MasterKey, Salt};
use host::mailbox::Wakes;
use host::{Node, Notice, clock, first_request, tasks};
use node::LocalReplicas;
use parking_lot::Mutex;
use remote::{Destination, Retention, Retries};
use shredding::{KeyStore, SubjectSealer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};

const TICK: Duration = Duration::from_millis(25);
/// A writer is replaced after so long, and with it its data key.
const WRITER_LIFETIME: Duration = Duration::from_hours(24);

/// This node's part in backup jobs.
pub struct Backups {
    /// The node that it runs on.
    pub node: Arc<Node>,
    agent: Mutex<Agent>,
    writers: Mutex<BTreeMap<u32, OpenWriter>>,
    /// The key store that was used last, and its URL.
    subject_keys: Mutex<Option<(String, Arc<KeyStore>)>>,
    /// The URL of the subject keys, and what their store keeps of deleted objects, once that is known.
    key_retention: Mutex<Option<(String, Retention)>>,
}

/// A writer, and what it was opened for.
struct OpenWriter {
    spec: BackupSpec,
    key_generation: u64,
    until: Mono,
    writer: Arc<Writer>,
}

/// A message between the agents of two nodes.
struct AgentMessage(Message);

impl Notice for AgentMessage {
    fn to_peer_message(&self) -> PeerMessage {
        PeerMessage::Backup(self.0.encode())
    }

    fn from_peer_message(message: &PeerMessage) -> Option<AgentMessage> {
        if let PeerMessage::Backup(encoded) = message { Message::decode(encoded).map(AgentMessage) } else { None }
    }
}

fn new_agent() -> Agent {
    Agent::new(Rng::new(first_request()), None)
}

impl Backups {
    pub(super) fn start(node: &Arc<Node>) -> Arc<Backups> {
        let (writers, subject_keys, key_retention) = Default::default();
        let backups = Arc::new(Backups {
            node: node.clone(),
            agent: Mutex::new(new_agent()),
            writers,
            subject_keys,
            key_retention,
        });
        node.calls.serve_notice(&backups, |backups, from, AgentMessage(message)| {
            backups.with_agent(|agent, cx| agent.receive(cx, from, message))
        });
        tasks::spawn_job("backup", &backups, Backups::run);
        tasks::spawn_job("backup-lifecycle", &backups, lifecycle::watch);
        backups
    }

    /// A running job's latest report, and its age.
    pub fn report(&self, job: u32) -> Option<(Progress, Duration)> {
        self.agent.lock().report(job).map(|(progress, at)| (progress.clone(), clock::now().since(*at)))
    }

    /// The URL of the cluster's subject keys, and what their store keeps of deleted objects.
    pub(crate) fn key_retention(&self) -> Option<(String, Retention)> {
        let url = self.node.shared.table().map.backups.subject_keys.clone()?;
        self.key_retention.lock().clone().filter(|(checked, _)| *checked == url)
    }

    /// Ticks the agent while a job runs.
    async fn run(self: Arc<Self>) {
        // After a panic the agent starts afresh, as in a new process.
        *self.agent.lock() = new_agent();
        let mut map_version = self.node.membership.map_version.subscribe();
        loop {
            self.with_agent(Agent::tick);
            let map = self.node.shared.table().map.clone();
            self.writers.lock().retain(|id, _| map.backups.running().any(|(job, _)| job == *id));
            if map.backups.running().next().is_some() {
                tokio::time::sleep(TICK).await;
            } else if map_version.changed().await.is_err() {
                return;
            }
        }
    }

    /// Runs the agent and carries out its outputs. Needs the runtime's context.
    fn with_agent(self: &Arc<Self>, step: impl FnOnce(&mut Agent, &Surroundings<'_>) -> Vec<Output>) {
        if self.node.lifecycle.is_stopping() {
            return;
        }
        let mut agent = self.agent.lock();
        // Read under the lock, so that the agent never sees the map or the time go back.
        let (table, now, wall) = (self.node.shared.table(), clock::now(), clock::wall());
        let leader = |shard: ShardId| table.shards.get(&shard)?.job_leader(self.node.id);
        let alive = |node: NodeId| node == self.node.id || self.node.gateway.alive(node);
        let outputs = step(
            &mut agent,
            &Surroundings { node: self.node.id, now, wall, map: &table.map, leader: &leader, alive: &alive },
        );
        drop(agent);
        self.carry_out(outputs);
    }

    fn carry_out(self: &Arc<Self>, outputs: Vec<Output>) {
        let (table, mut wakes) = (self.node.shared.table(), Wakes::default());
        for output in outputs {
            match output {
                Output::Send(to, message) => wakes.send(to, AgentMessage(message).to_peer_message()),
                Output::AdminCommand(command) => self.node.send_admin_command(&command, &mut wakes),
                Output::Warn(job, why) => tracing::warn!(event = "backup-problem", job, why, "a backup has a problem"),
                Output::Run(assignment) => self.start_assignment(assignment),
                Output::Archived(job, shards) => {
                    let handles =
                        shards.iter().filter_map(|(id, index)| Some((table.shards.get(&ShardId(*id))?, *index)));
                    handles.for_each(|(handle, index)| handle.set_archived(job, index));
                }
                Output::Ask(question) => {
                    let backups = self.clone();
                    tasks::spawn("backup", async move {
                        let answer = backups.node.ask_leader(question.shard, Control::Cut(question.step)).await;
                        backups.with_agent(|agent, cx| agent.answered(cx, question, answer.as_ref().ok()));
                    });
                }
            }
        }
        wakes.finish(&self.node.peers);
    }

    /// A shutdown does not wait for the thread, which may be stuck on the store.
    fn start_assignment(self: &Arc<Self>, assignment: Assignment) {
        let (backups, runner, ticket) = (self.clone(), Arc::downgrade(self), assignment.ticket);
        let run = move || {
            platform::lower_thread_priority();
            runner.upgrade().map(|backups| backups.run_assignment(assignment))
        };
        tasks::spawn("backup", async move {
            let ended = tasks::on_thread("backup", run).await;
            let Some(result) = ended.unwrap_or_else(|error| Some(Err(Failure::Transient(error.to_string())))) else {
                return;
            };
            if matches!(result, Err(Failure::Transient(_) | Failure::Permanent(_))) {
                // The next task reads the credentials and finds the folder anew.
                backups.writers.lock().remove(&ticket.job);
                backups.subject_keys.lock().take();
            }
            backups.with_agent(|agent, cx| agent.finished(cx, ticket, result));
        });
    }

    fn run_assignment(&self, Assignment { ticket, spec, task, issued }: Assignment) -> Result<Outcome, Failure> {
        let writer = if task.needs_fresh_keys() {
            self.subject_keys.lock().take();
            Arc::new(self.open_writer(ticket.job, &spec, false)?)
        } else {
            self.writer(ticket.job, &spec)?
        };
        let logs = self.node.replicas.logs.get().map_or(&[][..], Vec::as_slice);
        let (table, keys) =
            (self.node.shared.table(), spec.subject_keys.as_deref().map(|url| self.key_store(url)).transpose()?);
        let sealer = keys
            .as_deref()
            .map(|keys| SubjectSealer::new(keys, &table.map, issued, clock::wall, Salt(random()?), spec.compress));
        let sealer = sealer.transpose()?;
        let replicas = LocalReplicas { table: &table, logs, sealer: sealer.as_ref().map(|sealer| sealer as _) };
        writer.execute(task, &replicas, Salt(random()?))
    }

    fn key_store(&self, url: &str) -> Result<Arc<KeyStore>, Error> {
        if let Some((_, keys)) = self.subject_keys.lock().as_ref().filter(|(open, _)| open == url) {
            return Ok(keys.clone());
        }
        let keys = Arc::new(KeyStore::open(open_store(url)?, self.node.shared.table().map.backups.source)?);
        *self.subject_keys.lock() = Some((url.to_owned(), keys.clone()));
        Ok(keys)
    }

    /// Creates the key store that a job names, unless the cluster has one there: a lost store must not be replaced silently. Blocks.
    ///
    /// # Errors
    /// It cannot be used.
    pub fn create_subject_keys(&self, spec: &BackupSpec) -> Result<(), Error> {
        let (Some(url), backups) = (&spec.subject_keys, &self.node.shared.table().map.backups) else { return Ok(()) };
        if backups.subject_keys == spec.subject_keys {
            return KeyStore::open(open_store(url)?, backups.source)?.read().map(drop);
        }
        Destination::parse(url).map_err(StoreError::Refused)?.prepare()?;
        KeyStore::create(open_store(url)?, backups.source, &mut random).map(drop)
    }

    fn writer(&self, job: u32, spec: &BackupSpec) -> Result<Arc<Writer>, Error> {
        let (key_generation, now) = (self.node.keys.generation(), clock::now());
        let is_current =
            |open: &&OpenWriter| open.spec == *spec && open.key_generation == key_generation && now < open.until;
        if let Some(open) = self.writers.lock().get(&job).filter(is_current) {
            return Ok(open.writer.clone());
        }
        let writer = Arc::new(self.open_writer(job, spec, false)?);
        let open =
            OpenWriter { spec: spec.clone(), key_generation, until: now + WRITER_LIFETIME, writer: writer.clone() };
        self.writers.lock().insert(job, open);
        Ok(writer)
    }

    /// Opens a job's master key and destination, which is first made this cluster's if `claim` is set. Blocks.
    ///
    /// # Errors
    /// Either cannot be used.
    pub fn open_writer(&self, job: u32, spec: &BackupSpec, claim: bool) -> Result<Writer, Error> {
        let masters: Vec<Arc<dyn MasterKey>> = match &spec.key {
            BackupKey::None => Vec::new(),
            BackupKey::Url(url) => vec![remote::master_key::open(url)?],
            BackupKey::Node => Some(self.node.keys.master_keys()).filter(|keys| !keys.is_empty()).ok_or_else(|| {
                KeyError::Wrong(
                    "the backup is to be encrypted, but this node has no encryption.key; use --master-key".into(),
                )
            })?,
        };
        let destination = Destination::parse(&spec.destination).map_err(StoreError::Refused)?;
        if claim {
            destination.prepare()?;
        }
        let archive = Archive::new(destination.open(Retries::Brief)?, masters.clone());
        let source = self.node.shared.table().map.backups.source;
        if claim {
            archive.claim(source)?;
        }
        let secret = random()?;
        Writer::new(archive, (source, job), spec.compress, masters.first().map(|master| (master.as_ref(), secret)))
    }
}

pub fn open_store(url: &str) -> Result<Arc<dyn backup::Store>, StoreError> {
    Destination::parse(url).map_err(StoreError::Refused)?.open(Retries::Brief)
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    host::keys::random().map_err(|error| KeyError::Unavailable(error.to_string()).into())
}
