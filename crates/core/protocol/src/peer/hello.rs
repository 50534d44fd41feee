//! The handshake: the first frame in each direction names the sender, its cluster and its protocol versions.

use super::frame::{Frame, FrameError, Link, decode_frame, encode_frame, other_version};
use bytes::BytesMut;
use cluster::directories::{Ledger, Testimony};
use cluster::{ClusterVersion, Incarnation, NodeRecord, Refused, Token};
use std::collections::BTreeMap;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::{NodeId, WallMs};

/// The latest peer protocol version that this build supports. It rises with optional fields and messages, which `encode_for` omits for
/// earlier versions. A change that every node must understand needs a cluster version instead (`cluster::Feature`).
pub const PROTOCOL_VERSION: u8 = 6;

/// The earliest supported version, for peers that know no later one.
pub(super) const OLDEST_VERSION: u8 = 1;

/// Longest name of a cluster, in bytes.
pub const MAX_CLUSTER_ID_BYTES: usize = 256;

/// The version in the header of a Hello. It is always 0, so that nodes of any version can refuse each other with a reason.
const HELLO_VERSION: u8 = 0;

/// The kind of a Hello.
const HELLO_KIND: u8 = 0;

/// The most initial members that a Hello may list.
const INITIAL_MEMBERS_MAX: usize = 128;

/// Longest body of a Hello, in bytes, with space for fields that later versions may add.
const MAX_HELLO_BYTES: usize = 4096;
const _: () = assert!(
    MAX_HELLO_BYTES >= 1024 + 16 * INITIAL_MEMBERS_MAX + MAX_REFUSAL_BYTES,
    "the founders of the largest cluster fit, and why a node is refused"
);

/// The same for an answer, which may have a ledger with several directories for each node of the largest cluster.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Longest reason for a refusal, in bytes; the rest of it is cut off.
const MAX_REFUSAL_BYTES: usize = 512;

/// How a refusal is marked.
const REFUSED_FOR_NOW: u8 = 1;
const REFUSED_FOR_GOOD: u8 = 2;

const BOOTSTRAPPED: u8 = 1;
const INTACT: u8 = 2;
const ASKS_ONLY: u8 = 4;
const FLAGS: u8 = BOOTSTRAPPED | INTACT | ASKS_ONLY;

/// The status of the sender's data directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DirectoryStatus {
    /// A random ID, drawn when the directory was created, which distinguishes it from a replacement.
    pub directory: u64,
    /// Whether the node belongs to a bootstrapped cluster.
    pub bootstrapped: bool,
    /// Whether none of its replicas is damaged or being rebuilt.
    pub intact: bool,
    /// The directory ID of each initial member, as far as the sender knows.
    pub initial_members: BTreeMap<u64, u64>,
    /// The cluster version, which a joining node must support.
    pub cluster_version: ClusterVersion,
}

impl DirectoryStatus {
    /// Whether the two belong to separately bootstrapped clusters, which may have the same name.
    #[must_use]
    pub fn is_foreign_to(&self, other: &DirectoryStatus) -> bool {
        let cluster_version_max = |directory_status: &DirectoryStatus| {
            directory_status.bootstrapped && !directory_status.initial_members.is_empty()
        };
        cluster_version_max(self) && cluster_version_max(other) && self.initial_members != other.initial_members
    }
}

/// Begins the body of a Hello, because the frame's two magic bytes could match by chance. The line end detects links that translate text.
const SIGNATURE: &[u8; 8] = b"POLDER\r\n";

