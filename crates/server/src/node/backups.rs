//! Drives this node's `backup::Agent`, and runs its tasks on threads of their own.

use super::Node;
use crate::clock;
use crate::datadir::SharedDisk;
use crate::mailbox::Wakes;
use backup::{Agent, Archive, Assignment, Error, Failure, Message, Outcome, Output, Progress, StoreError};
use backup::{Surroundings, Writer};
use cluster::{BackupKey, BackupSpec, Control, PeerMessage};
use encryption::{KeyError, MasterKey, Salt};
use node::LocalReplicas;
use parking_lot::Mutex;
use remote::{Destination, Patience};
use shredding::{KeyStore, SubjectSealer};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::log::LogReader;
use tokio::runtime::Handle;

const TICK: Duration = Duration::from_millis(25);
/// A writer is replaced after so long, and with it its data key.
const WRITER_LIFETIME: Duration = Duration::from_secs(86_400);

/// What a node keeps for backups.
pub struct Backups {
    agent: Mutex<Agent>,
    /// The log of each worker. A gateway has none.
    pub logs: OnceLock<Vec<LogReader<SharedDisk>>>,
    writers: Mutex<BTreeMap<u32, OpenWriter>>,
    /// The key store that was used last, and its URL.
    subject_keys: Mutex<Option<(String, Arc<KeyStore>)>>,
}

/// A writer, and what it was opened for.
struct OpenWriter {
    spec: BackupSpec,
    key_generation: u64,
    until: Mono,
    writer: Arc<Writer>,
}

impl Backups {
    pub(super) fn new(seed: u64) -> Backups {
        Backups {
            agent: Mutex::new(Agent::new(Rng::new(seed), None)),
            logs: OnceLock::new(),
            writers: Mutex::default(),
            subject_keys: Mutex::default(),
        }
    }

    /// A running job's latest report, and its age.
    pub fn report(&self, job: u32) -> Option<(Progress, Duration)> {
        self.agent.lock().report(job).map(|(progress, at)| (progress.clone(), clock::now().since(*at)))
    }
}

/// Ticks the agent while a job runs.
pub async fn run_backups(node: Arc<Node>) {
    let mut map_version = node.map_version.subscribe();
    loop {
        node.with_agent(Agent::tick);
        let map = node.shared.table().map.clone();
        node.backups.writers.lock().retain(|id, _| map.backups.running().any(|(job, _)| job == *id));
        if map.backups.running().next().is_some() {
            tokio::time::sleep(TICK).await;
        } else if map_version.changed().await.is_err() {
            return;
        }
    }
}

impl Node {
    /// Takes a message from another node's agent.
    pub fn backup_message(self: &Arc<Self>, from: NodeId, encoded: &[u8]) {
        if let Some(message) = Message::decode(encoded) {
            self.with_agent(|agent, cx| agent.receive(cx, from, message));
        }
    }

