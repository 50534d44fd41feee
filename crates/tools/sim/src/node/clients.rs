//! Client connections: opening, running commands, and closing.

use super::connection::Connection;
use super::{NodeEffect, SimNode};
use bytes::Bytes;
use cluster::{PeerMessage, Unblock};
use gateway::{Blocked, Port, RequestPath};
use node::StateInput;
use stdx::{Mono, WallMs};
use workload::coordination::Listen;

impl SimNode {
    /// A client connected.
    pub fn connect(&mut self, connection: u64, port: Port, now: Mono) {
        if let Some(mut opened) = Connection::open(self.id, &self.gateway, self.table(), connection, port, now) {
            opened.proxies = self.proxies;
            self.connections.insert(connection, Box::new(opened));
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
        let Some(mut opened) = self.connections.remove(&connection) else { return };
        let table = self.shared.table();
        let mut tasks = Vec::new();
        opened.take(commands);
        opened.run(&self.gateway, &table, now, wall, &mut tasks);
        let replies = opened.ready();
        if !replies.is_empty() {
            out.push(NodeEffect::Replies(connection, replies));
        }
        self.connections.insert(connection, opened);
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
        if let Some(blocked) = closed.blocked() {
            let Blocked { session, number, .. } = *blocked;
            let how = Unblock::Gone;
            blocked.end(how);
            for shard in blocked.candidate_shards(&self.table()) {
                self.state_input(self.worker_of(shard), StateInput::Unblock { shard, session, number, how }, out);
                self.dispatch(out, |d, o| d.unblock(shard, session, number, how, o));
            }
        }
        self.gateway.clients.disconnect(closed.session_id().client);
        let table = self.shared.table();
        for shard in closed.watched(&table) {
            let session = closed.session_id();
            match table.shards.get(&shard).and_then(|h| h.leader()) {
                Some(leader) if leader != self.id => {
                    out.push(NodeEffect::send(leader, PeerMessage::SessionClosed { session }))
                }
                _ => self.state_input(self.worker_of(shard), StateInput::SessionClosed(session), out),
            }
        }
    }
}
