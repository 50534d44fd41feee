//! Hands each command that the gateway answers to its handler, with the parts of the connection that the handler needs.

use crate::context::Context;
use crate::redis::action::Action;
use crate::redis::commands;
use crate::redis::commands::{number, required_password, text};
use crate::redis::connection::ConnectionState;
use crate::redis::gather::{gather_after, may_gather};
use crate::redis::info::{info, own_report};
use crate::redis::sentinel::sentinel;
use bytes::Bytes;
use cluster::{Layout, Work};
use command::{Command, Group, Reply, Trait, introspect};

/// A `traceparent` of version 0 has 55 bytes, and later versions may append fields. A longer one is not stored.
const TRACE_PARENT_BYTES_MAX: usize = 256;

impl ConnectionState {
    /// Runs a command of the gateway, and defers what involves other nodes.
    pub(super) fn serve_locally(&mut self, command: Command, cx: Context<'_>) -> Action {
        if may_gather(&self.who.namespace, &command, cx) {
            return self.deferred.push(None, command, self.who.namespace.id);
        }
        let action = self.local(&command, cx);
        if self.deferred.commands.is_empty() && gather_after(&self.who.namespace, &command, cx).is_some() {
            self.deferred.push(None, command, self.who.namespace.id);
        }
        action
    }

    /// Runs a command that the gateway serves.
    pub(in crate::redis) fn local(&mut self, command: &Command, cx: Context<'_>) -> Action {
        if let Some(reply) = introspect::reply(command) {
            return Action::Reply(reply);
        }
        if let Some(password) = required_password(command) {
            return commands::password_change(password)
                .map_or_else(Action::Reply, |change| self.change_users(change, cx));
        }
        let (name, args, namespace) = (command.spec.name, &command.args, &self.who.namespace);
        if command.spec.group == Group::Cluster && namespace.layout != Layout::Sharded {
            return Action::Reply(Reply::error("ERR This instance has cluster support disabled"));
        }
        Action::Reply(match name.split('|').next().unwrap_or(name) {
            "acl" => commands::acl(&self.who, command, cx),
            "asking" | "readonly" | "readwrite" => commands::set_cluster_mode(&mut self.who, name),
            "auth" => {
                let words = commands::auth_words(&args[1..], cx.gateway);
                words.and_then(|(user, _)| self.authenticate(user, cx)).err().unwrap_or(Reply::OK)
            }
            "client" => self.client(command, cx),
            "cluster" if command.spec.has(Trait::SlotArgument) => {
                match commands::keys_of_slot(namespace, command, cx) {
                    Ok((shard, level)) => {
                        return self.run_on(shard, command.clone(), level, &mut node::RunReader::new(cx.table), cx);
                    }
                    Err(reply) => reply,
                }
            }
            "cluster" => commands::cluster(namespace, command, cx),
            "config" => return self.config(command, cx),
            "echo" => Reply::Bulk(args[1].clone()),
            "hello" => self.hello(&args[1..], cx).unwrap_or_else(|refusal| refusal),
            "info" => {
                let reports = Vec::from_iter(own_report(command, namespace.id, cx));
                self.flush_stats(cx.gateway);
                info(&self.who, command, &reports, cx)
            }
            "latency" => commands::latency(command, || self.flush_stats(cx.gateway), cx),
            "memory" => commands::memory(command, cx),
            "ping" => commands::ping(args, self.subscriptions.in_subscriber_mode(self.who.profile.resp)),
            "polder" => self.polder(command, cx),
            "pubsub" => commands::pubsub(namespace.id, command, cx),
            "quit" => {
                self.close = true;
                Reply::OK
            }
            "replconf" => self.sync_handshake.replconf(command),
            "reset" => return self.reset(command, cx),
            "save" | "bgsave" | "bgrewriteaof" | "lastsave" => commands::saving(command, cx),
            // A shard evaluates nothing else until a script ends or hits its limits, so there is never one to kill.
            _ if name == "script|kill" || name == "function|kill" => {
                Reply::error("NOTBUSY No scripts in execution right now.")
            }
            "select" => commands::select(&mut self.who, &args[1], cx),
            "sentinel" => sentinel(namespace, command, cx),
            "slowlog" => commands::slowlog(command, &namespace.state.slow_log),
            "sync" | "psync" => {
                // As in Redis, the connection ends with the file.
                let export = self.sync_handshake.sync(namespace.id, command, cx).inspect(|_| self.close = true);
                return export.map(Box::new).map_or_else(Action::Reply, Action::Export);
            }
            _ => commands::server(namespace, command, cx),
        })
    }

