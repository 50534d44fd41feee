//! Each column lists its commands here, so that a change of a row is a decision.

use crate::Merging;
use crate::table::{Asks, ChannelKind, Channels, Combine, ServedBy, Spec, Trait, specs};
use strum::VariantArray;

/// The names of the selected rows, in alphabetical order.
fn names(is_selected: impl Fn(&Spec) -> bool) -> String {
    let mut names: Vec<_> = specs().iter().filter(|spec| is_selected(spec)).map(|spec| spec.name).collect();
    names.sort_unstable();
    names.join(" ")
}

/// Checks a column: the rows of each listed value, and that all other rows have the default.
fn check<T: PartialEq + std::fmt::Debug>(column: fn(&Spec) -> T, default: T, listed: &[(T, &str)]) {
    for (value, expected) in listed {
        assert_eq!(names(|spec| column(spec) == *value), *expected, "{value:?}");
    }
    let is_unlisted = |value: T| value != default && listed.iter().all(|(known, _)| *known != value);
    assert_eq!(names(|spec| is_unlisted(column(spec))), "");
}

#[rustfmt::skip]
const TRAITS: &[(Trait, &str)] = &[
    (Trait::Help, "acl|help client|help cluster|help command|help config|help function|help latency|help \
        memory|help module|help object|help polder|help pubsub|help script|help sentinel|help \
        slowlog|help xgroup|help xinfo|help"),
    (Trait::RunsInsideMulti, "discard exec multi quit reset watch"),
    (Trait::RunsQueue, "exec"),
    (Trait::NeverQueued, "auth client|reply hello"),
    (Trait::AnsweredEarly, "acl|whoami client|getname client|getredir client|id client|info client|trackinginfo echo ping \
        time wait waitaof"),
    (Trait::SetsCaching, "client|caching"),
    (Trait::SetsTraceContext, "polder|trace"),
    (Trait::AwaitsInFlight, "auth hello polder|lastread polder|token"),
    (Trait::UsesWatches, "discard exec multi reset unwatch watch"),
    (Trait::AllowedWhileSubscribed, "ping quit reset"),
    (Trait::IgnoresReplyMode, "monitor"),
    (Trait::IgnoresPause, "client client|caching client|getname client|getredir client|help client|id client|info \
        client|kill client|list client|no-evict client|no-touch client|pause client|reply client|setinfo \
        client|setname client|tracking client|trackinginfo client|unblock client|unpause"),
    (Trait::ChangesPause, "client|pause client|unpause"),
    (Trait::EndsPushes, "reset"),
    (Trait::SelectsDatabase, "select"),
    (Trait::NeedsConnection, "asking monitor psync readonly readwrite replconf sync wait waitaof"),
    (Trait::NeedsNoConnection, "client|id client|info client|kill client|list client|pause client|unblock client|unpause echo \
        ping polder|site"),
    (Trait::ChangesNothing, "acl|cat acl|genpass acl|getuser acl|list acl|users acl|whoami client|id client|info client|list \
        command command|count command|docs command|getkeys command|getkeysandflags command|help \
        command|info command|list config|get echo info lastsave ping polder|site script|exists time"),
    (Trait::TimeoutFirst, "blmpop bzmpop"),
    (Trait::ManagesUsers, "acl|deluser acl|dryrun acl|getuser acl|list acl|setuser acl|users"),
    (Trait::NodeWide, "config|resetstat config|rewrite config|set latency latency|doctor latency|graph latency|help \
        latency|histogram latency|history latency|latest latency|reset"),
    (Trait::ExportsAllKeys, "psync sync"),
    (Trait::AuditedAsAdmin, "flushall flushdb function|delete function|flush function|kill function|load function|restore \
        script|flush script|kill swapdb"),
    (Trait::Unaudited, "acl|dryrun acl|getuser acl|list acl|log acl|users client|list client|no-evict config|get \
        latency|doctor latency|graph latency|histogram latency|history latency|latest module|list \
        replconf slowlog|get slowlog|len"),
    (Trait::ListsKeys, "keys randomkey scan"),
    (Trait::UnboundedScan, "keys"),
    (Trait::EveryShard, "config|set dbsize flushall flushdb function function|delete function|dump function|flush \
        function|help function|kill function|list function|load function|restore function|stats keys \
        randomkey scan script|exists script|flush script|load"),
    (Trait::SpansNamespace, "config|set dbsize flushall flushdb function|delete function|flush function|load function|restore \
        keys randomkey scan script|flush swapdb"),
    (Trait::CoversAllKeys, "dbsize flushall flushdb keys scan"),
    (Trait::SlotArgument, "cluster|countkeysinslot cluster|getkeysinslot"),
    (Trait::SlotCursor, "scan"),
    (Trait::NeedsOwner, "object|freq object|idletime restore scan script|load"),
    (Trait::BulkWrite, "bitop copy sdiffstore sinterstore sort sunionstore zdiffstore zinterstore zrangestore \
        zunionstore"),
    (Trait::OnlyRemoves, "acl|deluser acl|setuser blmpop blpop brpop bzmpop bzpopmax bzpopmin del delex delifeq flushall \
        flushdb function|delete function|flush getdel hdel hgetdel lmpop lpop lrem ltrim rpop \
        script|flush spop srem unlink xack xackdel xdel xdelex xgroup|delconsumer xgroup|destroy xtrim \
        zmpop zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore"),
    (Trait::KeysByPattern, "sort sort_ro"),
    (Trait::Renames, "rename renamenx"),
    (Trait::NoDeadLetters, "xadd"),
    (Trait::IgnoresValues, "del exists mset msetnx unlink"),
    (Trait::OverwritesString, "mset psetex set setex"),
    (Trait::RandomReply, "hrandfield randomkey srandmember zrandmember"),
    (Trait::ScriptByDigest, "evalsha evalsha_ro script|exists"),
    (Trait::FlushesScripts, "script|flush"),
    (Trait::FlushesKeys, "flushall flushdb"),
    (Trait::Libraries, "function function|delete function|dump function|flush function|help function|kill function|list \
        function|load function|restore function|stats"),
    (Trait::Configures, "config|set"),
    (Trait::NamesItsCells, "del expire pexpire sadd srem unlink zadd zincrby zrem"),
    (Trait::TestsExistence, "exists hexists"),
    (Trait::Increments, "decr decrby hincrby hincrbyfloat incr incrby incrbyfloat zincrby"),
];