/// A node's handshake message, sent when a link opens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The lowest version of the protocol it speaks.
    pub min_version: u8,
    /// The highest.
    pub max_version: u8,
    /// The cluster it belongs to.
    pub cluster: String,
    /// Which node it is.
    pub node: NodeId,
    /// Chosen at each start of its process: tells a restart from a broken link.
    pub boot: u64,
    /// The status of its data directory.
    pub directory_status: DirectoryStatus,
    /// The sender only wants the answering Hello, and then closes the connection. That close is no sign of failure.
    pub asks_only: bool,
    /// The sender's node record, with its addresses, if it asks to join the cluster.
    pub applies: Option<NodeRecord>,
    /// In an answer: whether the receiver is a member, according to the sender's cluster map.
    pub member: bool,
    /// The version of that map; 0 where there is none yet.
    pub map_version: u64,
    /// With `boot` and the directory, identifies the sender's `Incarnation`.
    pub joined: u64,
    /// The number of that incarnation.
    pub incarnation_number: u64,
    /// The sender's wall clock; 0 if omitted.
    pub wall: WallMs,
    /// The join token of a sender that asks to join.
    pub token: Option<Token>,
    /// In an answer: why the sender refuses the receiver.
    pub refused: Option<Refused>,
    /// The highest cluster version that the sender supports.
    pub cluster_version_max: ClusterVersion,
    /// Whether the sender judges its data directory by its peers' ledgers, and so wants a `testimony`.
    pub keeps_ledger: bool,
    /// In an answer to such a sender: the ledger of a node with data.
    pub testimony: Option<Box<Testimony>>,
    /// Whether a member that only asks wants the cluster map after the answer.
    pub wants_map: bool,
}

impl Hello {
    /// This build's Hello for `node` of `cluster`, with an empty directory status.
    #[must_use]
    pub fn new(cluster: String, node: NodeId, boot: u64) -> Hello {
        let directory_status = DirectoryStatus::default();
        Hello {
            min_version: OLDEST_VERSION,
            max_version: PROTOCOL_VERSION,
            cluster,
            node,
            boot,
            directory_status,
            asks_only: false,
            applies: None,
            member: false,
            map_version: 0,
            joined: 0,
            incarnation_number: 0,
            wall: WallMs(0),
            token: None,
            refused: None,
            cluster_version_max: ClusterVersion::LATEST,
            keeps_ledger: false,
            testimony: None,
            wants_map: false,
        }
    }

    /// The sender's incarnation.
    #[must_use]
    pub fn incarnation_number(&self) -> Incarnation {
        Incarnation {
            boot: self.boot,
            directory: self.directory_status.directory,
            joined: self.joined,
            number: self.incarnation_number,
            keeps_ledger: self.keeps_ledger,
        }
    }

    /// Whether any field from `joined` to `refused` is set.
    fn sends_incarnation(&self) -> bool {
        let Hello { joined, incarnation_number, wall, token, refused, .. } = self;
        *joined != 0 || *incarnation_number != 0 || wall.0 != 0 || token.is_some() || refused.is_some()
    }

    /// Whether the cluster versions must be sent.
    fn sends_versions(&self) -> bool {
        let are_first = self.cluster_version_max.is_first() && self.directory_status.cluster_version.is_first();
        !are_first || self.sends_ledger()
    }

    /// Whether `keeps_ledger` and `testimony` must be sent.
    fn sends_ledger(&self) -> bool {
        self.keeps_ledger || self.testimony.is_some() || self.wants_map
    }

