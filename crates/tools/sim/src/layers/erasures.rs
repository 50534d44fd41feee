//! Clients on every node write keys and values that name a subject, and ask for most subjects to be erased. The system shard's leader
//! runs the job. Subjects live in the coordination namespace, under a rule and a tag, and have no backups.
//!
//! - When a certificate is issued, no log file, no engine and no engine's file of any node names its subject, whether the node runs or not.
//! - Every acknowledged request ends with a certificate, and the other subjects keep their keys. So does a subject whose
//!   erasure is limited to another namespace.

use super::executor::until;
use super::{Effect, Executor, Host, Phase, Scenario};
use bytes::Bytes;
use cluster::{AdminCommand, Control, ErasureMessage, PrivacyChange};
use command::Reply;
use erasure::{Command, Coverage, Erasure, Message, PurgeReport, PurgeRequest, Stage, Step, Subject};
use erasure_job::{Cluster, Leaders, Topology, Worker};
use layer::{Consistency, Span, Transport, Txn};
use privacy::Action;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use stdx::{NodeId, ShardId};

const CERTIFIED_UNDER_FAULTS: &str = "certified while faults are injected";
const SHARED_PASS: &str = "pass shared by several subjects";
const NODE_AWAY: &str = "purge waits for a node";
const REWRITTEN: &str = "node reports its files as rewritten";

/// What begins a subject's name. Its number and a slash follow.
const PREFIX: &str = "@subject-";
const KEYS: usize = 3;
const NAMESPACE: &str = "coordination";
const OTHER_NAMESPACE: &str = "default";
/// The pseudonym of all subjects that are erased there.
const NAMESAKE: &str = "namesake";
const THINK_MS_MAX: u64 = 600;
const KEPT_ONE_IN: u64 = 4;
const PAUSE: Duration = Duration::from_millis(100);

/// The numbers of the subjects that these bytes name.
pub fn subjects_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.split(|byte| *byte == b'@').skip(1).filter_map(|text| {
        let rest = text.strip_prefix(&PREFIX.as_bytes()[1..])?;
        str::from_utf8(&rest[..rest.iter().position(|byte| *byte == b'/')?]).ok()?.parse().ok()
    })
}

fn name(subject: u64) -> String {
    format!("{PREFIX}{subject}/")
}

/// The scenario.
#[derive(Clone, Default)]
pub struct ErasureScenario(Rc<RefCell<Subjects>>);

#[derive(Default)]
struct Subjects {
    drawn: u64,
    kept: BTreeSet<u64>,
    /// Those whose erasure was acknowledged.
    requested: BTreeSet<u64>,
}

impl Scenario for ErasureScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![CERTIFIED_UNDER_FAULTS, SHARED_PASS, NODE_AWAY, REWRITTEN]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        for stage in Stage::OPEN {
            let process = Process(host.clone());
            executor.spawn(async move { process.work(stage).await });
        }
        let (scenario, process) = (self.clone(), Process(host.clone()));
        executor.spawn_client(async move {
            while process.0.phase() < Phase::Stopped {
                scenario.use_a_subject(&process).await;
                process.0.pause(THINK_MS_MAX).await;
            }
        });
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let (scenario, process) = (self.clone(), Process(host.clone()));
        executor.spawn_client(async move {
            let (host, erased) = (&process.0, process.await_certificates().await);
            let lost = scenario.0.borrow().requested.iter().copied().find(|subject| !erased.contains(subject));
            host.require(lost.is_none(), || format!("the erasure of subject {lost:?} was acknowledged and lost"));
            host.search(erased);
            let kept = scenario.0.borrow().kept.clone();
            for subject in kept {
                let request = Span::prefix(&name(subject)).request();
                let Ok(page) = host.keyspace().page(request, 0, Consistency::Linearizable).await else { continue };
                host.require(page.entries.len() == KEYS, || format!("subject {subject} has lost keys"));
            }
        });
    }
}

impl ErasureScenario {
    async fn use_a_subject(&self, process: &Process) {
        let (host, subject) = (&process.0, self.draw());
        let Some(target) = process.target_with_rule().await else { return };
        let tagged = format!("tagged-{subject}");
        let tag = Action::Tag(0, tagged.as_bytes().into());
        if erasure_job::shards::ask(process, &target, &name(subject), tag).await.is_err() {
            return;
        }
        // A key is written twice, so it has history. The reads put the values into stored replies.
        for key in (0..KEYS).chain([0]).map(|key| format!("{}:{key}", name(subject))).chain([tagged]) {
            let mut txn = Txn::default();
            txn.put(key.clone(), name(subject)).read(Span::key(key));
            // A write with an unknown outcome might arrive after the erasure.
            if host.keyspace().commit(txn).await.is_err() {
                return;
            }
        }
        let request = |pseudonym: String, namespace: Option<&str>| {
            Command::Request(vec![Subject { name: name(subject), pseudonym, namespace: namespace.map(str::to_owned) }])
        };
        if host.one_in(KEPT_ONE_IN) {
            self.0.borrow_mut().kept.insert(subject);
            if subject.is_multiple_of(2) {
                process.ledger(request(NAMESAKE.to_owned(), Some(OTHER_NAMESPACE))).await;
            }
            return;
        }
        let request = request(subject.to_string(), subject.is_multiple_of(2).then_some(NAMESPACE));
        if process.ledger(request).await.is_some() {
            host.note(format!("subject {subject} is to be erased"));
            self.0.borrow_mut().requested.insert(subject);
        }
    }

