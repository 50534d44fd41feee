//! Commands about the server: settings, facts, the table itself.

use crate::merging::Merging;
use crate::table::Spec;
use crate::table::acl::Category;
use crate::table::columns::{Asks, Combine, ServedBy};
use crate::table::flag::Flag::{
    Admin, AllowBusy, Asking, DenyOom, Fast, Loading, MayReplicate, NoAsyncLoading, NoMulti, NoScript, Protected,
    Readonly, Stale, Write,
};
use crate::table::group::Group::Server;
use crate::table::keyspec::KeyFlag::{Ow, Ro, Update};
use crate::table::keyspec::at;
use crate::table::traits::Trait::{
    AnsweredEarly, AuditedAsAdmin, ChangesNothing, Configures, CoversAllKeys, EveryShard, ExportsAllKeys, FlushesKeys,
    IgnoresReplyMode, ManagesUsers, NeedsConnection, NodeWide, OnlyRemoves, SpansNamespace, Unaudited,
};

#[rustfmt::skip] // One command a paragraph reads as a table.
pub(in crate::table) const ROWS: &[Spec] = &[
    Spec::new("acl", Server, -2, "6.0.0").doc("Depends on the subcommand.", "Commands about users and what they may do."),
    Spec::new("acl|cat", Server, -2, "6.0.0").doc("O(N), N commands.", "The categories of commands, or the commands of one.")
        .syntax("[category]").flags(&[NoScript, Loading, Stale])
        .traits(&[ChangesNothing]),
    Spec::new("acl|deluser", Server, -3, "6.0.0").doc("O(N), N users.", "Removes users and ends their connections.")
        .syntax("username [username ...]").flags(&[Admin, NoScript, Loading, Stale, MayReplicate])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .served_by(ServedBy::System).traits(&[ManagesUsers, OnlyRemoves]),
    Spec::new("acl|dryrun", Server, -4, "7.0.0").doc("O(1)", "Whether a user may run a command, without running it.")
        .syntax("username command [arg [arg ...]]").flags(&[Admin, NoScript, Loading, Stale])
        .traits(&[ManagesUsers, Unaudited]),
    Spec::new("acl|genpass", Server, -2, "6.0.0").doc("O(1)", "A random password.")
        .syntax("[bits]").flags(&[NoScript, Loading, Stale])
        .traits(&[ChangesNothing]),
    Spec::new("acl|getuser", Server, 3, "6.0.0").doc("O(N), N rules.", "The flags, password hashes and rules of a user.")
        .syntax("username").flags(&[Admin, NoScript, Loading, Stale])
        .traits(&[ChangesNothing, ManagesUsers, Unaudited]),
    Spec::new("acl|help", Server, 2, "6.0.0").doc("O(1)", "Lists the subcommands.").flags(&[Loading, Stale]),
    Spec::new("acl|list", Server, 2, "6.0.0").doc("O(N), N users.", "All users with their ACL rules.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .traits(&[ChangesNothing, ManagesUsers, Unaudited]),
    Spec::new("acl|load", Server, 2, "6.0.0").doc("O(1)", "Refused: the cluster keeps its users itself.")
        .flags(&[Admin, NoScript, Loading, Stale]),
    Spec::new("acl|log", Server, -2, "6.0.0").doc("O(N), N entries.", "Recent ACL denials on this node.")
        .syntax("[count | RESET]").flags(&[Admin, NoScript, Loading, Stale])
        .traits(&[Unaudited]),
    Spec::new("acl|save", Server, 2, "6.0.0").doc("O(1)", "Refused: the cluster keeps its users itself.")
        .flags(&[Admin, NoScript, Loading, Stale]).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    Spec::new("acl|setuser", Server, -3, "6.0.0").doc("O(N), N users.", "Creates or changes a user on all nodes.")
        .syntax("username [rule [rule ...]]").flags(&[Admin, NoScript, Loading, Stale, MayReplicate])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .served_by(ServedBy::System).traits(&[ManagesUsers, OnlyRemoves]),
    Spec::new("acl|users", Server, 2, "6.0.0").doc("O(N), N users.", "The names of all users.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .traits(&[ChangesNothing, ManagesUsers, Unaudited]),
    Spec::new("acl|whoami", Server, 2, "6.0.0").doc("O(1)", "The user of the connection.")
        .flags(&[NoScript, Loading, Stale])
        .traits(&[AnsweredEarly, ChangesNothing]),
    Spec::new("bgrewriteaof", Server, 1, "1.0.0").doc("O(1)", "No effect: logs are truncated automatically.")
        .flags(&[Admin, NoScript, NoAsyncLoading]),
    Spec::new("bgsave", Server, -1, "1.0.0").doc("O(1)", "No effect: acknowledged writes are already on disk.")
        .syntax("[SCHEDULE]").flags(&[Admin, NoScript, NoAsyncLoading]),
    Spec::new("command", Server, -1, "2.8.13").doc("O(N), N commands of the table.", "Describes all commands.")
        .flags(&[Loading, Stale]).acl(&[Category::Connection]).tips(&["nondeterministic_output_order"])
        .traits(&[ChangesNothing]),
    Spec::new("command|count", Server, 2, "2.8.13").doc("O(1)", "How many commands there are.")
        .flags(&[Loading, Stale]).acl(&[Category::Connection]),
    Spec::new("command|docs", Server, -2, "7.0.0").doc("O(N), N commands asked for.", "Documentation of commands.")
        .syntax("[command-name [command-name ...]]").flags(&[Loading, Stale]).acl(&[Category::Connection])
        .tips(&["nondeterministic_output_order"]),
    Spec::new("command|getkeys", Server, -3, "2.8.13").doc("O(N), N words.", "The keys in the words of a command.")
        .syntax("command [arg [arg ...]]").flags(&[Loading, Stale]).acl(&[Category::Connection]),
    Spec::new("command|getkeysandflags", Server, -3, "7.0.0")
        .doc("O(N), N words.", "The keys in the words of a command, and what it does to them.")
        .syntax("command [arg [arg ...]]").flags(&[Loading, Stale]).acl(&[Category::Connection]),
    Spec::new("command|help", Server, 2, "5.0.0").doc("O(1)", "Lists the subcommands.")
        .flags(&[Loading, Stale]).acl(&[Category::Connection]),
    Spec::new("command|info", Server, -2, "2.8.13")
        .doc("O(N), N commands asked for.", "Arity, flags and key positions of commands.")
        .syntax("[command-name [command-name ...]]").flags(&[Loading, Stale]).acl(&[Category::Connection])
        .tips(&["nondeterministic_output_order"]),
    Spec::new("command|list", Server, -2, "7.0.0").doc("O(N), N commands of the table.", "The names of all commands.")
        .syntax("[FILTERBY MODULE name | FILTERBY ACLCAT category | FILTERBY PATTERN pattern]").flags(&[Loading, Stale])
        .acl(&[Category::Connection]).tips(&["nondeterministic_output_order"])
        .patterns_from(2),
    Spec::new("config", Server, -2, "2.0.0").doc("Depends on the subcommand.", "Commands about the server's settings."),
    Spec::new("config|get", Server, -3, "2.0.0").doc("O(N), N settings.", "Settings whose names match patterns.")
        .syntax("parameter [parameter ...]").flags(&[Admin, NoScript, Loading, Stale])
        .patterns_from(2).traits(&[ChangesNothing, Unaudited]),
    Spec::new("config|help", Server, 2, "5.0.0").doc("O(1)", "Lists the subcommands.")
        .flags(&[Loading, Stale]),
    Spec::new("config|resetstat", Server, 2, "2.0.0").doc("O(1)", "Sets the counters that INFO shows back to zero.")
        .flags(&[Admin, NoScript, Loading, Stale]).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .asks(Asks::Repetition).traits(&[NodeWide]),
    Spec::new("config|rewrite", Server, 2, "2.8.0").doc("O(1)", "Refused: Polder never writes its configuration file.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .traits(&[NodeWide]),
    Spec::new("config|set", Server, -4, "2.0.0").doc("O(N), N settings.", "Changes settings while the server runs.")
        .syntax("parameter value [parameter value ...]").flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .asks(Asks::Barrier).traits(&[NodeWide, EveryShard, SpansNamespace, Configures]),
    Spec::new("dbsize", Server, 1, "1.0.0").doc("O(1)", "The exact number of keys in the database.")
        .flags(&[Readonly, Fast]).acl(&[Category::Keyspace]).tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .served_by(ServedBy::AllShards).combine(Combine::Sum).traits(&[EveryShard, SpansNamespace, CoversAllKeys]),
    Spec::new("debug", Server, -2, "1.0.0").doc("Depends on the subcommand.", "Commands for tests of the server.")
        .syntax("subcommand [argument ...]").flags(&[Admin, NoScript, Loading, Stale, Protected]).syscmd(),
    Spec::planned("failover", Server, -1, "6.2.0").flags(&[Admin, NoScript, Stale]),
    Spec::new("flushall", Server, -1, "1.0.0")
        .doc("O(1) at once, O(N) in the background.", "Deletes every key of every database.")
        .syntax("[ASYNC | SYNC]").flags(&[Write]).acl(&[Category::Keyspace, Category::Dangerous])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .served_by(ServedBy::AllShards)
        .traits(&[AuditedAsAdmin, EveryShard, SpansNamespace, CoversAllKeys, OnlyRemoves, FlushesKeys]),
    Spec::new("flushdb", Server, -1, "1.0.0").doc("O(1) at once, O(N) in the background.", "Deletes every key of the database.")
        .syntax("[ASYNC | SYNC]").flags(&[Write]).acl(&[Category::Keyspace, Category::Dangerous])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .served_by(ServedBy::AllShards)
        .traits(&[AuditedAsAdmin, EveryShard, SpansNamespace, CoversAllKeys, OnlyRemoves, FlushesKeys]),
    Spec::new("info", Server, -1, "1.0.0").doc("O(1)", "Facts and counters of this node and of the namespace.")
        .syntax("[section [section ...]]").flags(&[Loading, Stale]).acl(&[Category::Dangerous])
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .asks(Asks::Info).traits(&[ChangesNothing]),
    Spec::new("lastsave", Server, 1, "1.0.0").doc("O(1)", "The current time, because acknowledged writes are on disk.").flags(&[Loading, Stale, Fast]).acl(&[Category::Admin, Category::Dangerous])
        .tips(&["nondeterministic_output"])
        .traits(&[ChangesNothing]),
    Spec::new("latency", Server, -2, "2.8.13").doc("Depends on the subcommand.", "Commands about latency on this node.")
        .traits(&[NodeWide]),
    Spec::new("latency|doctor", Server, 2, "2.8.13").doc("O(N), N samples kept.", "A readable report of the latency samples.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .traits(&[Unaudited]),
    Spec::new("latency|graph", Server, 3, "2.8.13").doc("O(1)", "Draws the samples of an event.")
        .syntax("event").flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .traits(&[Unaudited]),
    Spec::new("latency|help", Server, 2, "2.8.13").doc("O(1)", "Lists the subcommands.")
        .flags(&[Loading, Stale]),
    Spec::new("latency|histogram", Server, -2, "7.0.0").doc("O(N), N commands of the table.", "How long calls of each command took, by powers of two.")
        .syntax("[command [command ...]]").flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .traits(&[Unaudited]),
    Spec::new("latency|history", Server, 3, "2.8.13").doc("O(1)", "The samples of an event.")
        .syntax("event").flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .traits(&[Unaudited]),
    Spec::new("latency|latest", Server, 2, "2.8.13").doc("O(1)", "The newest sample and the longest time of each event.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .traits(&[Unaudited]),
    Spec::new("latency|reset", Server, -2, "2.8.13").doc("O(1)", "Clears the samples of events, or of all.")
        .syntax("[event [event ...]]").flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum"]),
    Spec::new("lolwut", Server, -1, "5.0.0").doc("O(1)", "The server's version.").syntax("[VERSION version]").flags(&[Readonly, Fast]),
    Spec::new("memory", Server, -2, "4.0.0").doc("Depends on the subcommand.", "Commands about the memory that keys take."),
    Spec::new("memory|doctor", Server, 2, "4.0.0").doc("O(1)", "Whether anything about memory needs attention.")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    Spec::new("memory|help", Server, 2, "4.0.0").doc("O(1)", "Lists the subcommands.").flags(&[Loading, Stale]),
    Spec::new("memory|malloc-stats", Server, 2, "4.0.0").doc("O(1)", "Reports that allocator statistics are not supported.")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    Spec::new("memory|purge", Server, 2, "4.0.0").doc("O(1)", "Accepted: the allocator gives memory back by itself.")
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    Spec::new("memory|stats", Server, 2, "4.0.0").doc("O(1)", "What memory is used for, as far as it is known.")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    Spec::new("memory|usage", Server, -3, "4.0.0")
        .doc("O(N), N parts sampled.", "About how many bytes a key and its value take.")
        .syntax("key [SAMPLES count]").flags(&[Readonly]).keys(&[at(2, &[Ro])])
        .served_by(ServedBy::Shard),
    Spec::new("module", Server, -2, "4.0.0").doc("Depends on the subcommand.", "Commands about modules, which are not loaded here."),
    Spec::new("module|help", Server, 2, "5.0.0").doc("O(1)", "Lists the subcommands.").flags(&[Loading, Stale]),
    Spec::new("module|list", Server, 2, "4.0.0").doc("O(1)", "The modules that are loaded: none.").flags(&[Admin, NoScript]).tips(&["nondeterministic_output_order"])
        .traits(&[Unaudited]),
    Spec::planned("module|load", Server, -3, "4.0.0").flags(&[Admin, NoScript, Protected, NoAsyncLoading]),
    Spec::planned("module|loadex", Server, -3, "7.0.0").flags(&[Admin, NoScript, Protected, NoAsyncLoading]),
    Spec::planned("module|unload", Server, 3, "4.0.0").flags(&[Admin, NoScript, Protected, NoAsyncLoading]),
    Spec::new("monitor", Server, 1, "1.0.0").doc("O(N), N connections that monitor, for each command.", "Shows every command of this node's clients as it comes.")
        .flags(&[Admin, NoScript, Loading, Stale])
        .served_by(ServedBy::Deferred).traits(&[IgnoresReplyMode, NeedsConnection]),
    Spec::new("psync", Server, -3, "2.8.0").doc("O(N), N bytes of the namespace.", "Sends a replica the namespace and its changes, or resumes at an offset.")
        .syntax("replicationid offset").flags(&[Admin, NoScript, NoAsyncLoading, NoMulti])
        .traits(&[NeedsConnection, ExportsAllKeys]),
    Spec::new("replconf", Server, -1, "3.0.0").doc("O(1)", "Sets the options of what SYNC and PSYNC send.")
        .syntax("[option value [option value ...]]").flags(&[Admin, NoScript, Loading, Stale, AllowBusy])
        .traits(&[NeedsConnection, Unaudited]),
    Spec::new("replicaof", Server, 3, "5.0.0").doc("O(1)", "NO ONE is accepted: every node is a master already.")
        .syntax("<host port | NO ONE>").flags(&[Admin, NoScript, Stale, NoAsyncLoading]),
    Spec::planned("restore-asking", Server, -4, "3.0.0").flags(&[Write, DenyOom, Asking])
        .acl(&[Category::Keyspace, Category::Dangerous]).keys(&[at(1, &[Ow, Update])]),
    Spec::new("role", Server, 1, "2.8.12").doc("O(1)", "The node's role in replication, and its replicas.")
        .flags(&[NoScript, Loading, Stale, Fast])
        .acl(&[Category::Admin, Category::Dangerous])
        .asks(Asks::Role),
    Spec::new("save", Server, 1, "1.0.0").doc("O(1)", "No effect: acknowledged writes are already on disk.").flags(&[Admin, NoScript, NoAsyncLoading, NoMulti]),
    Spec::planned("shutdown", Server, -1, "1.0.0").flags(&[Admin, NoScript, Loading, Stale, NoMulti, AllowBusy]),
    Spec::new("slaveof", Server, 3, "1.0.0").doc("O(1)", "The old name of REPLICAOF.")
        .syntax("<host port | NO ONE>").flags(&[Admin, NoScript, Stale, NoAsyncLoading]),
    Spec::new("slowlog", Server, -2, "2.2.12").doc("Depends on the subcommand.", "Commands about the commands that took longest."),
    Spec::new("slowlog|get", Server, -2, "2.2.12").doc("O(N), N commands returned.", "The newest slow commands of this node's clients.")
        .syntax("[count]").flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "nondeterministic_output"])
        .traits(&[Unaudited]),
    Spec::new("slowlog|help", Server, 2, "6.2.0").doc("O(1)", "Lists the subcommands.")
        .flags(&[Loading, Stale]),
    Spec::new("slowlog|len", Server, 2, "2.2.12").doc("O(1)", "How many slow commands are kept.")
        .flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"])
        .traits(&[Unaudited]),
    Spec::new("slowlog|reset", Server, 2, "2.2.12").doc("O(N), N commands kept.", "Clears the slow log.")
        .flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    Spec::new("swapdb", Server, 3, "4.0.0").doc("O(1)", "Swaps the contents of two databases.")
        .syntax("index1 index2").flags(&[Write, Fast]).acl(&[Category::Keyspace, Category::Dangerous])
        .served_by(ServedBy::Shard).merging(Merging::MOVES).traits(&[AuditedAsAdmin, SpansNamespace]),
    Spec::new("sync", Server, 1, "1.0.0").doc("O(N), N bytes of the namespace.", "Sends the namespace as an RDB file, and then its changes unless REPLCONF rdb-only is 1.")
        .flags(&[Admin, NoScript, NoAsyncLoading, NoMulti])
        .traits(&[NeedsConnection, ExportsAllKeys]),
    Spec::new("time", Server, 1, "2.6.0").doc("O(1)", "The server's time in seconds and microseconds.")
        .flags(&[Loading, Stale, Fast]).tips(&["nondeterministic_output"])
        .traits(&[AnsweredEarly, ChangesNothing]),
];
