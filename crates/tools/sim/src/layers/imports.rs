//! Clients import random histories, each under a prefix of its own, and repeat requests of unknown outcome. Imports that overlap are
//! foreign writers to each other.
//!
//! - Afterwards the prefix has exactly the source's keys, with their revisions and versions, and the namespace is beyond the source.
//! - A watcher that resumes at any revision of the source gets exactly the source's events, or is told of a compaction.

use super::{Executor, Host, Phase, Scenario};
use bytes::Bytes;
use etcd::etcdserverpb::ImportRequest;
use etcd::mvccpb::Event;
use etcd::mvccpb::event::EventType;
use layer::{Consistency, Error, Importer, KeyValue, Span};
use std::collections::BTreeMap;
use std::time::Duration;

const RESUMED: &str = "a watcher resumes in the imported history";
const COMPACTED: &str = "a watcher is told of a compaction";
const OVERTAKEN: &str = "another writer takes a revision of the source";

const THINK_MS_MAX: u64 = 1_500;
const RETRY_MS_MAX: u64 = 100;
const KEYS: u64 = 6;
const REVISIONS_MAX: u64 = 30;
/// Values above 256 bytes have records of their own.
const VALUE_BYTES_MAX: u64 = 400;
const REQUEST_BYTES: usize = 2_000;

/// The scenario.
pub struct ImportScenario;

impl Scenario for ImportScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![RESUMED, COMPACTED, OVERTAKEN]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        let host = host.clone();
        executor.spawn_client(async move {
            while host.phase() < Phase::Stopped {
                host.pause(THINK_MS_MAX).await;
                // A read that fails only leaves this round unchecked.
                let _ = round(&host).await;
            }
        });
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let host = host.clone();
        executor.spawn_client(async move { _ = round(&host).await });
    }
}

/// A store to import.
struct Source {
    prefix: String,
    /// The changes up to this revision are only there for their result.
    compacted: i64,
    revision: i64,
    changes: Vec<Event>,
    keys: BTreeMap<Bytes, KeyValue>,
}

fn revision_of(change: &Event) -> i64 {
    change.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl Source {
    /// Its first revision is near the target's.
    fn draw(host: &Host, target: i64) -> Source {
        let first = (target - 5 + host.below(20) as i64).max(1);
        let (prefix, (changes, keys)) = (format!("import/{}/", host.below(u64::MAX)), Default::default());
        let mut source = Source { prefix, compacted: first + host.below(5) as i64, revision: first, changes, keys };
        for _ in 0..5 + host.below(REVISIONS_MAX) {
            source.revision += 1;
            let first_key = host.below(KEYS);
            (0..=host.below(3)).for_each(|more| source.change(host, (first_key + more) % KEYS));
        }
        source
    }

    fn change(&mut self, host: &Host, key: u64) {
        let (key, mod_revision) = (Bytes::from(format!("{}{key}", self.prefix)), self.revision);
        let before = self.keys.remove(&key);
        if before.is_some() && host.one_in(4) {
            let kv = Some(KeyValue { key, mod_revision, ..KeyValue::default() });
            return self.changes.push(Event { r#type: EventType::Delete as i32, kv, prev_kv: None });
        }
        let (create_revision, version) = before.map_or((mod_revision, 1), |kv| (kv.create_revision, kv.version + 1));
        let value = vec![mod_revision as u8; host.below(VALUE_BYTES_MAX) as usize].into();
        let kv = KeyValue { key: key.clone(), create_revision, mod_revision, version, value, lease: 0 };
        self.keys.insert(key, kv.clone());
        self.changes.push(Event { kv: Some(kv), ..Event::default() });
    }
}

async fn round(host: &Host) -> Result<(), Error> {
    let target = host.keyspace().revision(Consistency::Linearizable).await?;
    let source = Source::draw(host, target);
    let mut importer = Importer::new(source.compacted, target, REQUEST_BYTES);
    source.changes.iter().for_each(|change| importer.push(change.clone()));
    loop {
        let request = importer.request();
        let (is_last, request) = (request.is_none(), request.unwrap_or_else(|| importer.conclusion(source.revision)));
        if send(host, &mut importer, &request).await? && is_last && request.after != 0 {
            return check(host, &source).await;
        }
    }
}

/// Returns whether the request is done.
async fn send(host: &Host, importer: &mut Importer, request: &ImportRequest) -> Result<bool, Error> {
    loop {
        match host.keyspace().import(request.clone()).await {
            Ok(response) => {
                host.cover(OVERTAKEN, request.after != 0 && !response.is_done);
                importer.answered(request, &response);
                return Ok(response.is_done);
            }
            // A load may still take effect after later requests, which the import tool's timeouts rule out.
            Err(error) if request.after == 0 || host.phase() == Phase::Stopped => return Err(error),
            Err(_) => host.pause(RETRY_MS_MAX).await,
        }
    }
}

async fn check(host: &Host, source: &Source) -> Result<(), Error> {
    let keyspace = host.keyspace();
    let page = keyspace.scan(Span::prefix(&source.prefix).request(), usize::MAX, Consistency::Linearizable).await?;
    host.require(page.entries.iter().eq(source.keys.values()), || format!("{} differs from its source", source.prefix));
    host.require(page.revision > source.revision, || {
        format!("{} has left the namespace behind its source", source.prefix)
    });
    // The closest watchers that are served show whether the history begins too early.
    let first_served = keyspace.events(i64::MAX, Duration::ZERO).await?.compact_revision - 1;
    for after in [first_served, first_served - 1, source.revision - host.below(REVISIONS_MAX) as i64] {
        let read = keyspace.events(after, Duration::ZERO).await?;
        host.cover(COMPACTED, read.canceled);
        // Its replica may be behind.
        if read.canceled || read.header.is_none_or(|header| header.revision <= source.revision) {
            continue;
        }
        let is_own =
            |change: &&Event| change.kv.as_ref().is_some_and(|kv| kv.key.starts_with(source.prefix.as_bytes()));
        let expected = Vec::from_iter(source.changes.iter().filter(|change| revision_of(change) > after));
        host.cover(RESUMED, !expected.is_empty());
        let is_served = read.events.iter().filter(is_own).eq(expected) || read.compact_revision < first_served;
        host.require(is_served, || format!("a watcher of {} after revision {after} gets other events", source.prefix));
    }
    Ok(())
}