    /// Appends the frame to `out`.
    ///
    /// # Errors
    /// `TooLarge` when the cluster's name or the list of initial members is too long; `out` is then unchanged.
    pub fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), FrameError> {
        if self.cluster.len() > MAX_CLUSTER_ID_BYTES {
            return Err(FrameError::TooLarge(self.cluster.len()));
        }
        if self.directory_status.initial_members.len() > INITIAL_MEMBERS_MAX {
            return Err(FrameError::TooLarge(self.directory_status.initial_members.len()));
        }
        encode_frame(out, HELLO_VERSION, HELLO_KIND, Link::Slow, |body| {
            body.extend_from_slice(SIGNATURE);
            body.put_u8(self.min_version);
            body.put_u8(self.max_version);
            body.put_u64(self.node.0);
            body.put_u64(self.boot);
            body.put_bytes(self.cluster.as_bytes());
            let DirectoryStatus { directory, bootstrapped, intact, initial_members, cluster_version } =
                &self.directory_status;
            let flag = |set: bool, bit: u8| if set { bit } else { 0 };
            body.put_u8(flag(*bootstrapped, BOOTSTRAPPED) | flag(*intact, INTACT) | flag(self.asks_only, ASKS_ONLY));
            body.put_u64(*directory);
            body.put_varint(initial_members.len() as u64);
            for (node, directory) in initial_members {
                body.put_u64(*node);
                body.put_u64(*directory);
            }
            // Earlier versions read up to here.
            if self.applies.is_some() || self.map_version > 0 || self.sends_incarnation() || self.sends_versions() {
                body.put_bytes(&self.applies.as_ref().map(NodeRecord::to_json).unwrap_or_default());
                body.put_u8(u8::from(self.member));
                body.put_u64(self.map_version);
            }
            // Some later versions read up to here.
            if self.sends_incarnation() || self.sends_versions() {
                body.put_u64(self.joined);
                body.put_u64(self.incarnation_number);
                body.put_u64(self.wall.0);
                body.put_bytes(self.token.as_ref().map(Token::to_string).unwrap_or_default().as_bytes());
                put_refusal(body, self.refused.as_ref());
            }
            if self.sends_versions() {
                body.put_u32(self.cluster_version_max.0);
                body.put_u32(cluster_version.0);
            }
            if self.sends_ledger() {
                body.put_u8(u8::from(self.keeps_ledger));
                put_testimony(body, self.testimony.as_deref());
            }
            if self.wants_map {
                body.put_u8(1);
            }
        })
    }

    /// The Hello that begins `buffer`, whose bytes are taken out; `None` when more bytes are needed.
    ///
    /// # Errors
    /// The peer is not a Polder node, or its first frame is not a Hello.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<Hello>, FrameError> {
        Hello::decode_within(buffer, MAX_HELLO_BYTES)
    }

    /// The same for the answer to this Hello, which may be much longer.
    ///
    /// # Errors
    /// As for `decode`.
    pub fn decode_answer(&self, buffer: &mut BytesMut) -> Result<Option<Hello>, FrameError> {
        Hello::decode_within(buffer, if self.keeps_ledger { MAX_ANSWER_BYTES } else { MAX_HELLO_BYTES })
    }

    fn decode_within(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Hello>, FrameError> {
        let Some(Frame { kind, body, .. }) = decode_frame(buffer, HELLO_VERSION..=HELLO_VERSION, bytes_max)? else {
            return Ok(None);
        };
        if kind != HELLO_KIND {
            return Err(FrameError::UnexpectedKind(kind));
        }
        let mut r = Reader::new(body);
        if r.take(SIGNATURE.len()).ok().as_deref() != Some(SIGNATURE) {
            return Err(FrameError::Garbage);
        }
        read_fields(&mut r).map(Some).map_err(|error| FrameError::Malformed { kind, error })
    }

    /// The protocol version to use with the peer that sent `theirs`.
    ///
    /// # Errors
    /// `OtherCluster` or `OtherVersion`: the link is to be closed.
    pub fn agree(&self, theirs: &Hello) -> Result<u8, FrameError> {
        if self.cluster != theirs.cluster {
            return Err(FrameError::OtherCluster { theirs: theirs.cluster.clone(), ours: self.cluster.clone() });
        }
        let version = self.max_version.min(theirs.max_version);
        if version < self.min_version.max(theirs.min_version) {
            return Err(other_version(theirs.min_version, theirs.max_version));
        }
        Ok(version)
    }
}

fn put_refusal(body: &mut Vec<u8>, refused: Option<&Refused>) {
    let Some(Refused { is_final, why }) = refused else { return body.put_u8(0) };
    body.put_u8(if *is_final { REFUSED_FOR_GOOD } else { REFUSED_FOR_NOW });
    let end = why.floor_char_boundary(MAX_REFUSAL_BYTES);
    body.put_bytes(&why.as_bytes()[..end]);
}

fn read_refusal(r: &mut Reader) -> Result<Option<Refused>, DecodeError> {
    let mark = r.u8()?;
    if mark == 0 {
        return Ok(None);
    }
    // It is for logs and terminals.
    let why = String::from_utf8_lossy(&r.bytes()?).replace(|c: char| c.is_control(), " ");
    Ok(Some(Refused { is_final: mark == REFUSED_FOR_GOOD, why }))
}

