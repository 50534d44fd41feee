//! `MONITOR`: streams the commands of this node's clients to monitoring connections in the same namespace.

use super::redact::redacted;
use crate::clients::Client;
use crate::connection::ConnectionState;
use crate::context::Context;
use command::{Command, Flag, Reply};
use parking_lot::RwLock;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The monitoring connections. While there are none, a command costs one atomic load.
#[derive(Debug, Default)]
pub struct Monitors {
    count: AtomicUsize,
    clients: RwLock<Vec<Arc<Client>>>,
}

impl Monitors {
    pub(crate) fn add(&self, client: Arc<Client>) {
        let mut clients = self.clients.write();
        if clients.iter().all(|c| c.id != client.id) {
            client.set_monitoring(true);
            clients.push(client);
        }
        self.count.store(clients.len(), Relaxed);
    }

    pub(crate) fn remove(&self, id: u64) {
        if self.count.load(Relaxed) > 0 {
            let mut clients = self.clients.write();
            clients.extract_if(.., |client| client.id == id).for_each(|client| client.set_monitoring(false));
            self.count.store(clients.len(), Relaxed);
        }
    }
}

impl ConnectionState {
    /// Sends a command to the monitors. Commands flagged `Admin` are omitted, and a monitor does not see its own
    /// `RESET`. A script appears as one command.
    pub(crate) fn feed_monitors(&self, command: &Command, cx: Context<'_>) {
        let monitors = &cx.gateway.monitors;
        if monitors.count.load(Relaxed) == 0 || command.spec.flags.has(Flag::Admin) {
            return;
        }

        let addr = cx.gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.addr.clone());
        let ms = cx.wall.0;
        let mut line = format!("{}.{:06} [{} {addr}]", ms / 1000, ms % 1000 * 1000, self.profile.db);
        for word in &redacted(command.spec, command.args.clone()) {
            quote(word, &mut line);
        }
        let line = Arc::new(Reply::Simple(line.into()));
        let ends = |client: &Client| client.id == self.id.client && command.spec.name == "reset";
        for client in
            monitors.clients.read().iter().filter(|client| client.namespace() == self.namespace && !ends(client))
        {
            client.push(&line, cx.gateway.settings.push_limits(), cx.now);
        }
    }
}

/// Appends an argument in quotes, escaping unprintable bytes.
fn quote(word: &[u8], line: &mut String) {
    *line += " \"";
    for byte in word {
        match byte {
            b'"' | b'\\' => line.extend(['\\', char::from(*byte)]),
            b'\n' => *line += "\\n",
            b'\r' => *line += "\\r",
            b'\t' => *line += "\\t",
            0x07 => *line += "\\a",
            0x08 => *line += "\\b",
            b' '..=b'~' => line.push(char::from(*byte)),
            // Writing to a String cannot fail.
            _ => drop(write!(line, "\\x{byte:02x}")),
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    #[test]
    fn words_are_quoted_as_redis_does() {
        let mut line = String::new();
        super::quote(b"a \"b\"\\\n\x00\xff", &mut line);
        assert_eq!(line, r#" "a \"b\"\\\n\x00\xff""#);
    }
}
