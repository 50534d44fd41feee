//! A command that waits for the end of a pause (CLIENT PAUSE).

use super::Connection;
use gateway::Held;
use std::pin::Pin;
use std::task;
use stdx::Mono;
use tokio::time::Sleep;

/// See the module.
pub(super) struct Waiting {
    held: Held,
    timer: Pin<Box<Sleep>>,
}

impl Connection {
    pub(super) fn hold(&mut self, held: Held, now: Mono) {
        let timer = Box::pin(tokio::time::sleep(held.until.since(now)));
        self.waiting = Some(Waiting { held, timer });
        self.client.set_held(true);
    }

    /// Whether the command that waits is to be looked at again. Asked after the mailbox, through which the task is woken when
    /// something is said about pauses.
    pub(super) fn poll_waiting(&mut self, cx: &mut task::Context<'_>) -> bool {
        self.waiting.as_mut().is_some_and(|w| w.held.is_outdated() || w.timer.as_mut().poll(cx).is_ready())
    }

    /// Takes up the command that waits, unless it still has to. A connection that ends takes up nothing.
    pub(super) fn resume(&mut self) {
        let Some(Waiting { held, .. }) = self.waiting.take() else { return };
        self.client.set_held(false);
        if self.closing {
            return;
        }
        let (now, wall) = self.look_around();
        self.command(held.words, now, wall);
        self.lap(wall);
        self.submit();
    }
}
