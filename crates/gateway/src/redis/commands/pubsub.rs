//! `PUBLISH` and `PUBSUB`. In a sharded namespace, as in Redis Cluster, `PUBSUB` covers only this node's subscribers.

use super::error;
use crate::context::Context;
use crate::redis::pubsub::Kind;
use cluster::{Layout, NamespaceId, Publication};
use command::{Command, Reply, glob};
use std::collections::BTreeSet;

pub(crate) fn pubsub(namespace: NamespaceId, command: &Command, cx: Context<'_>) -> Reply {
    let (hub, words) = (&cx.gateway.hub, &command.args[2..]);
    let sites = || cx.table.map.listening_sites(namespace).chain([namespace]);
    let names = |kind| BTreeSet::from_iter(sites().flat_map(|site| hub.names(kind, site)));
    let channels = |kind| match words {
        [] | [_] => {
            let wanted = names(kind).into_iter().filter(|name| words.first().is_none_or(|p| glob::matches(p, name)));
            Reply::Array(wanted.map(Reply::Bulk).collect())
        }
        _ => error(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
            String::from_utf8_lossy(&command.args[1])
        )),
    };
    let counts = |kind| {
        let of = |name| Reply::Integer(sites().map(|site| hub.subscribers(kind, site, name) as i64).sum());
        Reply::Array(words.iter().flat_map(|name| [Reply::Bulk(name.clone()), of(name)]).collect())
    };
    match command.spec.name {
        "pubsub|channels" => channels(Kind::Channel),
        "pubsub|numsub" => counts(Kind::Channel),
        "pubsub|numpat" => Reply::Integer(names(Kind::Pattern).len() as i64),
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
    let deliver = |what: &Publication| cx.gateway.publish(what, cx.now) + cx.gateway.hub.remote_receivers(what);
    let mut receivers = deliver(&publication);
    // All subscribers of a shard channel are on the node that leads its slot.
    if !(publication.sharded && layout == Layout::Sharded) {
        for copy in publication.for_other_sites(&cx.table.map) {
            receivers += deliver(&copy);
            for_peers.push(copy);
        }
        for_peers.push(publication);
    }
    Reply::Integer(receivers as i64)
}
