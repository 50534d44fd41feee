//! A command that waits for the end of a `CLIENT PAUSE`.

use super::Connection;
use gateway::PausedCommand;
use std::pin::Pin;
use std::task;
use stdx::Mono;
use tokio::time::Sleep;

/// A paused command and the timer for its next check.
pub(super) struct Paused {
    command: PausedCommand,
    timer: Pin<Box<Sleep>>,
}

impl Connection {
    pub(super) fn pause(&mut self, command: PausedCommand, now: Mono) {
        let timer = Box::pin(tokio::time::sleep(command.until.since(now)));
        self.paused = Some(Paused { command, timer });
        self.client.set_paused(true);
    }

    /// Whether the paused command is due to be checked again. Poll the mailbox first: a change of the pause wakes the
    /// task through it.
    pub(super) fn poll_paused(&mut self, cx: &mut task::Context<'_>) -> bool {
        self.paused.as_mut().is_some_and(|w| w.command.is_outdated() || w.timer.as_mut().poll(cx).is_ready())
    }

    /// Submits the paused command again, which may pause it again. A closing connection drops it.
    pub(super) fn resume(&mut self) {
        let Some(Paused { command, .. }) = self.paused.take() else { return };
        self.client.set_paused(false);
        if self.closing {
            return;
        }
        let (now, wall) = self.refresh();
        self.command(command.words, now, wall);
        self.end_batch(wall);
        self.submit();
    }
}
