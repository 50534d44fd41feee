//! Which settings the user wrote, before they are checked.
//!
//! The crate `config` returns a configuration only if all of it is valid. `polder container` has to know what to add to make it
//! valid, and `polder health` has to find a running node whose files have since become invalid.

use crate::admin::Failure;
use crate::cli::ConfigArgs;
use crate::start::with_environment;
use server::config::{Sources, read_text};
use std::collections::{BTreeMap, BTreeSet};

/// The text of each setting, by the name of its environment variable.
#[derive(Debug, Default)]
pub struct Written(BTreeMap<String, String>);

impl Written {
    /// Reads the file, then the environment, then `--set`. A file that is not TOML counts as empty.
    pub fn read(args: &ConfigArgs) -> Result<Written, Failure> {
        let mut written = Written::default();
        if let Some(path) = &args.config {
            let text = read_text(path).map_err(|why| Failure::usage(format!("{} {why}", path.display())))?;
            written.add_table("", &text.parse().unwrap_or_default());
        }
        written.0.extend(with_environment(Sources::default()).environment);
        written.0.extend(args.overrides.iter().map(|(key, text)| (variable(key), text.clone())));
        Ok(written)
    }

    fn add_table(&mut self, prefix: &str, table: &toml::Table) {
        for (name, value) in table {
            let key = format!("{prefix}{name}");
            match value {
                toml::Value::Table(inner) => self.add_table(&format!("{key}."), inner),
                toml::Value::String(text) => drop(self.0.insert(variable(&key), text.clone())),
                other => drop(self.0.insert(variable(&key), other.to_string())),
            }
        }
    }

    /// A setting's text without surrounding blanks and quotes, unless that is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(&variable(key)).map(|text| text.trim().trim_matches(['"', '\''])).filter(|text| !text.is_empty())
    }

    /// Whether the user wrote a setting, even as an empty text.
    pub fn has(&self, key: &str) -> bool {
        self.0.contains_key(&variable(key))
    }

    /// The number of `[peers.N]` tables.
    pub fn peer_count(&self) -> usize {
        let ids = self.0.keys().filter_map(|name| name.strip_prefix("POLDER_PEERS_")?.split('_').next()?.parse().ok());
        ids.collect::<BTreeSet<u64>>().len()
    }
}

fn variable(key: &str) -> String {
    format!("POLDER_{}", key.replace('.', "_").to_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_overrides_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "zone = 'a'\n[listen]\nhttp = 1234\n[peers.1]\nhost = 'a'\nzone = 'b'\n[peers.2]\nhost = 'b'\n";
        std::fs::write(&file, text).unwrap();
        let overrides = [("zone", " \"c\""), ("tls.cert", "")].map(|(key, text)| (key.to_owned(), text.to_owned()));
        let written =
            Written::read(&ConfigArgs { config: Some(file.path().into()), overrides: overrides.into() }).unwrap();
        assert_eq!(["listen.http", "zone", "tls.cert"].map(|key| written.get(key)), [Some("1234"), Some("c"), None]);
        assert_eq!(written.peer_count(), 2);
    }
}
