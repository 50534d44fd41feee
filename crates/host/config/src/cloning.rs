//! The settings that a clone takes over from the cluster that it was copied from.

use super::error::{ConfigErrors, Report};
use super::kind::{Kind, toml_string};
use super::settings::SETTINGS;
use super::shared::{INHERITED_FILE, Inherited, absolute, read_inherited_file, render_inherited};
use super::source::{self, Sources};
use super::typed::Typed;
use super::{Config, encryption};
use std::path::PathBuf;

/// A clone's configuration file within its `data_dir`.
pub const CLONE_FILE: &str = "clone.toml";

/// The settings, by the start of their keys, with which a clone would reach the original's surroundings, or act in its name.
const OUTWARD: &[&str] = &[
    "join.address",
    "join.http",
    "join.token",
    "advertise_host",
    "tls.ca_key",
    "telemetry.otlp_",
    "alerts.webhook.",
    "alerts.slack.",
    "alerts.alertmanager.",
];
/// Those that a clone has of its own.
const OWN: &[&str] = &["node", "role", "cluster", "data_dir", "zone", "region", "listen.", "join."];

fn is_in(prefixes: &[&str], key: &str) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// The configuration of a copied data directory, on its way to becoming a clone's.
pub struct CloneSettings {
    /// The copy, as an absolute path.
    pub data_dir: PathBuf,
    /// The keys of the listeners that the original names.
    pub listeners: Vec<&'static str>,
    /// The clone's settings, with absolute paths.
    settings: Inherited,
    /// The original's inherited settings that the clone keeps, if it has such a file.
    inherited: Option<Inherited>,
}

impl CloneSettings {
    /// Reads the original's settings. Their relations are not checked: they describe another machine.
    ///
    /// # Errors
    /// A source or a value cannot be read.
    pub fn read(original: &Sources) -> Result<CloneSettings, ConfigErrors> {
        let mut report = Report::default();
        let values = source::gather(original, &mut report);
        let typed = Typed::new(&values, &mut report);
        let keys = encryption::read(&typed);
        let master_keys = |urls: &[String]| {
            Vec::from_iter(urls.iter().map(|url| remote::master_key::resolve_paths(url, absolute))).join(",")
        };
        let kept = SETTINGS.iter().filter(|setting| !is_in(OUTWARD, setting.key) && !is_in(OWN, setting.key));
        let settings = kept.filter_map(|setting| {
            let written = values.settings.get(setting.key)?.text.clone();
            let text = match (setting.kind, setting.key) {
                (Kind::FileOrEmpty, key) => {
                    typed.file(key).map_or(written, |path| absolute(&path).display().to_string())
                }
                (_, "encryption.key") => master_keys(keys.key.as_slice()),
                (_, "encryption.previous_keys") => master_keys(&keys.previous_keys),
                _ => written,
            };
            Some((setting.key, text))
        });
        let file = typed.data_dir.join(INHERITED_FILE);
        let inherited = file.exists().then(|| {
            let inherited = read_inherited_file(&file, &mut report);
            let kept = inherited.settings.into_iter().filter(|(key, _)| !is_in(OUTWARD, key));
            kept.map(|(key, written)| (key, written.text)).collect()
        });
        let is_listener = |key: &&str| key.starts_with("listen.") && typed.optional_address(key).is_some();
        let listeners = values.settings.keys().copied().filter(is_listener).collect();
        let (data_dir, settings) = (absolute(&typed.data_dir), settings.collect());
        report.finish()?;
        Ok(CloneSettings { data_dir, listeners, settings, inherited })
    }

    /// Adds a setting of the clone's own, unless its value is empty.
    pub fn set(&mut self, key: &'static str, text: impl ToString) {
        self.settings.extend(Some((key, text.to_string())).filter(|(_, text)| !text.is_empty()));
    }

    /// The clone's configuration.
    ///
    /// # Errors
    /// The clone would not start with it.
    pub fn load(&self) -> Result<Config, ConfigErrors> {
        // The file of inherited settings may still name receivers, whose files this machine lacks.
        let receivers = OUTWARD.iter().filter(|prefix| prefix.starts_with("alerts."));
        let mut overrides = Vec::from_iter(receivers.map(|prefix| (format!("{prefix}url"), String::new())));
        overrides.extend(self.settings.iter().map(|(key, text)| ((*key).to_owned(), text.clone())));
        overrides.push(("data_dir".to_owned(), self.data_dir.display().to_string()));
        super::load(&Sources { overrides, ..Sources::default() })
    }

    /// The files to write into the data directory, by name.
    #[must_use]
    pub fn files(&self) -> Vec<(&'static str, String)> {
        let mut text = format!(
            "# The configuration of a clone. Start it with: polder start --config {CLONE_FILE}\n\
             # You may edit this file. While it is here, the clone starts with no other.\n\
             data_dir = \"$CONFIG_DIR\"\n"
        );
        text.extend(self.settings.iter().map(|(key, value)| format!("{key} = {}\n", toml_string(value))));
        let inherited = self.inherited.as_ref().map(|inherited| (INHERITED_FILE, render_inherited(inherited)));
        [(CLONE_FILE, text)].into_iter().chain(inherited).collect()
    }
}

impl Sources {
    /// An environment variable that sets what a clone does not take over, as it may on a copied machine.
    #[must_use]
    pub fn outward_variable(&self) -> Option<&str> {
        let outward = Vec::from_iter(SETTINGS.iter().filter(|s| is_in(OUTWARD, s.key)).map(|s| s.variable()));
        let mut names = self.environment.iter().filter(|(_, text)| !text.is_empty()).map(|(name, _)| name);
        names.find(|name| outward.contains(name) || name.starts_with("POLDER_PEERS_")).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_keeps_what_stays_within_it() {
        let dir = tempfile::tempdir().unwrap();
        let inherited = "databases = \"32\"\nalerts.slack.url_file = \"/nowhere/url\"\n";
        std::fs::write(dir.path().join(INHERITED_FILE), inherited).unwrap();
        let original = "cluster = \"prod\"\ndata_dir = \"$CONFIG_DIR\"\nlimits.max_clients = 77\n\
                        alerts.webhook.url = \"http://127.0.0.1:1\"\n[peers.1]\nhost = \"db1\"\n";
        let file = dir.path().join("polder.toml");
        std::fs::write(&file, original).unwrap();
        let mut settings = CloneSettings::read(&Sources { file: Some(file), ..Sources::default() }).unwrap();
        settings.set("cluster", "staging");
        let before = settings.load().unwrap();
        settings.files().iter().for_each(|(name, text)| std::fs::write(dir.path().join(name), text).unwrap());
        let after = crate::load(&Sources { file: Some(dir.path().join(CLONE_FILE)), ..Sources::default() }).unwrap();
        for config in [before, after] {
            assert_eq!((config.cluster.as_str(), config.databases, config.limits.max_clients), ("staging", 32, 77));
            assert_eq!((config.alerts.receivers.len(), config.advertise.peer.as_str()), (0, "127.0.0.1:8379"));
        }
    }
}
