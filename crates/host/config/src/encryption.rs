//! The `[encryption]` table.

use super::data_dir::expand_home;
use super::error::{Origin, Report};
use super::source::Sources;
use super::typed::Typed;
use remote::master_key;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

const KEY: &str = "encryption.key";
const PREVIOUS_KEYS: &str = "encryption.previous_keys";

/// The master keys, as URLs for `remote::master_key::open`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct EncryptionSettings {
    /// The key that wraps data keys. `None`: nothing is encrypted.
    pub key: Option<String>,
    /// Keys that only unwrap.
    pub previous_keys: Vec<String>,
    /// The time between two trials of the master keys.
    pub check_interval: Duration,
    /// Where the configuration came from, for reading it again. Set by the caller that starts the node.
    pub sources: Option<Sources>,
}

impl EncryptionSettings {
    /// The settings that an encrypted node would have if it were started again now.
    ///
    /// # Errors
    /// It would not start.
    pub fn reload(&self) -> Result<EncryptionSettings, String> {
        let Some(sources) = &self.sources else { return Ok(self.clone()) };
        let config = super::load(sources).map_err(|errors| {
            let errors: Vec<_> = errors.as_slice().iter().map(|e| format!("{}: {}", e.origin, e.what)).collect();
            format!("the configuration has errors: {}", errors.join("; "))
        })?;
        match config.encryption.key {
            Some(_) => Ok(EncryptionSettings { sources: Some(sources.clone()), ..config.encryption }),
            None => Err(format!("the configuration has no {KEY}")),
        }
    }
}

/// Relative paths in a configuration file are relative to that file.
pub(super) fn read(typed: &Typed<'_>) -> EncryptionSettings {
    let resolved = |setting: &str, url: &str| {
        master_key::resolve_paths(url, |path| {
            let path = expand_home(path, typed.written.home.as_deref()).unwrap_or_else(|_| path.to_owned());
            match typed.origin(setting) {
                Origin::File(file, _) => file.with_file_name("").join(path),
                _ => path,
            }
        })
    };
    EncryptionSettings {
        key: Some(typed.text(KEY)).filter(|url| !url.is_empty()).map(|url| resolved(KEY, &url)),
        previous_keys: typed.list(PREVIOUS_KEYS).iter().map(|url| resolved(PREVIOUS_KEYS, url)).collect(),
        check_interval: typed.duration("encryption.check_interval"),
        sources: None,
    }
}

/// Reads key files, and contacts no service.
pub(super) fn check(typed: &Typed<'_>, settings: &EncryptionSettings, report: &mut Report) {
    let origin = typed.origin(KEY);
    match &settings.key {
        None if !settings.previous_keys.is_empty() && typed.usable(&[KEY]) => {
            let what = format!("`{PREVIOUS_KEYS}` is set, and `{KEY}` is not");
            report.error(&typed.origin(PREVIOUS_KEYS), what, format!("set `{KEY}` to the current master key"));
        }
        None => {}
        Some(url) => match (master_key::open(url), master_key::file_path(url)) {
            (Err(why), _) => {
                report.error(&origin, format!("`{KEY}`: {why}"), "correct it; see docs/secure/encryption.md");
            }
            (Ok(_), Some(path)) => check_key_file(&path, &typed.data_dir, &origin, report),
            (Ok(_), None) if is_plain_http(url) => {
                let what = format!("`{KEY}`: data keys travel to the key service without TLS");
                report.warning(&origin, what, "use an https:// address");
            }
            (Ok(_), None) => {}
        },
    }
    for why in settings.previous_keys.iter().filter_map(|url| master_key::open(url).err()) {
        let remedy = "remove it from the list if nothing needs it";
        report.warning(&typed.origin(PREVIOUS_KEYS), format!("`{PREVIOUS_KEYS}`: {why}"), remedy);
    }
}

fn is_plain_http(url: &str) -> bool {
    let is_local = |host: &str| ["127.", "localhost", "[::1]"].iter().any(|local| host.starts_with(local));
    url.split_once("http://").is_some_and(|(_, host)| !is_local(host))
}

fn check_key_file(path: &Path, data_dir: &Path, origin: &Origin, report: &mut Report) {
    if path.canonicalize().is_ok_and(|key| data_dir.canonicalize().is_ok_and(|data| key.starts_with(data))) {
        let what = format!("`{KEY}`: the key file is inside `data_dir`, so whoever gets the data gets the key");
        report.warning(origin, what, "move it to another disk, or use a key service");
    }
    if path.metadata().is_ok_and(|file| file.permissions().mode() & 0o004 != 0) {
        let what = format!("`{KEY}`: every user of this machine can read {}", path.display());
        report.warning(origin, what, "run chmod 600 on it");
    }
}
