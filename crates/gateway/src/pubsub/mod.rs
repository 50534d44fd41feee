//! Pub/sub: this node's subscriptions, and the queues of messages for its subscribers.
//!
//! ```text
//!  PUBLISH here ──┬─▶ Hub::publish ─▶ subscriber's Pushes ─▶ connection ─▶ client
//!                 └─▶ every peer ───▶ its Hub ─▶ …
//! ```
//!
//! A message is sent to every node. It is delivered at most once, in the order of its publisher's connection, and is
//! never logged or acknowledged.
//!
//! In namespaces of one shard, nodes also send each other their subscriber counts, so that `PUBLISH` and `PUBSUB` can
//! count all subscribers without waiting. Delivery does not depend on these counts.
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

pub use cluster::SubscriptionKind as Kind;
pub use hub::{Hub, SUBSCRIPTIONS_MAX, confirmation};
pub use pushes::{PushLimits, Pushes};
pub use subscriber::Subscriber;
