//! Keeps the recent events and the alert ledger in the data directory, so that they survive a restart.

use super::Node;
use crate::config::Config;
use crate::datadir::SideFile;
use crate::logging::{self, journal};
use encryption::{KeyId, Keys};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Files are rewritten whole. After a large one, the next check waits long enough to keep to this rate.
const BYTES_PER_SECOND_MAX: u32 = 100_000;

/// What each file was last written from: a revision of its content, and the data key.
#[derive(Default)]
pub(super) struct Saved(Mutex<[Option<(u64, Option<KeyId>)>; 2]>);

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
    while !node.is_stopping() {
        let saver = node.clone();
        let Ok(bytes) = tokio::task::spawn_blocking(move || saver.save_diagnostics()).await else { return };
        tokio::time::sleep(INTERVAL.max(Duration::from_secs(bytes) / BYTES_PER_SECOND_MAX)).await;
    }
}

impl Node {
    /// Saves the events and the ledger if they or the data key have changed. Returns the bytes written. Blocks on the disk.
    pub fn save_diagnostics(&self) -> u64 {
        if self.config.is_gateway() {
            return 0;
        }
        let [events, ledger] = &mut *self.saved_diagnostics.0.lock();
        let digest = self.alerting.alerter.lock().ledger().digest();
        self.save_changed(SideFile::EVENTS, events, journal::revision(), journal::snapshot)
            + self.save_changed(SideFile::ALERTS, ledger, digest, || self.alerting.alerter.lock().ledger().clone())
    }

    fn save_changed<T: Serialize>(
        &self,
        file: SideFile,
        saved: &mut Option<(u64, Option<KeyId>)>,
        revision: u64,
        content: impl FnOnce() -> T,
    ) -> u64 {
        let current = Some((revision, self.keys.active().map(|key| key.id)));
        if *saved == current {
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
