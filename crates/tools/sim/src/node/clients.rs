//! Client connections: opening, running commands, and closing.

use super::etcd_client::{Begun, EtcdClient};
use super::redis::{RedisClient, SimShell};
use super::{NodeEffect, SimNode, Waiter};
use bytes::Bytes;
use cluster::{PeerMessage, Unblock};
use command::{Reply, SessionId};
use gateway::pubsub::PushLimits;
use gateway::{Answer, Blocked, Client, ConnectionHandle, Context, Port, RequestPath};
use node::{RouteTable, StateInput, Task};
use std::sync::Arc;
use stdx::{Mono, WallMs};
use workload::coordination::Listen;

/// A task and its path.
pub type Sent = (RequestPath, Task<Waiter>);

/// The handle of a simulated client, which is never killed with `CLIENT KILL` and whose pushes are not checked.
pub struct NoHandle;

impl ConnectionHandle for NoHandle {
    fn close(&self) {}

    fn resume(&self) {}

    fn drain(&self) {}

    fn close_after_replies(&self) {}

    fn unblock(&self, _number: u64, _how: Unblock) {}

    fn push(&self, _message: &Arc<Reply>, _limits: PushLimits, _now: Mono) {}
}

/// A client's connection. The words of its requests show which protocol it speaks.
pub struct Connection {
    number: u64,
    client: Arc<Client>,
    port: Port,
    /// `None` until the first Redis command.
    redis: Option<Box<RedisClient>>,
    etcd: EtcdClient,
}

impl Connection {
    /// An answer arrives that is no newer than the log index `index`.
    pub fn deliver(
        &mut self,
        place: (u64, u32),
        answer: Answer,
        index: u64,
        table: &RouteTable,
        out: &mut Vec<NodeEffect>,
    ) {
        if self.etcd.is_waiting() {
            out.push(NodeEffect::Replies(self.number, vec![self.etcd.end(answer, index, table)]));
        } else if let Some(redis) = &mut self.redis {
            redis.deliver(place, answer, index, out);
        }
    }
}

impl SimNode {
    /// A client connected.
    pub fn connect(&mut self, connection: u64, port: Port, now: Mono) {
        let (here, there) = (format!("sim{}:1", self.id.0), format!("client:{connection}"));
        if let Ok(client) = self.gateway.clients.connect(there, here, now, Box::new(NoHandle)) {
            let opened = Connection { number: connection, client, port, redis: None, etcd: EtcdClient::default() };
            self.connections.insert(connection, opened);
        }
    }

    /// A client's commands arrive.
    pub fn commands(
        &mut self,
        connection: u64,
        commands: Vec<Vec<Bytes>>,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<NodeEffect>,
    ) {
        if let Some(listen) = commands.first().and_then(|words| Listen::of(words))
            && self.connections.contains_key(&connection)
        {
            return self.listen(connection, listen, now, out);
        }
        let Some(opened) = self.connections.get_mut(&connection) else { return };
        let table = self.shared.table();
        let cx = Context { gateway: &self.gateway, table: &table, now, wall };
        let call = if let [words] = &commands[..] { opened.etcd.call(connection, words, cx) } else { None };
        let tasks = match call {
            Some(Begun::Answered(reply)) => {
                out.push(NodeEffect::Replies(connection, vec![reply]));
                Vec::new()
            }
            Some(Begun::Sent(task)) => vec![*task],
            None => {
                let open = || {
                    let session = SessionId { node: self.id, client: opened.client.id };
                    let shell =
                        SimShell::new(connection, session, self.gateway.clone(), self.shared.clone(), self.proxies);
                    Box::new(RedisClient::new(shell, opened.client.clone(), opened.port, now))
                };
                let redis = opened.redis.take().map_or_else(open, RedisClient::reopen);
                opened.redis.insert(redis).send(commands, now, wall, out)
            }
        };
        let mut dispatched = Vec::new();
        for (path, task) in tasks {
            match path {
                RequestPath::Local(worker) => self.state_input(worker, StateInput::Tasks(vec![task]), out),
                RequestPath::Dispatched => dispatched.push(task),
            }
        }
        self.dispatch(out, |d, o| d.submit_pipeline(&mut dispatched, now, o));
    }

    /// A client's connection ended.
    pub fn disconnect(&mut self, connection: u64, out: &mut Vec<NodeEffect>) {
        let Some(closed) = self.connections.remove(&connection) else { return };
        self.watching.close(connection);
        self.gateway.clients.disconnect(closed.client.id);
        let Some(released) = closed.redis.map(|redis| redis.reset()) else { return };
        if let Some((blocked, how)) = released.blocked {
            let Blocked { session, number, .. } = blocked;
            blocked.end(how);
            for shard in blocked.candidate_shards(&self.table()) {
                self.state_input(self.worker_of(shard), StateInput::Unblock { shard, session, number, how }, out);
                self.dispatch(out, |d, o| d.unblock(shard, session, number, how, o));
            }
        }
        for (session, shard, leader) in released.watches {
            match leader {
                Some(leader) if leader != self.id => {
                    out.push(NodeEffect::send(leader, PeerMessage::SessionClosed { session }))
                }
                _ => self.state_input(self.worker_of(shard), StateInput::SessionClosed(session), out),
            }
        }
    }
}
