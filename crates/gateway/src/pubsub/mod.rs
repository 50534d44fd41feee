//! Pub/sub: this node's subscriptions, and the queues of messages for its subscribers.
//!
//! ```text
//!  PUBLISH here ──┬─▶ Hub::publish ─▶ subscriber's Pushes ─▶ connection ─▶ client
//!                 └─▶ every peer ───▶ its Hub ─▶ …
//! ```
//!
//! A message is sent to every node, because each node knows only its own subscribers. It is delivered at most once, in
//! the order of its publisher's connection. It is never logged or acknowledged.
//!
//! Invariants: a publisher never waits for a subscriber. A subscriber's queue is bounded, and overflowing it closes the
//! connection. No message of a channel arrives before the subscribe confirmation or after the unsubscribe confirmation.
//!
//! Not here: the commands (`deferred`), encoding and writing messages (`server`).

mod hub;
mod pushes;
mod subscriber;
#[cfg(test)]
mod tests;

pub use hub::{Hub, SUBSCRIPTIONS_MAX, confirmation};
pub use pushes::{PushLimits, Pushes};
pub use subscriber::{Kind, Subscriber};
