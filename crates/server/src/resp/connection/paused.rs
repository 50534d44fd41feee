//! A command that waits for the end of a pause (CLIENT PAUSE).

use super::Connection;
use gateway::PausedCommand;
use std::pin::Pin;
use std::task;
use stdx::Mono;
use tokio::time::Sleep;

/// See the module.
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

    /// Whether the command that waits is to be looked at again. Asked after the mailbox, through which the task is woken when
    /// something is said about pauses.
    pub(super) fn poll_paused(&mut self, cx: &mut task::Context<'_>) -> bool {
        self.paused.as_mut().is_some_and(|w| w.command.is_outdated() || w.timer.as_mut().poll(cx).is_ready())
    }

    /// Takes up the command that waits, unless it still has to. A connection that ends takes up nothing.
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
