//! The inputs of a connection, and the effects that its driver carries out.

use super::gather::{Answers, Question};
use super::wait::Wait;
use super::{Connection, Shell};
use access::Identity;
use audit::Ticket;
use bytes::Bytes;
use cluster::Unblock;
use gateway::Verdict;
use std::time::Duration;
use stdx::Mono;

/// How long commands are refused during a shutdown before the connection is closed.
const DRAIN_GRACE: Duration = Duration::from_millis(200);

/// Something that has happened to a connection.
pub enum Input {
    /// Bytes or answers were received, or bytes can be written. Only a step is due.
    Ready,
    /// The client has closed its sending half. While [`Connection::awaits_eof`], the driver may still hold input.
    Eof,
    /// The time that [`Connection::deadline`] named has come.
    Deadline(Mono),
    /// The mailbox has pushes.
    Pushes,
    /// Ends the blocking command with this number, if the connection is still blocked in it.
    Unblock(u64, Unblock),
    /// The connection is to be closed at once.
    Killed,
    /// The node is shutting down.
    Drain,
    /// The client's access was revoked, or it killed itself.
    CloseAfterReplies,
    /// The users changed.
    UsersChanged,
    /// A `CLIENT PAUSE` was changed or ended.
    PauseChanged,
    /// The result of [`Effect::Authenticate`].
    Verdict(Verdict),
    /// The end of [`Effect::AwaitAudit`].
    Audited,
    /// The result of [`Effect::Ask`].
    Answers(Answers),
    /// The end of [`Effect::AwaitSubscriberCounts`].
    SubscribersCounted,
    /// The end of [`Effect::AwaitMemory`]: whether the request was granted memory.
    MemoryGranted(bool),
}

/// Work for the driver. Different kinds may be in progress at once, but only one of each.
pub enum Effect {
    /// Check a password or token, unless the client's certificate has already proved the identity.
    Authenticate {
        /// The user's name.
        user: Bytes,
        /// The password or token.
        secret: Bytes,
        /// The identity that the certificate has proved.
        certified: Option<Identity>,
    },
    /// Wait until an audit record is committed, or the log has space for one.
    AwaitAudit(Option<Ticket>),
    /// Ask other nodes, in place of an earlier question. `None` only abandons that.
    Ask(Option<Question>),
    /// Wait until the other nodes have this node's subscriber counts.
    AwaitSubscriberCounts(Option<cluster::NamespaceId>),
    /// Wait for memory for a large request of a connection that holds so many bytes. `None` abandons the wait.
    AwaitMemory(Option<usize>),
    /// The client gets pushes: keep the kernel from buffering many.
    LimitUnsent,
}

/// How a connection ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The client closed it, or the final reply was written.
    Orderly,
    /// `CLIENT KILL`, a limit, or the end of the process.
    Killed,
    /// The socket failed.
    Failed,
}

impl<S: Shell> Connection<S> {
    /// The next input from within the node, which goes behind the mailbox's and before the driver's own. Each such change
    /// wakes the mailbox.
    #[inline]
    pub fn node_input(&self) -> Option<Input> {
        if self.drain_until.is_none() && self.shell.is_draining() {
            return Some(Input::Drain);
        }
        if !self.is_closing() && self.shell.closes_after_replies() {
            return Some(Input::CloseAfterReplies);
        }
        if !self.is_closing() && self.state.needs_review(self.shell.gateway()) {
            return Some(Input::UsersChanged);
        }
        if matches!(&self.wait, Wait::Pause(command) if command.is_outdated()) {
            return Some(Input::PauseChanged);
        }
        None
    }

    /// When the connection needs an [`Input::Deadline`].
    #[inline]
    pub fn deadline(&self) -> Option<Mono> {
        let earlier = |a: Option<Mono>, b: Option<Mono>| a.zip(b).map(|(a, b)| a.min(b)).or(a).or(b);
        let drain = self.drain_until.filter(|_| !self.is_closing());
        earlier(earlier(self.wait.deadline(), self.admission.deadline()), drain)
    }

    /// Takes an input. Returns the connection's end if that is immediate.
    #[inline]
    pub fn handle(&mut self, input: Input) -> Option<End> {
        match input {
            Input::Ready => {}
            Input::Eof if self.is_blocked() => self.abandon_blocked(),
            // The client may have closed only its sending half, so pending replies are still written.
            Input::Eof => self.begin_closing(),
            Input::Deadline(time) => self.pass_deadline(time),
            Input::Killed => return Some(End::Killed),
            Input::Pushes => self.has_pushes = true,
            Input::Unblock(number, how) => self.end_blocking(Some(number), how),
            Input::Drain => {
                self.drain_until = Some(self.shell.now() + DRAIN_GRACE);
                self.end_blocking(None, Unblock::Forced);
                self.end_timed_wait();
            }
            Input::CloseAfterReplies => self.close_after_replies(),
            Input::UsersChanged => self.review_access(),
            Input::PauseChanged => self.end_timed_wait(),
            Input::Verdict(verdict) => self.finish_login(verdict),
            Input::Audited => self.end_audit_wait(),
            Input::Answers(answers) => self.gathered(answers),
            Input::SubscribersCounted => {
                if self.output.release() {
                    self.effects.push(Effect::AwaitSubscriberCounts(self.state.site()));
                }
            }
            Input::MemoryGranted(is_granted) => self.end_memory_wait(is_granted),
        }
        None
    }

    /// The effects since the last call, in order.
    #[inline]
    pub fn take_effects(&mut self) -> Option<Vec<Effect>> {
        (!self.effects.is_empty()).then(|| std::mem::take(&mut self.effects))
    }

    /// Ends a blocked or paused command whose client may have gone. Its answer is still awaited, because it may hold a
    /// popped element. If so, the connection goes on until it meets the end of the stream again.
    fn abandon_blocked(&mut self) {
        if matches!(self.wait, Wait::Pause(_)) {
            self.begin_closing();
            return self.end_timed_wait();
        }
        self.is_abandoned = true;
        self.cancel_blocking(None, Unblock::Forced);
    }

    fn pass_deadline(&mut self, time: Mono) {
        let is_due = |deadline: Option<Mono>| deadline.is_some_and(|deadline| deadline <= time);
        if is_due(self.wait.deadline()) {
            self.end_timed_wait();
        }
        if is_due(self.admission.deadline()) {
            self.admission.review(self.input.len(), time);
        }
        if is_due(self.drain_until) {
            self.begin_closing();
        }
    }
}