    fn client(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let (who, args) = (&mut self.who, &command.args[2..]);
        match command.spec.name {
            "client|id" => number(who.id.client),
            "client|getname" if who.profile.name.is_empty() => Reply::Null,
            "client|getname" => text(who.profile.name.clone()),
            "client|setname" => commands::set_name(who, &args[0]),
            "client|setinfo" => commands::set_info(who, &args[0], &args[1]),
            "client|info" => commands::own_line(who, &self.multi, command, cx),
            "client|list" => commands::list_for(who, &self.multi, command, cx),
            "client|kill" => {
                let (reply, kills_caller) = commands::kill_for(who, args, cx);
                self.close |= kills_caller;
                reply
            }
            "client|no-evict" => commands::set_flag(who, &args[0], |profile| &mut profile.no_evict),
            "client|no-touch" => commands::set_flag(who, &args[0], |profile| &mut profile.no_touch),
            "client|reply" => self.replies.set_mode(&args[0]),
            "client|caching" => self.tracking.caching(&args[0]),
            "client|getredir" => self.tracking.redirect(),
            "client|trackinginfo" => self.tracking.info(who.id.client, cx),
            "client|unblock" => commands::unblock(args, who.namespace.id, cx),
            _ => commands::unsupported(command),
        }
    }

    fn config(&mut self, command: &Command, cx: Context<'_>) -> Action {
        match command.spec.name {
            "config|get" => {
                let shard = || self.router().shard_for(command, cx.table);
                let request = || shard().map(|shard| self.request(shard.id, Work::Single(command.clone()), cx));
                commands::config_get(&self.who.namespace, command, request, cx)
            }
            "config|set" => {
                let permitted = self.who.permit_settings(command, cx);
                match permitted.and_then(|()| commands::config_set(&self.who.namespace, command, cx)) {
                    Ok(Some(for_shards)) => self.configure_shards(for_shards, cx),
                    Ok(None) => Action::Reply(Reply::OK),
                    Err(reply) => Action::Reply(reply),
                }
            }
            "config|resetstat" => {
                self.flush_stats(cx.gateway);
                cx.gateway.reset_stats(cx.table);
                Action::Reply(Reply::OK)
            }
            _ => Action::Reply(commands::server(&self.who.namespace, command, cx)),
        }
    }

    fn hello(&mut self, args: &[Bytes], cx: Context<'_>) -> Result<Reply, Reply> {
        let hello = commands::Hello::parse(args)?;
        if let Some((user, _)) = hello.login {
            self.authenticate(user, cx)?;
        }
        Ok(hello.apply(&mut self.who, self.tracking.is_on(), cx))
    }

    fn polder(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let namespace = &self.who.namespace;
        match command.spec.name {
            "polder|namespace" => text(namespace.state.name.clone()),
            "polder|site" => namespace.site_name(cx),
            "polder|waitsites" => commands::wait(namespace, command, cx),
            "polder|trace" => self.set_trace_parent(command),
            _ => self.reads.command(&self.who, command, cx),
        }
    }

    /// `POLDER TRACE traceparent`. The server parses the argument; a malformed one is not an error.
    /// Other settings for the next command, `ONCE` and `CLIENT CACHING`, pass on to the traced one.
    pub(super) fn set_trace_parent(&mut self, command: &Command) -> Reply {
        let parent = command.args.get(2).filter(|parent| parent.len() <= TRACE_PARENT_BYTES_MAX);
        self.trace_parent = parent.map(|parent| parent[..].into());
        self.reads.undo_command();
        self.tracking.extend_caching(self.multi.is_open());
        Reply::OK
    }
}
