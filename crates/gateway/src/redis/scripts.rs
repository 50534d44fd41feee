//! The commands of scripts that are about the server rather than the data.

use crate::context::Context;
use crate::redis::action::Action;
use crate::redis::commands::error;
use crate::redis::connection::ConnectionState;
use crate::redis::info;
use crate::redis::info::{Report, Sections};
use crate::redis::namespaces::Port;
use cluster::{Layout, NamespaceId};
use command::{Command, Reply, ServedBy, SessionId};
use state::DataStats;

impl Context<'_> {
    /// Answers a script's command, which the script's host has authorised. A script cannot wait for other nodes, so
    /// `INFO` counts only this node's clients. `data` describes the script's shard.
    pub fn answer_script(
        self,
        namespace: NamespaceId,
        command: &Command,
        data: &mut dyn FnMut(bool) -> DataStats,
    ) -> Reply {
        let is_sharded = self.table.map.namespaces.get(&namespace).is_some_and(|n| n.layout == Layout::Sharded);
        let mut caller =
            ConnectionState::new(SessionId::default(), if is_sharded { Port::Cluster } else { Port::Plain });
        caller.enter(namespace, self);
        if command.spec.name == "info" {
            // The script may be a tenant's.
            let sections = Sections::parse(&command.args[1..]).for_tenant();
            let report = Report::for_script(namespace, data(sections.has("keyspace")), self);
            return info::render(sections, &caller.who.namespace, &[(self.gateway.node, report)], self);
        }
        match (command.spec.served_by == ServedBy::Gateway).then(|| caller.local(command, self)) {
            Some(Action::Reply(reply)) => reply,
            _ => error(format!("ERR Polder does not serve '{}' in a script", command.spec.display_name())),
        }
    }
}