#[test]
fn each_trait_has_these_commands() {
    assert_eq!(Vec::from_iter(TRAITS.iter().map(|(listed, _)| *listed)), Trait::VARIANTS);
    for (listed, expected) in TRAITS {
        assert_eq!(names(|spec| spec.has(*listed)), *expected, "{listed:?}");
    }
}

#[test]
fn these_commands_are_not_served_like_their_group() {
    let exception = |spec: &Spec| Some(spec.served_by).filter(|by| *by != ServedBy::of_group(spec.group));
    #[rustfmt::skip]
    let listed = [
        (Some(ServedBy::Shard), "eval eval_ro evalsha evalsha_ro fcall fcall_ro memory|usage swapdb"),
        (Some(ServedBy::AllShards), "dbsize flushall flushdb function|delete function|dump function|flush function|list function|load \
             function|restore function|stats keys randomkey scan script|exists script|flush script|load"),
        (Some(ServedBy::Deferred), "client|pause client|tracking client|unpause monitor psubscribe publish punsubscribe spublish \
             ssubscribe subscribe sunsubscribe unsubscribe"),
        (Some(ServedBy::System), "acl|deluser acl|setuser"),
        (Some(ServedBy::Gateway), "object|help wait waitaof xgroup|help xinfo|help"),
    ];
    check(exception, None, &listed);
    assert_eq!(names(|spec| spec.served_by == ServedBy::Multi), "discard exec multi unwatch watch");
}

#[test]
fn these_commands_combine_the_replies_of_shards() {
    #[rustfmt::skip]
    let listed = [
        (Combine::Concat, "keys"),
        (Combine::Sum, "dbsize"),
        (Combine::Everywhere, "script|exists"),
        (Combine::FirstValue, "function|dump function|list function|load function|stats randomkey script|load"),
    ];
    check(|spec| spec.combine, Combine::Succeeded, &listed);
}

#[test]
fn these_commands_ask_other_nodes() {
    #[rustfmt::skip]
    let listed = [
        (Asks::Clients, "client|kill client|list client|unblock"),
        (Asks::Role, "role"),
        (Asks::Info, "info"),
        (Asks::Progress, "polder|waitsites wait waitaof"),
        (Asks::Redirect, "client|tracking"),
        (Asks::Repetition, "config|resetstat"),
        (Asks::Barrier, "config|set"),
    ];
    check(|spec| spec.asks, Asks::Nothing, &listed);
}

#[test]
fn these_commands_name_channels() {
    #[rustfmt::skip]
    let listed = [
        (Channels::Publish(ChannelKind::Plain), "publish"),
        (Channels::Publish(ChannelKind::Shard), "spublish"),
        (Channels::Subscribe(ChannelKind::Plain), "subscribe"),
        (Channels::Subscribe(ChannelKind::Pattern), "psubscribe"),
        (Channels::Subscribe(ChannelKind::Shard), "ssubscribe"),
        (Channels::Unsubscribe(ChannelKind::Plain), "unsubscribe"),
        (Channels::Unsubscribe(ChannelKind::Pattern), "punsubscribe"),
        (Channels::Unsubscribe(ChannelKind::Shard), "sunsubscribe"),
    ];
    check(|spec| spec.channels, Channels::None, &listed);
}

#[test]
fn these_commands_take_patterns() {
    #[rustfmt::skip]
    let listed = [
        (Some(1), "keys scan"),
        (Some(2), "command|list config|get function|list hscan sscan zscan"),
    ];
    check(|spec| spec.patterns_from, None, &listed);
}

#[test]
fn these_commands_do_not_simply_merge() {
    #[rustfmt::skip]
    let listed = [
        (Merging::Conditional, "delifeq getdel getset hgetdel hsetnx msetnx renamenx setnx smove spop watch zmpop zpopmax \
             zpopmin"),
        (Merging::ConditionalFrom(2), "delex geoadd msetex zadd zincrby"),
        (Merging::ConditionalFrom(3), "expire expireat pexpire pexpireat set"),
        (Merging::EDITS, "append bitfield bitop pfadd pfdebug pfmerge setbit setrange"),
        (Merging::FIELD_TTLS, "hexpire hexpireat hgetex hpersist hpexpire hpexpireat hsetex"),
        (Merging::MOVES, "move swapdb"),
        (Merging::QUEUES, "blmove blmpop blpop brpop brpoplpush linsert lmove lmpop lpop lpush lpushx lrem lset ltrim rpop \
             rpoplpush rpush rpushx xack xackdel xadd xautoclaim xclaim xdel xdelex xgroup|create \
             xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xgroup|setpolicy xreadgroup \
             xsetid xtrim"),
    ];
    check(|spec| spec.merging, Merging::Merges, &listed);
}
