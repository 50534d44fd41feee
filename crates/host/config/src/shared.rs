//! The settings that should be alike on all nodes: which they are, and how a joining node inherits them.
//!
//! A node keeps what it inherited in its data directory. That file ranks above the defaults, and below all that the operator sets.

use super::error::{Origin, Report};
use super::kind::{Kind, Value, toml_string};
use super::quantity::show_size;
use super::settings::{SETTINGS, Setting};
use super::source::{self, Values};
use super::typed::Typed;
use super::{Config, EncryptionSettings, Sources};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// The file of inherited settings within `data_dir`.
pub const INHERITED_FILE: &str = "inherited.toml";

/// The shared settings, by the start of their keys.
const ON_ALL_NODES: &[&str] = &[
    "sentinel_mode",
    "cluster_replicas",
    "databases",
    "auth.required",
    "oidc.",
    "registry.",
    "etcd.max_",
    "raft.",
    "audit.on_failure",
    "timeouts.token",
];
const ON_NODES_WITH_DATA: &[&str] = &[
    "encryption.key",
    "encryption.previous_keys",
    "alerts.",
    "namespaces.cluster.maxmemory",
    "namespaces.coordination.",
    "namespaces.default.",
    "placement.repair_after",
    "placement.moves",
    "placement.split_",
    "placement.merge",
    "placement.check_every",
];
/// A node that sets a key with the first prefix inherits none with the second: a receiver's token must not go to another URL.
const UNITS: &[(&str, &str)] = &[
    ("encryption.key", "encryption."),
    ("oidc.2.issuer", "oidc.2."),
    ("oidc.3.issuer", "oidc.3."),
    ("oidc.issuer", "oidc."),
    ("raft.", "raft."),
    ("alerts.webhook.url", "alerts.webhook."),
    ("alerts.slack.url", "alerts.slack."),
    ("alerts.alertmanager.url", "alerts.alertmanager."),
];
/// Settings that belong to no unit, despite their prefix. A node with timings of its own must not lose this protection.
const OUTSIDE_UNITS: &[&str] = &["raft.lease_reads"];

/// The shared settings that release 0.2.0 does not know. It would refuse to start with one of them in [`INHERITED_FILE`].
const SINCE_0_3: &[&str] = &["raft.lease_reads"];
/// Their lines begin with this, so that 0.2.0 takes them for comments after a rollback.
const SINCE_0_3_MARK: &str = "#0.3+ ";

/// Settings with their values, written as after `--set`.
pub type Inherited = Vec<(&'static str, String)>;

/// A node's shared settings that differ from their defaults, with absolute paths. A withheld secret has no value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings(BTreeMap<String, Option<String>>);

/// Values may be secrets.
impl fmt::Debug for SharedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn shared(is_gateway: bool) -> impl Iterator<Item = &'static Setting> {
    let is_in = |prefixes: &[&str], key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
    SETTINGS.iter().filter(move |s| is_in(ON_ALL_NODES, s.key) || (!is_gateway && is_in(ON_NODES_WITH_DATA, s.key)))
}

/// Whether the operator has set `key`, or the unit that it belongs to.
fn is_overridden(values: &Values, key: &str) -> bool {
    let mut written = values.settings.iter().filter(|(_, written)| written.origin != Origin::Default);
    let is_in_unit = |key: &str, prefix: &str| key.starts_with(prefix) && !OUTSIDE_UNITS.contains(&key);
    written
        .any(|(own, _)| *own == key || UNITS.iter().any(|(head, unit)| is_in_unit(own, head) && is_in_unit(key, unit)))
}

pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

impl SharedSettings {
    pub(super) fn read(typed: &Typed<'_>) -> SharedSettings {
        let changed = shared(false).filter(|s| s.kind.parse(s.default).as_ref() != Ok(typed.value(s.key)));
        let text = |Setting { key, kind, .. }: &Setting| match (kind, typed.value(key)) {
            (Kind::FileOrEmpty, _) => absolute(&typed.file(key).unwrap_or_default()).to_string_lossy().into_owned(),
            _ if *key == "placement.split_above" => show_size(typed.split_above()),
            (_, Value::Text(text)) => text.clone(),
            (_, Value::List(entries)) => entries.join(","),
            (_, value) => kind.to_toml(value).trim_matches('"').to_owned(),
        };
        let settings = SharedSettings(changed.map(|setting| (setting.key.to_owned(), Some(text(setting)))).collect());
        settings.with_keys(&super::encryption::read(typed))
    }

    /// With these master keys, which a rotation changes while the node runs.
    pub fn with_keys(mut self, keys: &EncryptionSettings) -> SharedSettings {
        for (key, urls) in
            [("encryption.key", keys.key.as_slice()), ("encryption.previous_keys", &keys.previous_keys[..])]
        {
            let urls: Vec<_> = urls.iter().map(|url| remote::master_key::resolve_paths(url, absolute)).collect();
            self.0.remove(key);
            self.0.extend((!urls.is_empty()).then(|| (key.to_owned(), Some(urls.join(",")))));
        }
        self
    }

