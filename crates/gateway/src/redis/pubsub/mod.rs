//! Pub/sub: this node's subscriptions, and the queues of messages for its subscribers.
//!
//! ```text
//!  PUBLISH here ──┬─▶ Hub::publish ─▶ subscriber's Pushes ─▶ connection ─▶ client
//!                 └─▶ interested peers ─▶ its Hub ─▶ …
//! ```
//!
//! A message is sent to every node that may have a subscriber. It is delivered at most once, in the order of its
//! publisher's connection, and is never logged or acknowledged.
//!
//! In namespaces of one shard, nodes also send each other their subscriber counts, so that `PUBLISH` and `PUBSUB` can
//! count all subscribers without waiting. In sharded namespaces they send only the names.
//!
//! A publisher's node leaves a peer out only while it holds that peer's filter lease. A subscription is confirmed once each
//! peer knows of it, or its lease has expired (docs/adr/0044-publishers-filter-under-a-lease.md).
//!
//! Invariants: a publisher never waits for a subscriber. A subscriber's queue is bounded, and overflowing it closes the
//! connection. No message of a channel arrives before the subscribe confirmation or after the unsubscribe confirmation.
//!
//! Not here: when the commands run (`deferred`), encoding and writing messages (`port-redis`).

mod hub;
mod lease;
mod pushes;
mod remote;
mod subscriber;
mod subscriptions;
#[cfg(test)]
mod tests;
mod topic;

pub use cluster::SubscriptionKind as Kind;
pub use hub::{Hub, SUBSCRIPTIONS_MAX, confirmation};
pub use lease::Grants;
pub use pushes::{PushLimits, Pushes};
pub use subscriber::Subscriber;
pub(crate) use subscriptions::Subscriptions;
