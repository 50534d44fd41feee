//! `PUBLISH` and `PUBSUB`. In a sharded namespace, as in Redis Cluster, `PUBSUB` covers only this node's subscribers.

use super::error;
use crate::context::Context;
use crate::redis::pubsub::Kind;
use cluster::{Layout, NamespaceId, Publication};
use command::{Command, Reply, glob};

pub(crate) fn pubsub(namespace: NamespaceId, command: &Command, cx: Context<'_>) -> Reply {
    let (hub, words) = (&cx.gateway.hub, &command.args[2..]);
    let channels = |kind| match words {
        [] | [_] => {
            let names = hub.names(kind, namespace);
            let wanted = names.into_iter().filter(|name| words.first().is_none_or(|p| glob::matches(p, name)));
            Reply::Array(wanted.map(Reply::Bulk).collect())
        }
        _ => error(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
            String::from_utf8_lossy(&command.args[1])
        )),
    };
    let counts = |kind| {
        let of = |name| Reply::Integer(hub.subscribers(kind, namespace, name) as i64);
        Reply::Array(words.iter().flat_map(|name| [Reply::Bulk(name.clone()), of(name)]).collect())
    };
    match command.spec.name {
        "pubsub|channels" => channels(Kind::Channel),
        "pubsub|numsub" => counts(Kind::Channel),
        "pubsub|numpat" => Reply::Integer(hub.count(Kind::Pattern, namespace) as i64),
        "pubsub|shardchannels" => channels(Kind::Shard),
        "pubsub|shardnumsub" => counts(Kind::Shard),
        name => error(format!("ERR Polder does not serve '{name}' yet")),
    }
}

/// `PUBLISH` and `SPUBLISH`. Adds the message to `for_peers` if other nodes may have subscribers.
pub(crate) fn publish(
    publication: Publication,
    layout: Layout,
    for_peers: &mut Vec<Publication>,
    cx: Context<'_>,
) -> Reply {
    let receivers = cx.gateway.publish(&publication, cx.now) + cx.gateway.hub.remote_receivers(&publication);
    // All subscribers of a shard channel are on the node that leads its slot.
    if !(publication.sharded && layout == Layout::Sharded) {
        for_peers.push(publication);
    }
    Reply::Integer(receivers as i64)
}
