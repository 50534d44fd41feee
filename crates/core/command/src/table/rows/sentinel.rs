//! The part of Sentinel's protocol that clients use.

use crate::table::Spec;
use crate::table::acl::Category::Connection;
use crate::table::flag::Flag::{self, Loading, NoScript, Stale};
use crate::table::group::Group::Server;

/// Not `Admin`, unlike in Redis: applications run these with the user that they use for data.
const FLAGS: &[Flag] = &[NoScript, Loading, Stale];

#[rustfmt::skip] // One command a paragraph reads as a table.
pub(in crate::table) const ROWS: &[Spec] = &[
    Spec::new("sentinel", Server, -2, "2.8.4").doc("Depends on the subcommand.", "Commands for clients that find their server through Sentinel."),
    Spec::new("sentinel|ckquorum", Server, 3, "2.8.4").doc("O(N), N nodes.", "Whether enough replicas are reachable to elect a leader.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|get-master-addr-by-name", Server, 3, "2.8.4").doc("O(1)", "The host and port of the namespace's leader.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|get-primary-addr-by-name", Server, 3, "8.0.0").doc("O(1)", "Valkey's name for GET-MASTER-ADDR-BY-NAME.")
        .syntax("primary-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|help", Server, 2, "6.2.0").doc("O(1)", "Lists the subcommands.").flags(&[Loading, Stale]),
    Spec::new("sentinel|master", Server, 3, "2.8.4").doc("O(N), N nodes.", "Describes the namespace's leader.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|masters", Server, 2, "2.8.4").doc("O(N), N nodes.", "Describes the namespace's leader under each of its names.")
        .flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|myid", Server, 2, "6.2.0").doc("O(1)", "The ID of this node.").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|primaries", Server, 2, "8.0.0").doc("O(N), N nodes.", "Valkey's name for MASTERS.").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|primary", Server, 3, "8.0.0").doc("O(N), N nodes.", "Valkey's name for MASTER.")
        .syntax("primary-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|replicas", Server, 3, "5.0.0").doc("O(N), N nodes.", "Describes the nodes that report the role of a replica.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|sentinels", Server, 3, "2.8.4").doc("O(N), N nodes.", "Describes the other nodes, which all answer as Sentinels.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
    Spec::new("sentinel|slaves", Server, 3, "2.8.0").doc("O(N), N nodes.", "The old name of REPLICAS.")
        .syntax("master-name").flags(FLAGS).acl(&[Connection]),
];
