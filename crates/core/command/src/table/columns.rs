//! The columns of the table that say where a command runs, and which other nodes and channels it involves.

use super::Group;

/// The component that serves a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServedBy {
    /// The shard of its keys.
    Shard,
    /// In a sharded namespace, every shard that the client's node leads.
    AllShards,
    /// The connection's `MULTI` state.
    Multi,
    /// The gateway, once the replies to all earlier commands have been emitted.
    Deferred,
    /// The system shard. Later commands wait for its answer.
    System,
    /// The gateway.
    Gateway,
}

impl ServedBy {
    /// The default of a group's rows.
    pub(super) const fn of_group(group: Group) -> ServedBy {
        match group {
            Group::Cluster | Group::Connection | Group::PubSub | Group::Scripting | Group::Server => ServedBy::Gateway,
            Group::Transactions => ServedBy::Multi,
            _ => ServedBy::Shard,
        }
    }

    /// Whether a data shard serves the command.
    #[inline]
    #[must_use]
    pub const fn is_data(self) -> bool {
        matches!(self, ServedBy::Shard | ServedBy::AllShards)
    }
}

/// How the shards' replies to a command of [`ServedBy::AllShards`] become one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Combine {
    /// `OK`, if all succeeded.
    Succeeded,
    /// The concatenation of arrays.
    Concat,
    /// The first reply that is not null.
    FirstValue,
    /// The sum of integers.
    Sum,
    /// The element-wise minimum of integer arrays.
    Everywhere,
}

/// What the gateway asks of the other nodes before it replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asks {
    /// Nothing.
    Nothing,
    /// To run the command on their own clients. The replies are merged.
    Clients,
    /// Their reports, for `ROLE`.
    Role,
    /// Their reports, if a section of `INFO` needs them.
    Info,
    /// The progress of their replicas, until enough have the connection's writes.
    Progress,
    /// Whether they have the client that invalidations are redirected to.
    Redirect,
    /// To run the command too, after it has run here.
    Repetition,
    /// To confirm that they have received what the command sent them.
    Barrier,
}

/// What a command does with the channels among its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Channels {
    /// The command names no channel.
    None,
    /// Publishes to its first argument.
    Publish(ChannelKind),
    /// Subscribes to all its arguments.
    Subscribe(ChannelKind),
    /// Unsubscribes from all its arguments.
    Unsubscribe(ChannelKind),
}

impl Channels {
    /// Whether the command publishes.
    #[inline]
    #[must_use]
    pub const fn publishes(self) -> bool {
        matches!(self, Channels::Publish(_))
    }

    /// Whether the command subscribes or unsubscribes.
    #[inline]
    #[must_use]
    pub const fn changes_subscriptions(self) -> bool {
        matches!(self, Channels::Subscribe(_) | Channels::Unsubscribe(_))
    }
}

/// How a command names channels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChannelKind {
    /// By name.
    Plain,
    /// By a glob pattern.
    Pattern,
    /// By name, as shard channels, which belong to a slot.
    Shard,
}
