//! Keeps the recent events, the alert ledger and failed consistency checks in the data directory, so that they survive a restart.

use super::Node;
use crate::config::Config;
use crate::datadir::SideFile;
use crate::logging::{self, journal};
use encryption::{KeyId, Keys};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Files are rewritten whole. After a large one, the next check waits long enough to keep to this rate.
const BYTES_PER_SECOND_MAX: u32 = 100_000;

/// What a file was last written from: a revision of its content, and the data key.
type Source = Option<(u64, Option<KeyId>)>;

/// The sources of the files.
#[derive(Default)]
pub(super) struct Saved {
    events: Mutex<Source>,
    alert_state: Mutex<[Source; 2]>,
    clients: Mutex<Source>,
}

/// The content of a file, or the default if it is missing or damaged.
pub(super) fn load<T: DeserializeOwned + Default>(file: SideFile, config: &Config, keys: &dyn Keys) -> T {
    if config.is_gateway() {
        return T::default();
    }
    let loaded = file.load(&config.data_dir, keys, |bytes| serde_json::from_slice(&bytes).ok());
    let loaded =
        loaded.inspect_err(|reason| tracing::warn!(file = file.name, reason, "discarded a file of diagnostics"));
    loaded.ok().flatten().unwrap_or_default()
}

/// Does the log's periodic work, and saves what has changed.
pub async fn keep_diagnostics(node: Arc<Node>) {
    tokio::spawn(async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            logging::report_suppressed();
            logging::level::expire();
        }
    });
    tokio::spawn(keep_saving(node.clone(), Node::save_events));
    tokio::spawn(keep_saving(node.clone(), Node::save_client_certificates));
    keep_saving(node, Node::save_alert_state).await;
}

async fn keep_saving(node: Arc<Node>, save: fn(&Node) -> u64) {
    while !node.is_stopping() {
        let saver = node.clone();
        let Ok(bytes) = tokio::task::spawn_blocking(move || save(&saver)).await else { return };
        tokio::time::sleep(INTERVAL.max(Duration::from_secs(bytes) / BYTES_PER_SECOND_MAX)).await;
    }
}

impl Node {
    /// Saves each file whose content or data key has changed. Blocks on the disk.
    pub fn save_diagnostics(&self) {
        self.save_events();
        self.save_alert_state();
        self.save_client_certificates();
    }

    /// Returns the bytes written.
    fn save_client_certificates(&self) -> u64 {
        if self.config.tls.files.is_none() {
            return 0;
        }
        let (mut saved, newest) = (self.saved_diagnostics.clients.lock(), self.transport.client_certificates());
        let revision = BuildHasherDefault::<DefaultHasher>::default().hash_one(&newest);
        self.save_changed(SideFile::CLIENTS, &mut saved, revision, || newest)
    }

    /// Returns the bytes written.
    fn save_events(&self) -> u64 {
        self.save_changed(
            SideFile::EVENTS,
            &mut self.saved_diagnostics.events.lock(),
            journal::revision(),
            journal::snapshot,
        )
    }

    /// Returns the bytes written.
    fn save_alert_state(&self) -> u64 {
        let [ledger, differences] = &mut *self.saved_diagnostics.alert_state.lock();
        let digest = self.alerting.alerter.lock().ledger().digest();
        let differing: Vec<(u32, String)> = self.differences().into_iter().map(|(shard, how)| (shard.0, how)).collect();
        let revision = BuildHasherDefault::<DefaultHasher>::default().hash_one(&differing);
        self.save_changed(SideFile::ALERTS, ledger, digest, || self.alerting.alerter.lock().ledger().clone())
            + self.save_changed(SideFile::DIFFERENCES, differences, revision, || differing)
    }

    fn save_changed<T: Serialize>(
        &self,
        file: SideFile,
        saved: &mut Source,
        revision: u64,
        content: impl FnOnce() -> T,
    ) -> u64 {
        let current = Some((revision, self.keys.active().map(|key| key.id)));
        if *saved == current || self.config.is_gateway() {
            return 0;
        }
        let json = serde_json::to_vec(&content()).expect("numbers, strings and lists have a JSON form");
        let bytes = json.len() as u64;
        // A full disk is reported elsewhere, and the next call tries again.
        if file.save(&self.config.data_dir, &*self.keys, json).is_ok() {
            *saved = current;
        }
        bytes
    }
}
