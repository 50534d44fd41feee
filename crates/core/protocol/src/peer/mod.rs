//! Frames between nodes.
//!
//! ```text
//! byte  0   1   2   3   4   5   6   7   8   9  10  11  12  13  14  15  16 …
//!     ├───────┼───┼───┼───┼───────────┼───────────────┼───────────────┼─────────
//!     │ magic │ver│knd│flg│ reserved  │ length u32 LE │ CRC-32C u32 LE│ body
//!     │ 9E 50 │   │   │   │ 00 00 00  │ of the body   │               │
//!
//! ver  version of the protocol between nodes in which the body is encoded; 0 in a Hello, whose layout never changes. 2 adds
//!      measurements to heartbeats. 3 adds read marks to heartbeats and the log index to replies. 4 adds map deltas,
//!      heartbeats without round trips, and filter leases for pub/sub. 5 adds clocks to heartbeats, and announcements of
//!      long scripts. 6 adds the records of data directories, and bundles. Other bodies are those of 1
//! knd  0 Hello, 31 a fragment of other frames, 32 a bundle of messages, otherwise the tag of the message
//! flg  bit 0: the body is compressed, as large ones are while the link is slow; all other bits zero
//! CRC  over bytes 0 to 11 and the body as sent
//!
//! compressed body:  ├ size u32 LE of the plain body ┼ LZ4 block ┤
//!
//! Hello body:  ├ "POLDER\r\n" ┼ lowest ver u8 ┼ highest ver u8 ┼ node u64 LE ┼ boot u64 LE ┼ cluster: varint length, UTF-8 ┤
//!              ├ flags u8 ┼ directory u64 LE ┼ initial members: varint count, each node u64 LE, directory u64 LE ┤
//!              ├ applies: varint length, JSON ┼ member u8 ┼ version of the map u64 LE ┤
//!              ├ joined u64 LE ┼ incarnation u64 LE ┼ wall clock u64 LE ┼ join token: varint length, text ┼ refused u8, unless 0: why ┤
//!              ├ highest supported cluster version u32 LE ┼ cluster version u32 LE ┤
//!              each of the last three lines is omitted if it and all later lines hold only zeros, empty values and the first cluster version
//! ```
//!
//! Both ends send a [`Hello`] first and speak the highest version both know ([`Hello::agree`]). Numbers in bodies are
//! LEB128 unless said otherwise; bytes carry their length; lists carry their count; an absent value is a zero byte.
//! Tags are never reused. The encoding of every message is pinned by golden bytes in the tests.
//!
//! A node closes a link on any field or message that it does not know. An optional addition therefore comes with a new protocol version,
//! and is omitted where an earlier version was agreed ([`encode_for`]). A mandatory addition is used only from the cluster version that
//! introduces it (`cluster::Feature`). Only forwarded work may be unknown to its receiver, because clients choose their commands. The
//! sender then gets a reply.
//!
//! A frame is decoded only when it is complete and its checksum is valid. A length above the limit is refused without waiting for the
//! body. A frame before the Hello may be no larger than a Hello.

mod auth;
mod bundle;
mod clients;
mod coordinate;
mod export;
mod fragment;
mod frame;
mod hello;
mod label;
mod message;
mod raft;
mod reply;
mod successor;
#[cfg(test)]
mod tests;
mod wire;
mod work;

pub use bundle::{Bundle, encode_bundle, takes_bundles};
pub use fragment::{FRAGMENT_BYTES, decode_fragment, encode_fragment, starts_with_fragment};
pub use frame::{FrameError, Link, MAX_BODY_BYTES, OLD_MAX_BODY_BYTES, bytes_wanted};
pub use hello::{DirectoryStatus, Hello, MAX_CLUSTER_ID_BYTES, PROTOCOL_VERSION};
pub use label::{dialler_label, labelled_dialler};
pub use message::{decode, encode_for, encode_into};
