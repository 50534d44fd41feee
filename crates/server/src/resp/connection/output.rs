//! What leaves a connection: replies in the order of commands, and what the client is told without having asked.

use super::{Connection, OUTPUT_KEEP_BYTES, OUTPUT_PAUSE_BYTES, ReplyOptions};
use crate::clock;
use cluster::PeerMessage;
use command::Reply;
use gateway::{Context, DeferredCommand, DeferredEffects};
use protocol::resp::encode;
use std::io;
use std::sync::Arc;

impl Connection {
    pub(super) fn reply(&mut self, reply: Reply, deferred: Vec<DeferredCommand>, options: ReplyOptions) {
        if self.pipeline.is_empty() {
            self.emit(reply, deferred, options);
        } else {
            self.pipeline.ready(reply, deferred, options);
        }
    }

    /// Puts a reply behind those before it. What waited for this moment is carried out first.
    fn emit(&mut self, reply: Reply, deferred: Vec<DeferredCommand>, options: ReplyOptions) {
        if !deferred.is_empty() {
            return self.run_deferred(reply, deferred, options);
        }
        if !options.mute {
            encode(&reply, options.version, &mut self.output);
        }
    }

    /// What others told this client before the turns were taken is written before the replies to them, and what they told it
    /// since behind them; where it hears something no more, nothing of it is left to tell.
    fn run_deferred(&mut self, reply: Reply, deferred: Vec<DeferredCommand>, options: ReplyOptions) {
        let node = self.node.clone();
        let table = self.table.clone();
        let cx = Context { gateway: &node.gateway, table: &table, now: clock::now(), wall: clock::wall() };
        // Others decide by it what this client may hear, and in which protocol.
        self.publish_profile();
        let before = self.mailbox.pushes();
        let DeferredEffects {
            replies,
            ignores_reply_mode,
            unsubscribed,
            users_changed,
            starts_tracking,
            pause,
            publications,
        } = self.state.run_deferred(reply, deferred, cx);
        if users_changed {
            node.save_users();
        }
        if starts_tracking {
            node.peers.send_to_all(&PeerMessage::Listen);
        }
        if let Some(pause) = pause {
            node.broadcast_pause(pause);
        }
        node.publish_to_peers(publications);
        let earlier = if unsubscribed { self.mailbox.pushes() } else { before };
        for _ in 0..earlier {
            let Some(message) = self.mailbox.next_push() else { break };
            self.send_push(message);
        }
        if ignores_reply_mode || !options.mute {
            replies.iter().for_each(|reply| encode(reply, options.version, &mut self.output));
        }
        self.has_pushes = true;
        self.encode_pushes();
    }

    pub(super) fn encode_ready(&mut self) {
        while self.may_encode()
            && let Some((reply, deferred, options)) = self.pipeline.pop()
        {
            self.emit(reply, deferred, options);
            while let Some(message) = self.pipeline.next_push() {
                encode(&message, self.version(), &mut self.output);
            }
        }
    }

    /// Encodes what the client is told without having asked, as far as there is room.
    pub(super) fn encode_pushes(&mut self) {
        while self.has_pushes && self.may_encode() && self.pipeline.can_queue_push() {
            // The reply to a command that waited is not known to be due before it is taken.
            let is_blocked = self.pipeline.blocked().is_some();
            let next = if is_blocked { self.mailbox.next_push_behind_answers() } else { self.mailbox.next_push() };
            match next {
                Some(message) => self.send_push(message),
                None => self.has_pushes = false,
            }
        }
    }

    /// That a key changed is told behind the replies that are due: one of them may show what it was before.
    fn send_push(&mut self, message: Arc<Reply>) {
        let is_invalidation = matches!(&*message, Reply::Push(items) if matches!(items.first(), Some(Reply::Bulk(word)) if word == "invalidate"));
        let message = if is_invalidation { self.pipeline.queue_push(message) } else { Some(message) };
        if let Some(message) = message {
            encode(&message, self.version(), &mut self.output);
        }
    }

    /// Writes what the socket takes.
    pub(super) fn write(&mut self) -> io::Result<()> {
        while self.written < self.output.len() {
            match self.stream.try_write(&self.output[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.written += n;
                    self.sent += n as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        if self.written == self.output.len() {
            self.output.clear();
            self.written = 0;
            if self.output.capacity() > OUTPUT_KEEP_BYTES {
                self.output = Vec::new();
            }
        } else if self.written > OUTPUT_PAUSE_BYTES.max(self.output.len() / 2) {
            self.output = self.output.split_off(self.written);
            self.written = 0;
        }
        Ok(())
    }
}
