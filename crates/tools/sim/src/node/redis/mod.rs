//! Drives the server's Redis connection (`redis-connection`) over a simulated socket, as crates/ports/redis/src/task drives it over a real one.
//!
//! ```text
//!   commands ─▶ Socket ── cut bytes, EOF ──▶ Connection ──▶ SimShell ──▶ tasks
//!   replies  ◀─        ◀─ partial writes ───            ◀─ answers
//! ```
//!
//! Cuts, partial writes and half-closes take no virtual time. After a half-close the client continues on a new connection that has the
//! state of the old one. So none of them changes a history, unless the connection mishandles it.
//!
//! Invariant: a half-closed connection ends, and only after every command has its reply.

mod misrouting;
mod shell;
mod socket;

pub use shell::SimShell;

use super::NodeEffect;
use super::clients::Sent;
use bytes::Bytes;
use command::Reply;
use gateway::{Answer, Client, ConnectionState, Port, Verdict};
use redis_connection::{Connection, Effect, End, Input, Options, Shell};
use shell::{Released, delivery};
use socket::Socket;
use std::sync::Arc;
use stdx::{Mono, WallMs};
use workload::Isolation;

/// The server's default limit. Clients get errors as replies, so that the checkers can tell a refusal from an unknown outcome.
const OPTIONS: Options = Options { pending_commands_max: 1024, closes_when_unavailable: false };

/// A client's connection, with both of its ends.
pub struct RedisClient {
    connection: Connection<SimShell>,
    socket: Socket,
    /// The reply that the workloads get if the current login succeeds: the number of its namespace on this node's map.
    login_reply: Option<Reply>,
    /// The result of the latest effect. No effect takes time.
    result: Option<Input>,
    /// Whether the connection has read the end of the stream.
    has_read_eof: bool,
    has_ended: bool,
}

impl RedisClient {
    /// The connection of a registered client.
    pub fn new(shell: SimShell, client: Arc<Client>, port: Port, now: Mono) -> RedisClient {
        let socket = Socket::new(now.0 ^ shell.connection.rotate_left(32));
        let state = ConnectionState::new(shell.session, port);
        let memory = shell.gateway().memory.reserve(0);
        RedisClient::open(Connection::new(shell, client, state, memory, OPTIONS), socket)
    }

    fn open(connection: Connection<SimShell>, socket: Socket) -> RedisClient {
        RedisClient { connection, socket, login_reply: None, result: None, has_read_eof: false, has_ended: false }
    }

    /// Replaces a connection that has ended after a half-close.
    pub fn reopen(self: Box<Self>) -> Box<RedisClient> {
        if !(self.has_read_eof && self.has_ended) {
            return self;
        }
        Box::new(RedisClient::open(self.connection.reopen(), self.socket))
    }

    /// Sends a request, if there are `commands`, and runs the commands that may run. Returns their tasks.
    pub fn send(
        &mut self,
        mut commands: Vec<Vec<Bytes>>,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<NodeEffect>,
    ) -> Vec<Sent> {
        let shell = self.connection.shell_mut();
        shell.clocks = (now, wall);
        if let Some(first) = commands.first_mut() {
            if let Some(name) = Isolation::login(first) {
                self.login_reply = shell.shared().table().map.namespace(name).map(|(id, _)| Reply::Integer(id.into()));
                *first = vec!["AUTH".into(), format!("{name}/default").into(), "any".into()];
                // Misrouting knows only the namespace `cluster`.
                shell.misrouting = None;
            }
            self.socket.send(&commands);
        }
        self.serve(out);
        self.hand_over_replies(out);
        std::mem::take(&mut self.connection.shell_mut().tasks)
    }

    /// An answer arrives. The commands that it lets run do so in an event of their own.
    pub fn deliver(&mut self, place: (u64, u32), answer: Answer, index: u64, out: &mut Vec<NodeEffect>) {
        out.extend(self.connection.shell_mut().prefixes.answered(place.0, &answer).err().map(NodeEffect::Broken));
        self.connection.deliver([delivery(place, answer, index)]);
        let has_commands = self.socket.has_unread() || self.connection.has_commands_left();
        let may_run = has_commands && !self.connection.awaits_answer();
        if may_run {
            self.connection.encode_ready();
            while self.write() {
                self.connection.encode_ready();
            }
        } else {
            self.serve(out);
        }
        self.hand_over_replies(out);
        if may_run {
            out.push(NodeEffect::GoOn(self.connection.shell().connection));
        }
    }

