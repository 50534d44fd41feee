//! The Redis ports: accepting connections, one task for each, and closing idle or stalled ones.
//!
//! A connection is a state machine without I/O (`redis-connection`). Its `task` owns the socket, and its `shell` leads to the node.
//! `export` produces RDB files, and `replication` the changes that follow one for a Redis replica. The HTTP data API
//! runs its commands through the same connection ([`run_batch`]).
//!
//! Invariants: replies leave in command order. No connection is served before this node knows the users. A connection's requests
//! and unread replies count against the memory budget.
//!
//! Not here: the wire format (`protocol`), authorising and routing commands (`gateway`), and what a command does (`state`).

mod export;
mod replication;
mod shell;
mod task;

pub use export::Exports;
pub use task::{Batch, Replies, run_batch};

use command::Reply;
use gateway::Port;
use host::admin::audience::refuses_remote_clients;
use host::login::{self, Credentials};
use host::mailbox::{Mailbox, MailboxHandle};
use host::net::{Listener, Stream};
use host::{Node, clock};
use protocol::resp::{Version, encode};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use task::{Channel, Task};
use tokio::io::AsyncWriteExt;

/// How often connections are checked for being idle or stalled.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A client that leaves replies unread for this long is closed.
const WRITE_STALL_MAX: Duration = Duration::from_secs(60);

/// The reply to a remote client while the default user needs no password.
const PROTECTED: Reply = Reply::error(
    "DENIED Polder is in protected mode: the default user has no password, so only clients on the same machine are served. \
     Set one there with ACL SETUSER default resetpass >password, or set protected_mode = false if the network is trusted",
);

const REVOKED: Reply = Reply::error("DENIED the client certificate is revoked");

/// Accepts the connections of one port until the task is dropped.
pub async fn listen(node: Arc<Node>, exports: Arc<Exports>, listener: Listener, port: Port) {
    // Until the users are known, nothing can be authorised: clients wait in the backlog.
    node.users.wait_until_known().await;
    let free = || {
        let limit: usize = node.gateway.settings.value("maxclients").parse().unwrap_or(node.config.limits.max_clients);
        limit.saturating_sub(node.gateway.clients.len())
    };
    listener.serve_counted(free, |stream| accept(node.clone(), exports.clone(), stream, port)).await;
}

async fn accept(node: Arc<Node>, exports: Arc<Exports>, stream: Stream, port: Port) {
    let (stats, from) = (&node.gateway.stats, stream.remote_addr());
    stats.connections.fetch_add(1, Relaxed);
    if !from.ip().to_canonical().is_loopback() && refuses_remote_clients(&node) {
        return refuse(stream, PROTECTED).await;
    }
    if let Some(certificate) = stream.client_certificate().cloned() {
        let is_revoked = node.gateway.users.get().is_revoked(&certificate.serial);
        // This records the outcome. The connection finds the certificate's user by itself, also after `RESET`.
        let _ =
            Box::pin(login::authenticate(&node, Credentials::Certificate(certificate), from, login::Port::Redis)).await;
        if is_revoked {
            return refuse(stream, REVOKED).await;
        }
    }
    stream.set_keepalive(node.gateway.settings.value("tcp-keepalive").parse().unwrap_or(0));
    let here = stream.local_addr().map_or_else(|_| String::new(), |a| a.to_string());
    let mailbox = Arc::new(Mailbox::default());
    let handle = Box::new(MailboxHandle(mailbox.clone()));
    match node.gateway.clients.connect(from.to_string(), here, clock::now(), handle) {
        Ok(client) => {
            if node.lifecycle.is_refusing() {
                // A shutdown has told the other connections to drain before this one was registered.
                node.gateway.clients.drain_all();
            }
            client.set_namespace(port.namespace());
            let mut task = Task::new(shell::open(node, client, mailbox, port), Channel::Socket(stream), Some(exports));
            task.serve().await;
        }
        Err(reply) => {
            stats.rejected_connections.fetch_add(1, Relaxed);
            node.meters.note_refused_connection("redis", from);
            refuse(stream, reply).await;
        }
    }
}

async fn refuse(mut stream: Stream, reply: Reply) {
    let mut out = Vec::new();
    encode(&reply, Version::V2, &mut out);
    // The connection closes whether or not the write succeeds.
    let _ = stream.write_all(&out).await;
}

/// Closes connections that were idle for too long, if a limit is set, those that do not read their replies, and those whose
/// credentials have expired.
pub async fn sweep(node: Arc<Node>) {
    let mut interval = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        interval.tick().await;
        let settings = &node.gateway.settings;
        node.gateway.clients.sweep(clock::now(), settings.idle_timeout(), WRITE_STALL_MAX);
        node.gateway.close_expired(clock::wall());
    }
}
