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
//!      heartbeats without round trips, and filter leases for pub/sub. Other bodies are those of 1
//! knd  0 Hello, 31 a fragment of other frames, otherwise the tag of the message
//! flg  bit 0: the body is compressed, as large ones are while the link is slow; all other bits zero
//! CRC  over bytes 0 to 11 and the body as sent
//!
//! compressed body:  ├ size u32 LE of the plain body ┼ LZ4 block ┤
//!
//! Hello body:  ├ "POLDER\r\n" ┼ lowest ver u8 ┼ highest ver u8 ┼ node u64 LE ┼ boot u64 LE ┼ cluster: varint length, UTF-8 ┤
//!              ├ flags u8 ┼ directory u64 LE ┼ founders: varint count, each node u64 LE, directory u64 LE ┤
//!              ├ applies: varint length, JSON ┼ member u8 ┼ version of the map u64 LE ┤
//!              ├ joined u64 LE ┼ life u64 LE ┼ wall clock u64 LE ┼ token: varint length, text ┼ refused u8, unless 0: why ┤
//!              ├ highest level it knows u32 LE ┼ level of the cluster u32 LE ┤
//!              of the last three lines, those are missing behind which nothing is said
//! ```
//!
//! Both ends send a [`Hello`] first and speak the highest version both know ([`Hello::agree`]). Numbers in bodies are
//! LEB128 unless said otherwise; bytes carry their length; lists carry their count; an absent value is a zero byte.
//! Tags are never reused. The encoding of every message is pinned by golden bytes in the tests.
//!
//! What earlier versions do not know would end their links. A field or message that a peer can do without comes with a new version of the
//! protocol, and is left out where an earlier one was agreed ([`encode_for`]). One that has to be
//! understood, is used only at a level of the cluster that says so (`cluster::Feature`). Only work that a later version forwards
//! may be unknown, because it is clients who choose their commands: then the sender is answered.
//!
//! A frame is decoded only when all of it is here and its checksum holds. A length above its limit is refused before a
//! byte of the body is waited for; a frame before the Hello may be no larger than a Hello.

mod auth;
mod clients;
mod coordinate;
mod export;
mod fragment;
mod frame;
mod hello;
mod message;
mod raft;
mod reply;
#[cfg(test)]
mod tests;
mod wire;
mod work;

pub use fragment::{FRAGMENT_BYTES, decode_fragment, encode_fragment, starts_with_fragment};
pub use frame::{FrameError, Link, MAX_BODY_BYTES, OLD_MAX_BODY_BYTES, bytes_wanted};
pub use hello::{DirectoryStatus, Hello, MAX_CLUSTER_ID_BYTES, PROTOCOL_VERSION};
pub use message::{decode, encode_for, encode_into};
