//! The values that a node would run with, and where each came from: the output of `polder config check`.

use super::error::{Origin, printable};
use super::kind::{Kind, Value, toml_string};
use super::peers::endpoints;
use super::settings::{SETTINGS, Setting};
use super::typed::Typed;
use super::{Config, EncryptionSettings};

/// Comments begin in this column, or behind a longer line.
const COMMENT_COLUMN: usize = 56;

/// One TOML line for each setting, with its origin in a comment. Secrets are left out.
pub(super) fn render(typed: &Typed<'_>, config: &Config) -> String {
    let mut lines: Vec<_> = SETTINGS.iter().map(|setting| setting_line(setting, typed, config)).collect();
    for (id, record) in config.peers.iter().filter(|(id, _)| typed.written.peers.contains_key(id)) {
        let fields = endpoints(record).into_iter().chain([("zone", &*record.zone), ("region", &*record.region)]);
        for (field, text) in fields.filter(|(_, text)| !text.is_empty()) {
            let is_inherited = matches!(field, "zone" | "region") && !typed.written.peers[id].contains_key(field);
            let origin = if is_inherited { typed.origin(field) } else { typed.written.peer_origin(*id, field) };
            lines.push((format!("peers.{id}.{field} = {}", toml_string(text)), origin.to_string()));
        }
    }
    lines.iter().map(|(line, comment)| commented(line, comment)).collect()
}

impl Config {
    /// The effective values with these master keys, which a rotation changes while the node runs.
    pub fn effective_with_keys(&self, keys: &EncryptionSettings) -> String {
        let at_start = &self.encryption;
        let key = (keys.key != at_start.key).then(|| toml_string(keys.key.as_deref().unwrap_or_default()));
        let previous = (keys.previous_keys != at_start.previous_keys)
            .then(|| Kind::MasterKeys.to_toml(&Value::List(keys.previous_keys.clone())));
        let changes = [("encryption.key = ", key), ("encryption.previous_keys = ", previous)];
        let current = |line: &str| match changes.iter().find(|(start, _)| line.starts_with(start)) {
            Some((start, Some(value))) => commented(&format!("{start}{value}"), "polder encryption rotate"),
            _ => line.to_owned(),
        };
        self.effective.split_inclusive('\n').map(current).collect()
    }
}

fn commented(line: &str, comment: &str) -> String {
    format!("{line:COMMENT_COLUMN$} # {}\n", printable(comment))
}

fn setting_line(Setting { key, kind, .. }: &Setting, typed: &Typed<'_>, config: &Config) -> (String, String) {
    let origin = typed.origin(key);
    let parsed = typed.value(key);
    let derived = derived_value(key, config).filter(|value| value != parsed);
    let value = derived.as_ref().unwrap_or(parsed);
    let line = match kind {
        Kind::TokenOrEmpty if config.join.token.is_some() => format!("# {key} is set and not shown"),
        Kind::SecretUrlOrEmpty if !typed.text(key).is_empty() => format!("# {key} is set and not shown"),
        _ => format!("{key} = {}", kind.to_toml(value)),
    };
    // The command or the cluster has supplied the value, so another node would not get it by default.
    let is_implied = origin == Origin::Default && typed.written.settings.contains_key(key);
    let source = if is_implied { "implied".to_owned() } else { origin.to_string() };
    let comment = match (kind, value) {
        (Kind::Count { .. }, _) if *key == "node" && derived.is_some() && config.is_gateway() => {
            "derived from the peer address".into()
        }
        (Kind::Name | Kind::Count { .. } | Kind::OneOf(_), _) if derived.is_some() && origin == Origin::Default => {
            "join.token".into()
        }
        _ if derived.is_some() => format!("{source}, from {}", kind.to_toml(parsed)),
        (Kind::Size { .. } | Kind::SizeOrAuto { .. }, Value::Number(bytes @ 1..)) => format!("{source}, {bytes} bytes"),
        _ => source,
    };
    (line, comment)
}

/// For the settings whose value may differ from what was written.
fn derived_value(key: &str, config: &Config) -> Option<Value> {
    Some(match key {
        "node" => Value::Number(config.node.0),
        "role" => Value::Text(config.advertise.role.to_string()),
        "cluster" => Value::Text(config.cluster.clone()),
        "data_dir" => Value::Text(config.data_dir.to_string_lossy().into_owned()),
        "tls.clients" => Value::Text(config.tls.clients.name().to_owned()),
        "tls.peers" => Value::Text(config.tls.peers.name().to_owned()),
        "workers" => Value::Number(config.workers as u64),
        "io_threads" => Value::Number(config.io_threads as u64),
        "placement.split_above" => Value::Number(config.placement.split_above),
        _ => return None,
    })
}