    /// Runs the agent and carries out its outputs. Needs the runtime's context.
    fn with_agent(self: &Arc<Self>, step: impl FnOnce(&mut Agent, &Surroundings<'_>) -> Vec<Output>) {
        if self.is_stopping() {
            return;
        }
        let mut agent = self.backups.agent.lock();
        // Read under the lock, so that the agent never sees the map or the time go back.
        let (table, now, wall) = (self.shared.table(), clock::now(), clock::wall());
        let leader = |shard: ShardId| table.shards.get(&shard)?.job_leader(self.id);
        let alive = |node: NodeId| node == self.id || self.gateway.alive(node);
        let outputs = step(
            &mut agent,
            &Surroundings { node: self.id, now, wall, map: &table.map, leader: &leader, alive: &alive },
        );
        drop(agent);
        self.carry_out_backup_outputs(outputs);
    }

    fn carry_out_backup_outputs(self: &Arc<Self>, outputs: Vec<Output>) {
        let (table, mut wakes) = (self.shared.table(), Wakes::default());
        for output in outputs {
            match output {
                Output::Send(to, message) => wakes.send(to, PeerMessage::Backup(message.encode())),
                Output::Order(order) => self.send_admin_command(&order, &mut wakes),
                Output::Warn(job, why) => tracing::warn!(event = "backup-problem", job, why, "a backup has a problem"),
                Output::Run(assignment) => self.start_assignment(assignment),
                Output::Archived(job, shards) => {
                    let handles =
                        shards.iter().filter_map(|(id, index)| Some((table.shards.get(&ShardId(*id))?, *index)));
                    handles.for_each(|(handle, index)| handle.set_archived(job, index));
                }
                Output::Ask(question) => {
                    let node = self.clone();
                    tokio::spawn(async move {
                        let answer = node.ask_leader(question.shard, Control::Cut(question.step)).await;
                        node.with_agent(|agent, cx| agent.answered(cx, question, answer.as_ref().ok()));
                    });
                }
            }
        }
        wakes.finish(&self.peers);
    }

    /// A shutdown does not wait for the thread, which may be stuck on the store.
    fn start_assignment(self: &Arc<Self>, assignment: Assignment) {
        let (node, runtime, ticket) = (Arc::downgrade(self), Handle::current(), assignment.ticket);
        let run = move || {
            platform::lower_thread_priority();
            let Some(node) = node.upgrade() else { return };
            let result = node.run_assignment(assignment);
            if matches!(result, Err(Failure::Transient(_) | Failure::Permanent(_))) {
                // The next task reads the credentials and finds the folder anew.
                node.backups.writers.lock().remove(&ticket.job);
                node.backups.subject_keys.lock().take();
            }
            runtime.spawn(async move { node.with_agent(|agent, cx| agent.finished(cx, ticket, result)) });
        };
        if let Err(error) = std::thread::Builder::new().name("backup".into()).spawn(run) {
            let failure = Failure::Transient(format!("no thread can be started: {error}"));
            self.with_agent(|agent, cx| agent.finished(cx, ticket, Err(failure)));
        }
    }

    fn run_assignment(&self, Assignment { ticket, spec, task, issued }: Assignment) -> Result<Outcome, Failure> {
        let writer = if task.needs_fresh_keys() {
            self.backups.subject_keys.lock().take();
            Arc::new(self.open_writer(ticket.job, &spec, false)?)
        } else {
            self.writer(ticket.job, &spec)?
        };
        let logs = self.backups.logs.get().map_or(&[][..], Vec::as_slice);
        let (table, keys) =
            (self.shared.table(), spec.subject_keys.as_deref().map(|url| self.subject_keys(url)).transpose()?);
        let sealer = keys
            .as_deref()
            .map(|keys| SubjectSealer::new(keys, &table.map, issued, clock::wall, Salt(random()?), spec.compress));
        let sealer = sealer.transpose()?;
        let replicas = LocalReplicas { table: &table, logs, sealer: sealer.as_ref().map(|sealer| sealer as _) };
        writer.execute(task, &replicas, Salt(random()?))
    }

    fn subject_keys(&self, url: &str) -> Result<Arc<KeyStore>, Error> {
        if let Some((_, keys)) = self.backups.subject_keys.lock().as_ref().filter(|(open, _)| open == url) {
            return Ok(keys.clone());
        }
        let keys = Arc::new(KeyStore::open(open_store(url)?, self.shared.table().map.backups.source)?);
        *self.backups.subject_keys.lock() = Some((url.to_owned(), keys.clone()));
        Ok(keys)
    }

    /// Creates the key store that a job names, unless the cluster has one there: a lost store must not be replaced silently. Blocks.
    ///
    /// # Errors
    /// It cannot be used.
    pub fn create_subject_keys(&self, spec: &BackupSpec) -> Result<(), Error> {
        let (Some(url), backups) = (&spec.subject_keys, &self.shared.table().map.backups) else { return Ok(()) };
        if backups.subject_keys == spec.subject_keys {
            return KeyStore::open(open_store(url)?, backups.source)?.read().map(drop);
        }
        Destination::parse(url).map_err(StoreError::Refused)?.prepare()?;
        KeyStore::create(open_store(url)?, backups.source, &mut random).map(drop)
    }

    fn writer(&self, job: u32, spec: &BackupSpec) -> Result<Arc<Writer>, Error> {
        let (key_generation, now) = (self.keys.generation(), clock::now());
        let is_current =
            |open: &&OpenWriter| open.spec == *spec && open.key_generation == key_generation && now < open.until;
        if let Some(open) = self.backups.writers.lock().get(&job).filter(is_current) {
            return Ok(open.writer.clone());
        }
        let writer = Arc::new(self.open_writer(job, spec, false)?);
        let open =
            OpenWriter { spec: spec.clone(), key_generation, until: now + WRITER_LIFETIME, writer: writer.clone() };
        self.backups.writers.lock().insert(job, open);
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
            BackupKey::Node => Some(self.master_keys()).filter(|keys| !keys.is_empty()).ok_or_else(|| {
                KeyError::Wrong(
                    "the backup is to be encrypted, but this node has no encryption.key; use --master-key".into(),
                )
            })?,
        };
        let destination = Destination::parse(&spec.destination).map_err(StoreError::Refused)?;
        if claim {
            destination.prepare()?;
        }
        let archive = Archive::new(destination.open(Patience::Brief)?, masters.clone());
        let source = self.shared.table().map.backups.source;
        if claim {
            archive.claim(source)?;
        }
        let secret = random()?;
        Writer::new(archive, (source, job), spec.compress, masters.first().map(|master| (master.as_ref(), secret)))
    }
}

pub(super) fn open_store(url: &str) -> Result<Arc<dyn backup::Store>, StoreError> {
    Destination::parse(url).map_err(StoreError::Refused)?.open(Patience::Brief)
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let none = || KeyError::Unavailable("the system's random number generator failed".into()).into();
    platform::fill_secret(&mut bytes).then_some(bytes).ok_or_else(none)
}
