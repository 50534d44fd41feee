//! A connection's bounded queue of push messages. Overflowing it closes the connection.

use command::Reply;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// The approximate overhead of a queued message.
const OVERHEAD_BYTES: usize = 64;

/// The class `pubsub` of `client-output-buffer-limit`. Zero bytes mean no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PushLimits {
    /// A client with more unread bytes is closed at once.
    pub hard: usize,
    /// A client with more unread bytes is closed after `soft_for`.
    pub soft: usize,
    /// How long a client may exceed `soft`.
    pub soft_for: Duration,
}

impl PushLimits {
    /// The default of Redis.
    pub const DEFAULT: PushLimits = PushLimits { hard: 32 << 20, soft: 8 << 20, soft_for: Duration::from_secs(60) };
}

/// The messages for one connection, oldest first. A message is shared by all of its receivers.
#[derive(Debug, Default)]
pub struct Pushes {
    queue: VecDeque<Arc<Reply>>,
    bytes: usize,
    beyond_soft_since: Option<Mono>,
    overrun: bool,
}

impl Pushes {
    /// Queues a message. Returns false if that exceeds the limits: the queue then drops all messages, including later
    /// ones, and the caller must close the connection.
    pub fn push(&mut self, message: &Arc<Reply>, limits: PushLimits, now: Mono) -> bool {
        if self.overrun {
            return false;
        }
        self.bytes += size(message);
        let beyond = |limit: usize| limit > 0 && self.bytes > limit;
        let since = beyond(limits.soft).then(|| self.beyond_soft_since.unwrap_or(now));
        if beyond(limits.hard) || since.is_some_and(|since| now.since(since) > limits.soft_for) {
            *self = Pushes { overrun: true, ..Pushes::default() };
            return false;
        }
        self.beyond_soft_since = since;
        self.queue.push_back(message.clone());
        true
    }

    /// Removes the oldest message.
    pub fn pop(&mut self) -> Option<Arc<Reply>> {
        let message = self.queue.pop_front()?;
        self.bytes -= size(&message);
        if self.queue.is_empty() {
            // Frees the capacity that a burst allocated.
            *self = Pushes::default();
        }
        Some(message)
    }

    /// The number of queued messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The approximate size of the queued messages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

fn size(message: &Reply) -> usize {
    message.size_bytes() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::{PushLimits, Pushes};
    use command::Reply;
    use std::sync::Arc;
    use std::time::Duration;
    use stdx::Mono;

    const LIMITS: PushLimits = PushLimits { hard: 3000, soft: 1000, soft_for: Duration::from_secs(2) };

    /// Pushes a message of about 1,100 bytes at each of these seconds, popping one first where the number is negative.
    /// Returns which pushes were accepted.
    fn check(seconds: &[i64]) -> Vec<bool> {
        let message = Arc::new(Reply::Bulk(vec![0; 1020].into()));
        let mut pushes = Pushes::default();
        let push = |at: &i64| {
            if *at < 0 {
                pushes.pop();
            }
            pushes.push(&message, LIMITS, Mono(1 + at.unsigned_abs() * 1_000_000_000))
        };
        seconds.iter().map(push).collect()
    }

    #[test]
    fn a_connection_that_does_not_read_is_closed_at_its_limits() {
        assert_eq!(check(&[0, 0, 0, 0]), [true, true, false, false], "the hard limit is two and a half");
        assert_eq!(check(&[0, 2, 3]), [true, true, false], "two seconds beyond the soft limit are too many");
        assert_eq!(check(&[0, -2, -4, -6]), [true; 4], "one that reads all of it is not beyond");
        assert_eq!(check(&[0, 3]), [true, false]);
    }

    #[test]
    fn messages_are_popped_in_order() {
        let mut pushes = Pushes::default();
        for n in 0..3 {
            assert!(pushes.push(&Arc::new(Reply::Integer(n)), PushLimits::DEFAULT, Mono(1)));
        }
        let left: Vec<_> = std::iter::from_fn(|| pushes.pop()).map(|m| (*m).clone()).collect();
        assert_eq!(left, [Reply::Integer(0), Reply::Integer(1), Reply::Integer(2)]);
        assert_eq!((pushes.len(), pushes.bytes(), pushes.is_empty()), (0, 0, true));
    }
}
