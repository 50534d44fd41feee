//! What Polder must know about a command beyond Redis's flags. `COMMAND` shows none of this.

use strum::VariantArray;

/// One property of a command. A subcommand also has the traits of its container.
#[derive(Clone, Copy, PartialEq, Eq, Debug, VariantArray)]
#[repr(u8)]
pub enum Trait {
    /// Lists the subcommands of the container. Set for each subcommand named `help`.
    Help,

    // The connection
    /// Runs at once after `MULTI` instead of being queued.
    RunsInsideMulti,
    /// Runs the commands that `MULTI` has queued.
    RunsQueue,
    /// Refused after `MULTI`: the user and reply format of later commands are fixed before a queued command runs.
    NeverQueued,
    /// Has no side effects and reads no data, so `EXEC` answers it without waiting for the shard.
    AnsweredEarly,
    /// Chooses whether the following reads are tracked.
    SetsCaching,
    /// Sets the trace context of the next command or transaction.
    SetsTraceContext,
    /// Waits until no request is in flight: it may change the namespace, or report on earlier replies.
    AwaitsInFlight,
    /// May add to or drop the connection's watches, so it goes to the shard that has them.
    UsesWatches,
    /// A RESP2 subscriber may send it, besides the commands that subscribe and unsubscribe.
    AllowedWhileSubscribed,
    /// Answered whatever `CLIENT REPLY` says, as are the commands that subscribe and unsubscribe.
    IgnoresReplyMode,
    /// Not delayed by `CLIENT PAUSE ALL`, so that a client can end the pause.
    IgnoresPause,
    /// Begins or ends a pause, which the other nodes must learn of.
    ChangesPause,
    /// Ends the connection's subscriptions, tracking and monitoring.
    EndsPushes,
    /// Selects the database of later commands.
    SelectsDatabase,

    // HTTP
    /// Not served over HTTP, like the groups `Connection` and `Transactions` and subscriptions.
    NeedsConnection,
    /// Served over HTTP although its group is `Connection`.
    NeedsNoConnection,
    /// Has no effect although it lacks [`crate::Flag::Readonly`], so HTTP does not store its reply.
    ChangesNothing,
    /// A blocking command whose timeout is its first argument rather than its last.
    TimeoutFirst,

    // Permissions, audit and quotas
    /// Reads or changes users, whom all namespaces share.
    ManagesUsers,
    /// Reads or changes the node's settings or statistics, which all namespaces share.
    NodeWide,
    /// Needs the permission to read every key.
    ExportsAllKeys,
    /// Audited as an admin command although it lacks [`crate::Flag::Admin`].
    AuditedAsAdmin,
    /// An admin command that changes nothing for other clients, and that tools send all the time.
    Unaudited,
    /// Returns the names of keys that it was not given.
    ListsKeys,
    /// Visits all keys in one call.
    UnboundedScan,

    // Shards and slots
    /// Concerns everything that a shard holds, or what every shard must know.
    EveryShard,
    /// Reads or changes all shards of a grown namespace in one transaction.
    SpansNamespace,
    /// Covers all keys of a database, unless a pattern confines it to one slot.
    CoversAllKeys,
    /// The third word is a slot.
    SlotArgument,
    /// The first argument is a cursor that begins with a slot, and so names a shard.
    SlotCursor,
    /// Uses what only the owner of its slot has: the order of keys, their access times, or the loaded scripts.
    NeedsOwner,

    // Evaluation
    /// A write that reads whole collections, whatever their size.
    BulkWrite,
    /// May use the reserve of a full disk. `ACL SETUSER` has it because it carries all revocations.
    OnlyRemoves,
    /// May read keys that patterns among its arguments name.
    KeysByPattern,
    /// Gives the value of its first key to its second.
    Renames,
    /// A write to a stream that never moves entries to a dead-letter stream.
    NoDeadLetters,
    /// Needs to know only whether its keys exist.
    IgnoresValues,
    /// Replaces a string without reading it.
    OverwritesString,
    /// A read whose reply is drawn at random.
    RandomReply,
    /// Looks up scripts by their digests.
    ScriptByDigest,
    /// Empties the script cache.
    FlushesScripts,
    /// Deletes all keys of one database or of all.
    FlushesKeys,
    /// Reads or changes the libraries of functions.
    Libraries,
    /// Changes settings.
    Configures,
    /// In an available namespace, changes only the cells that its arguments name, as all commands on strings and hashes
    /// do.
    NamesItsCells,
    /// Tells only whether its keys or fields exist.
    TestsExistence,
    /// Adds to a number.
    Increments,
}

const _: () = assert!(Trait::VARIANTS.len() <= u64::BITS as usize, "a set of traits needs more bits");

/// A set of traits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traits(u64);

impl Traits {
    pub(super) const fn of(traits: &[Trait]) -> Traits {
        let (mut bits, mut i) = (0, 0);
        while i < traits.len() {
            bits |= 1 << traits[i] as u32;
            i += 1;
        }
        Traits(bits)
    }

    pub(super) const fn union(self, other: Traits) -> Traits {
        Traits(self.0 | other.0)
    }

    #[inline]
    pub(super) const fn has(self, wanted: Trait) -> bool {
        self.0 & (1 << wanted as u32) != 0
    }
}