fn put_testimony(body: &mut Vec<u8>, testimony: Option<&Testimony>) {
    body.put_u64(testimony.map_or(0, |testimony| testimony.joined));
    body.put_bytes(&testimony.map(|testimony| testimony.ledger.to_json()).unwrap_or_default());
}

fn read_testimony(r: &mut Reader) -> Result<Option<Box<Testimony>>, DecodeError> {
    let (joined, json) = (r.u64()?, r.bytes()?);
    if json.is_empty() {
        return Ok(None);
    }
    let ledger = Ledger::from_json(&json).map_err(|_| DecodeError::Malformed("ledger"))?;
    Ok(Some(Box::new(Testimony { ledger, joined })))
}

fn read_token(r: &mut Reader) -> Result<Option<Token>, DecodeError> {
    let text = r.bytes()?;
    if text.is_empty() {
        return Ok(None);
    }
    let token = std::str::from_utf8(&text).ok().and_then(Token::parse);
    token.map(Some).ok_or(DecodeError::Malformed("token"))
}

/// The fields after the signature. Trailing bytes are allowed, because a later version may add fields.
fn read_fields(r: &mut Reader) -> Result<Hello, DecodeError> {
    let (min_version, max_version) = (r.u8()?, r.u8()?);
    let (node, boot) = (NodeId(r.u64()?), r.u64()?);
    let cluster = r.bytes()?;
    if cluster.len() > MAX_CLUSTER_ID_BYTES {
        return Err(DecodeError::Malformed("name of the cluster is too long"));
    }
    let cluster = String::from_utf8(cluster.into()).map_err(|_| DecodeError::Malformed("name of the cluster"))?;
    if node == NodeId(0) || min_version > max_version {
        return Err(DecodeError::Malformed("node or versions"));
    }
    let flags = r.u8()?;
    if flags & !FLAGS != 0 {
        return Err(DecodeError::Malformed("flags of a Hello"));
    }
    let directory = r.u64()?;
    let count = r.varint()?;
    if count > INITIAL_MEMBERS_MAX as u64 {
        return Err(DecodeError::Malformed("too many initial members"));
    }
    let initial_members = (0..count).map(|_| Ok((r.u64()?, r.u64()?))).collect::<Result<_, DecodeError>>()?;
    let (bootstrapped, intact) = (flags & BOOTSTRAPPED != 0, flags & INTACT != 0);
    let directory_status =
        DirectoryStatus { directory, bootstrapped, intact, initial_members, cluster_version: ClusterVersion::FIRST };
    let mut hello = Hello {
        min_version,
        max_version,
        directory_status,
        cluster_version_max: ClusterVersion::FIRST,
        ..Hello::new(cluster, node, boot)
    };
    hello.asks_only = flags & ASKS_ONLY != 0;
    if r.remaining() > 0 {
        let record = r.bytes()?;
        let malformed = |_| DecodeError::Malformed("record of a node");
        hello.applies = (!record.is_empty()).then(|| NodeRecord::from_json(&record)).transpose().map_err(malformed)?;
        hello.member = r.u8()? != 0;
        hello.map_version = r.u64()?;
    }
    if r.remaining() > 0 {
        (hello.joined, hello.incarnation_number, hello.wall) = (r.u64()?, r.u64()?, WallMs(r.u64()?));
        (hello.token, hello.refused) = (read_token(r)?, read_refusal(r)?);
    }
    if r.remaining() > 0 {
        (hello.cluster_version_max, hello.directory_status.cluster_version) =
            (ClusterVersion(r.u32()?), ClusterVersion(r.u32()?));
    }
    if r.remaining() > 0 {
        (hello.keeps_ledger, hello.testimony) = (r.u8()? != 0, read_testimony(r)?);
    }
    hello.wants_map = r.remaining() > 0 && r.u8()? != 0;
    Ok(hello)
}