    /// The client resets the connection.
    pub fn reset(mut self: Box<Self>) -> Released {
        self.connection.close();
        std::mem::take(&mut self.connection.shell_mut().released)
    }

    /// Gives the connection inputs until there are none. A client whose connection a command has closed runs into its timeout.
    fn serve(&mut self, out: &mut Vec<NodeEffect>) {
        let mut next = (!self.has_ended).then_some(Input::Ready);
        while let Some(input) = next {
            self.has_ended = self.wake(input).is_some();
            next = if self.has_ended { None } else { self.next_input() };
        }
        let (connection, unanswered) = (self.connection.shell().connection, self.socket.unanswered);
        if self.has_read_eof && self.has_ended != (unanswered == 0) {
            let what = if self.has_ended { "has ended" } else { "stays open" };
            out.push(NodeEffect::Broken(format!(
                "half-closed connection {connection} {what} with {unanswered} replies missing"
            )));
        }
    }

    fn wake(&mut self, input: Input) -> Option<End> {
        if let Some(end) = self.connection.handle(input) {
            return Some(end);
        }
        loop {
            let step = self.connection.step();
            for effect in self.connection.take_effects().into_iter().flatten() {
                self.result = Some(self.carry_out(effect));
            }
            self.write();
            if !self.connection.has_work(step) {
                return self.connection.end_wake(self.connection.shell().now(), 0);
            }
        }
    }

    /// The sources of inputs, in the server's order of priority.
    fn next_input(&mut self) -> Option<Input> {
        if let Some(answer) = self.connection.shell_mut().long_read.take() {
            self.connection.deliver([answer]);
            return Some(Input::Ready);
        }
        if let Some(result) = self.result.take() {
            return Some(result);
        }
        if !self.connection.writable().is_empty() {
            return Some(Input::Ready);
        }
        if !self.connection.wants_input() {
            return None;
        }
        if let Some(bytes) = self.socket.read() {
            self.connection.receive(&bytes);
            return Some(Input::Ready);
        }
        // The end of the stream would cancel a blocking command, so the client sends it only after that has its reply.
        let is_eof = !self.connection.awaits_eof() && self.socket.take_half_close();
        self.has_read_eof |= is_eof;
        is_eof.then_some(Input::Eof)
    }

    fn carry_out(&self, effect: Effect) -> Input {
        match effect {
            Effect::Authenticate { user, secret, .. } => {
                let checked = self.connection.shell().gateway().users.get().check_password(&user, &secret);
                Input::Verdict(checked.map_or(Verdict::Refused, Verdict::Accepted))
            }
            Effect::AwaitAudit(_) => Input::Audited,
            Effect::AwaitMemory(_) => unreachable!("simulated nodes never lack memory"),
            Effect::Ask(_) | Effect::AwaitSubscriberCounts(_) | Effect::LimitUnsent => {
                unreachable!("simulated clients defer only messages")
            }
        }
    }

    /// Makes one write. Returns whether there was any output.
    fn write(&mut self) -> bool {
        let bytes = self.connection.writable();
        if bytes.is_empty() {
            return false;
        }
        let written = self.socket.write(bytes);
        self.connection.wrote(written);
        true
    }

    fn hand_over_replies(&mut self, out: &mut Vec<NodeEffect>) {
        let published = std::mem::take(&mut self.connection.shell_mut().published);
        out.extend(published.into_iter().map(|message| NodeEffect::Published(Box::new(message))));
        let mut replies = std::mem::take(&mut self.socket.replies);
        let Some(first) = replies.first_mut() else { return };
        if let Some(reply) = self.login_reply.take().filter(|_| !first.is_error()) {
            *first = reply;
        }
        out.push(NodeEffect::Replies(self.connection.shell().connection, replies));
    }
}
