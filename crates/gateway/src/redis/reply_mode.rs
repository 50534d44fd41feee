//! `CLIENT REPLY`: which replies a client gets.

use crate::redis::commands::SYNTAX_ERROR;
use command::Reply;

/// CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// After `SKIP`: the next command gets no reply.
    SkipNext,
}

/// A connection's reply mode, and what it means for the current command.
#[derive(Debug, Default)]
pub(crate) struct ReplyControl {
    mode: ReplyMode,
    /// The reply to the current command is discarded.
    pub mute: bool,
}

impl ReplyControl {
    /// Applies the mode to the command that starts. Returns the mode for `undo_command`.
    #[inline]
    pub fn begin_command(&mut self) -> ReplyMode {
        let before = self.mode;
        self.mute = before != ReplyMode::On;
        if before == ReplyMode::SkipNext {
            self.mode = ReplyMode::On;
        }
        before
    }

    /// Undoes `begin_command` for a command that will be submitted again.
    pub fn undo_command(&mut self, before: ReplyMode) {
        self.mode = before;
    }

    /// `RESET` is answered under `CLIENT REPLY OFF`, but not after `SKIP`.
    pub fn reset(&mut self) {
        self.mute &= self.mode != ReplyMode::Off;
        self.mode = ReplyMode::On;
    }

    /// `CLIENT REPLY`.
    pub(crate) fn set_mode(&mut self, mode: &[u8]) -> Reply {
        if mode.eq_ignore_ascii_case(b"on") {
            self.mode = ReplyMode::On;
            self.mute = false;
        } else if mode.eq_ignore_ascii_case(b"off") {
            self.mode = ReplyMode::Off;
            self.mute = true;
        } else if mode.eq_ignore_ascii_case(b"skip") {
            // `SKIP` must not end `OFF`.
            if self.mode != ReplyMode::Off {
                self.mode = ReplyMode::SkipNext;
            }
            self.mute = true;
        } else {
            return SYNTAX_ERROR;
        }
        Reply::OK
    }
}