    /// Removes the values that are secrets, and keeps the fact that they are set.
    pub fn withhold_secrets(&mut self) {
        for setting in shared(false).filter(|setting| matches!(setting.kind, Kind::SecretUrlOrEmpty)) {
            self.0.entry(setting.key.to_owned()).and_modify(|value| *value = None);
        }
    }

    /// Without the settings that name a file, and those that depend on them.
    pub fn without_files(mut self) -> SharedSettings {
        let files = shared(false).filter(|s| matches!(s.kind, Kind::FileOrEmpty) && self.0.contains_key(s.key));
        let unit =
            |key: &'static str| UNITS.iter().map(|(_, unit)| *unit).find(|unit| key.starts_with(unit)).unwrap_or(key);
        let dropped: Vec<_> = files.map(|setting| unit(setting.key)).collect();
        self.0.retain(|key, _| !dropped.iter().any(|prefix| key.starts_with(prefix)));
        self
    }

    /// Whether a master key is set.
    pub fn is_encrypted(&self) -> bool {
        self.0.contains_key("encryption.key")
    }

    /// The values to compare between nodes. Paths, secrets and master keys may differ, so only their presence counts.
    pub fn comparable(&self, is_gateway: bool) -> BTreeMap<&'static str, String> {
        let show = |Setting { key, kind, default, .. }: &Setting| match (kind, self.0.get(*key)) {
            (Kind::FileOrEmpty | Kind::SecretUrlOrEmpty | Kind::MasterKeyOrEmpty, value) => {
                let is_set = value.is_some() || self.0.contains_key(&format!("{key}_file"));
                if is_set { "set" } else { "not set" }.to_owned()
            }
            (_, Some(Some(text))) => toml_string(text),
            _ => toml_string(default),
        };
        let compared =
            shared(is_gateway).filter(|s| !matches!(s.kind, Kind::MasterKeys) && !s.key.ends_with(".url_file"));
        compared.map(|setting| (setting.key, show(setting))).collect()
    }

    /// The configuration of a node that inherits these settings, and the ones that it took.
    ///
    /// # Errors
    /// What the node lacks for that.
    pub fn apply(&self, own: &Config, sources: &Sources) -> Result<(Config, Inherited), String> {
        let (written, mut inherited) = (source::gather(sources, &mut Report::default()), Inherited::new());
        for key in shared(own.is_gateway()).map(|setting| setting.key).filter(|key| !is_overridden(&written, key)) {
            let secret =
                || format!("it lacks `{key}`, a secret that members pass on only when tls.peers is \"require\"");
            if let Some(value) = self.0.get(key) {
                inherited.push((key, value.clone().ok_or_else(secret)?));
            }
        }
        if inherited.is_empty() {
            return Ok((own.clone(), inherited));
        }
        let extended = Sources { assumed: [&sources.assumed[..], &inherited[..]].concat(), ..sources.clone() };
        let (mut config, effective) = super::explain(&extended).map_err(|errors| {
            let causes: Vec<_> = errors.as_slice().iter().map(|error| error.what.as_str()).collect();
            format!("it cannot use the cluster's settings: {}", causes.join("; "))
        })?;
        config.encryption.sources = Some(sources.clone());
        // These were adjusted after the configuration was read.
        let Config { cluster_version_max, limits, workers, peers, warnings, .. } = own.clone();
        Ok((Config { cluster_version_max, limits, workers, peers, warnings, effective, ..config }, inherited))
    }
}

/// The text of [`INHERITED_FILE`].
pub fn render_inherited(inherited: &[(&str, String)]) -> String {
    let mut text =
        "# Inherited when this node joined. You may edit this file; the node's own settings override it.\n".to_owned();
    for (key, value) in inherited {
        if SINCE_0_3.contains(key) {
            text += "# The next line is in force from release 0.3 on. Earlier releases skip it.\n";
            text += SINCE_0_3_MARK;
        }
        text += &format!("{key} = {}\n", toml_string(value));
    }
    text
}

/// The values in a file that [`render_inherited`] wrote.
pub(super) fn read_inherited_file(path: &Path, report: &mut Report) -> Values {
    let mut inherited = Values::default();
    let unmark =
        |text: String| text.split_inclusive('\n').map(|line| line.trim_start_matches(SINCE_0_3_MARK)).collect();
    source::read_file(path, unmark, &mut inherited, report);
    inherited
}

/// Adds the settings that the node inherited when it joined.
pub(super) fn read_inherited(values: &mut Values, report: &mut Report) {
    let typed = Typed::new(values, &mut Report::default());
    let is_gateway = typed.text("role") == "gateway" || typed.join().token.is_some_and(|token| token.is_for_gateways());
    let path = typed.data_dir.join(INHERITED_FILE);
    if is_gateway || !typed.flag("join.inherit") || !path.exists() {
        return;
    }
    let mut inherited = read_inherited_file(&path, report);
    inherited.settings.retain(|key, written| {
        let is_shared = shared(false).any(|setting| setting.key == *key);
        if !is_shared {
            let what = format!("`{key}` is not a shared setting");
            report.error(&written.origin, what, "set it in the node's own configuration");
        }
        is_shared && !is_overridden(values, key)
    });
    values.settings.extend(inherited.settings);
}