    fn draw(&self) -> u64 {
        let mut subjects = self.0.borrow_mut();
        subjects.drawn += 1;
        subjects.drawn
    }
}

/// A process as the job sees it.
struct Process(Host);

impl Process {
    fn leads(&self) -> bool {
        self.0.surroundings().table.shards.get(&ShardId::SYSTEM).and_then(|shard| shard.leader()) == Some(self.0.node)
    }

    async fn work(&self, stage: Stage) {
        loop {
            let deposed = async {
                while self.leads() {
                    self.pause().await;
                }
            };
            let rounds = async {
                let mut worker = Worker::new(self, stage);
                loop {
                    self.pause().await;
                    worker.round().await;
                }
            };
            until::<()>(deposed, rounds).await;
            self.pause().await;
        }
    }

    /// The shard of the subjects, once this node knows their rule. Until then it proposes the rule.
    async fn target_with_rule(&self) -> Option<privacy::Target> {
        let target = self.targets().into_iter().find(|target| !target.patterns.is_empty());
        if target.is_none() {
            let change = PrivacyChange::AddRule { namespace: NAMESPACE.to_owned(), pattern: "{subject}:*".to_owned() };
            let _ = self.0.control(ShardId::SYSTEM, Control::Admin(AdminCommand::Privacy { change }.into())).await;
        }
        target
    }

    async fn ledger(&self, command: Command) -> Option<Vec<Erasure>> {
        serde_json::from_slice(&self.ask(ShardId::SYSTEM.0, Message::Ledger(command).encode()).await.ok()?).ok()
    }

    /// Waits until all erasures are certified, and returns their subjects.
    async fn await_certificates(&self) -> Vec<u64> {
        loop {
            let all = self.ledger(Command::List { pseudonym: None, after: 0, limit: usize::MAX }).await;
            if let Some(all) = all.filter(|all| all.iter().all(|erasure| erasure.certificate.is_some())) {
                return subjects_of(&all);
            }
            self.0.sleep(10 * PAUSE).await;
        }
    }
}

fn subjects_of(erasures: &[Erasure]) -> Vec<u64> {
    let own = erasures.iter().filter(|erasure| erasure.pseudonym != NAMESAKE);
    own.map(|erasure| erasure.pseudonym.parse().expect("a pseudonym is a number here")).collect()
}

impl Leaders for Process {
    async fn ask(&self, shard: u32, message: Bytes) -> Result<Bytes, String> {
        match self.0.control(ShardId(shard), Control::Erasure(ErasureMessage(message))).await {
            Ok(Reply::Bulk(answer)) => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    }
}

impl Cluster for Process {
    fn topology(&self) -> Topology {
        erasure_job::topology(&self.0.surroundings().table.map)
    }

    fn is_reachable(&self, node: u64) -> bool {
        self.0.surroundings().reachable.contains(&NodeId(node))
    }

    fn is_held(&self, _: &Subject) -> bool {
        false
    }

    fn name(&self) -> String {
        "sim".to_owned()
    }

    fn random(&self) -> Result<[u8; 32], String> {
        self.0.random().map_err(|error| error.to_string())
    }

    fn targets(&self) -> Vec<privacy::Target> {
        let map = self.0.surroundings().table.map.clone();
        map.privacy.targets(&map.namespaces, &map.shards)
    }

    async fn drop_responses(&self, _: Option<&str>) -> Result<Coverage, String> {
        Ok(Coverage::default())
    }

    async fn shred(&self, _: &[Subject]) -> Result<Coverage, String> {
        Ok(Coverage::default())
    }

    async fn purge(&self, request: &PurgeRequest) -> BTreeMap<u64, PurgeReport> {
        let answer = self.0.issue(|number| Effect::Purge(number, Box::new(request.clone()))).await;
        let Ok(Reply::Bulk(json)) = answer else { return BTreeMap::new() };
        let reports: BTreeMap<u64, PurgeReport> = serde_json::from_slice(&json).expect("the world encodes reports");
        self.0.cover(NODE_AWAY, self.topology().nodes.iter().any(|node| !reports.contains_key(node)));
        let is_done = reports.values().any(|report| *report == PurgeReport::Done);
        self.0.cover(REWRITTEN, request.step == Step::Rewrite && is_done);
        self.0.note(format!("purge, {:?}: {reports:?}", request.step));
        reports
    }

    async fn pause(&self) {
        self.0.sleep(PAUSE).await;
    }

    fn certified(&self, erasures: &[Erasure]) {
        self.0.note(format!("subjects {:?} are certified as erased", subjects_of(erasures)));
        self.0.cover(CERTIFIED_UNDER_FAULTS, self.0.phase() == Phase::Faulty);
        self.0.cover(SHARED_PASS, erasures.len() > 1);
        self.0.search(subjects_of(erasures));
    }
}
