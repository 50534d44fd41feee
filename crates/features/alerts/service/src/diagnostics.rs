//! Keeps the recent events, the alert ledger and failed consistency checks in the data directory, so that they survive a restart.

use crate::evaluator::Alerts;
use encryption::{KeyId, Keys as _};
use host::datadir::SideFile;
use host::logging::{self, journal};
use host::{Node, tasks};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;

const INTERVAL: Duration = Duration::from_secs(1);
/// Files are rewritten whole. After a large one, the next check waits long enough to keep to this rate.
const BYTES_PER_SECOND_MAX: u32 = 100_000;

/// What a file was last written from: a revision of its content, and the data key.
type Source = Option<(u64, Option<KeyId>)>;

/// The files, with what each was last written from.
pub struct Diagnostics {
    node: Arc<Node>,
    alerts: Arc<Alerts>,
    events: Mutex<Source>,
    alert_state: Mutex<[Source; 2]>,
    clients: Mutex<Source>,
}

/// The content of a file, or the default if it is missing or damaged.
fn load<T: DeserializeOwned + Default>(file: SideFile, node: &Node) -> T {
    if node.config.is_gateway() {
        return T::default();
    }
    let loaded = file.load(&node.config.data_dir, &*node.keys, |bytes| serde_json::from_slice(&bytes).ok());
    let loaded =
        loaded.inspect_err(|reason| tracing::warn!(file = file.name, reason, "discarded a file of diagnostics"));
    loaded.ok().flatten().unwrap_or_default()
}

/// The ledger of alerts that the previous process has saved.
pub(super) fn saved_ledger(node: &Node) -> alerts::Ledger {
    load(SideFile::ALERTS, node)
}

/// The log's periodic work.
async fn tend_log((): ()) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        logging::report_suppressed();
        logging::level::expire();
    }
}

async fn keep_saving(diagnostics: Arc<Diagnostics>, save: fn(&Diagnostics) -> u64) {
    while !diagnostics.node.lifecycle.is_stopping() {
        let saver = diagnostics.clone();
        let bytes = tasks::blocking(move || save(&saver)).await;
        tokio::time::sleep(INTERVAL.max(Duration::from_secs(bytes) / BYTES_PER_SECOND_MAX)).await;
    }
}

impl Diagnostics {
    /// Restores what the previous process has saved, and saves what changes from now on.
    pub(super) fn start(node: &Arc<Node>, alerts: &Arc<Alerts>) -> Arc<Diagnostics> {
        journal::restore(load(SideFile::EVENTS, node));
        node.transport.restore_client_certificates(load(SideFile::CLIENTS, node));
        let differences: Vec<(u32, String)> = load(SideFile::DIFFERENCES, node);
        node.replicas.differences.lock().extend(differences.into_iter().map(|(shard, how)| (ShardId(shard), how)));
        let (events, alert_state, clients) = Default::default();
        let diagnostics =
            Arc::new(Diagnostics { node: node.clone(), alerts: alerts.clone(), events, alert_state, clients });
        tasks::spawn_job("log", &(), tend_log);
        for save in [Diagnostics::save_events, Diagnostics::save_client_certificates, Diagnostics::save_alert_state] {
            tasks::spawn_job("diagnostics", &diagnostics, move |diagnostics| keep_saving(diagnostics, save));
        }
        diagnostics
    }

    /// Saves each file whose content or data key has changed. Blocks on the disk.
    pub fn save(&self) {
        self.save_events();
        self.save_alert_state();
        self.save_client_certificates();
    }

    /// Returns the bytes written.
    fn save_client_certificates(&self) -> u64 {
        if self.node.config.tls.files.is_none() {
            return 0;
        }
        let (mut saved, newest) = (self.clients.lock(), self.node.transport.client_certificates());
        let revision = BuildHasherDefault::<DefaultHasher>::default().hash_one(&newest);
        self.save_changed(SideFile::CLIENTS, &mut saved, revision, || newest)
    }

    /// Returns the bytes written.
    fn save_events(&self) -> u64 {
        self.save_changed(SideFile::EVENTS, &mut self.events.lock(), journal::revision(), journal::snapshot)
    }

    /// Returns the bytes written.
    fn save_alert_state(&self) -> u64 {
        let [ledger, differences] = &mut *self.alert_state.lock();
        let digest = self.alerts.alerter.lock().ledger().digest();
        let differing: Vec<(u32, String)> =
            self.node.replicas.differences().into_iter().map(|(shard, how)| (shard.0, how)).collect();
        let revision = BuildHasherDefault::<DefaultHasher>::default().hash_one(&differing);
        self.save_changed(SideFile::ALERTS, ledger, digest, || self.alerts.alerter.lock().ledger().clone())
            + self.save_changed(SideFile::DIFFERENCES, differences, revision, || differing)
    }

    fn save_changed<T: Serialize>(
        &self,
        file: SideFile,
        saved: &mut Source,
        revision: u64,
        content: impl FnOnce() -> T,
    ) -> u64 {
        let current = Some((revision, self.node.keys.active().map(|key| key.id)));
        if *saved == current || self.node.config.is_gateway() {
            return 0;
        }
        let json = serde_json::to_vec(&content()).expect("numbers, strings and lists have a JSON form");
        let bytes = json.len() as u64;
        // A full disk is reported elsewhere, and the next call tries again.
        if file.save(&self.node.config.data_dir, &*self.node.keys, json).is_ok() {
            *saved = current;
        }
        bytes
    }
}
