//! Requests to a coordination keyspace: etcd's API without its streams.

use crate::Auth;
use crate::listing::PageRequest;
use bytes::Bytes;
use etcd::authpb::Permission;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, HashKvRequest, ImportRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, TxnRequest,
};
use prost::Message;
use std::sync::Arc;

/// One request. The answer is the response message of etcd's API, encoded, as [`Reply::Bulk`](crate::Reply::Bulk), with nothing but the
/// revision in its header; a refusal is the text of an [`etcd::Error`] as [`Reply::Error`](crate::Reply::Error).
#[derive(Clone, PartialEq, Debug)]
pub enum Coordinate {
    /// Keys and values.
    Range {
        /// Which.
        request: RangeRequest,
        /// 0: all of them or a refusal. Else the answer ends after about so many bytes or at its limit, with `more` set, and counts what it passed; the
        /// rest begins behind its last key at the revision in its header. Keys in an order of their own are never paged.
        page_bytes: u32,
    },
    /// Set a key.
    Put(PutRequest),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest),
    /// Compare, and do one thing or another, at once.
    Txn(TxnRequest),
    /// Forget what was before a revision.
    Compact(CompactionRequest),
    /// Write keys with the revisions that they had in another store. Needs cluster version 26.
    Import(Box<ImportRequest>),
    /// Make a lease.
    LeaseGrant(LeaseGrantRequest),
    /// End a lease and delete its keys.
    LeaseRevoke(LeaseRevokeRequest),
    /// Give the lease with this number its whole time again (`LeaseKeepAlive`).
    LeaseRenew(i64),
    /// How long a lease has, and which keys.
    LeaseTimeToLive(LeaseTimeToLiveRequest),
    /// All leases.
    LeaseLeases,
    /// What changed: a `WatchResponse` with the events of whole revisions. Any replica answers it from what it has applied.
    Events {
        /// The last revision that is known already.
        after: i64,
        /// Bytes after which it ends with the revision at hand.
        max_bytes: u32,
        /// How long to wait for something, in milliseconds. Then the answer has no events, and its header says how far there are none.
        wait_ms: u32,
        /// Beyond this size, events leave out their previous values. `None`: as many as a reply can hold.
        inline_bytes: Option<u32>,
    },
    /// A checksum of all keys at a revision, as this replica has them.
    HashKv(HashKvRequest),
    /// Size and revision, as this replica has them.
    Status,
    /// Users, roles, and who may do what.
    Auth(Auth),
    /// A page of a list that an [`Outline`](Coordinate::Outline) left out. It needs no user: the outline was authorised.
    Page(Box<PageRequest>),
    /// A range, deletion or transaction whose answer may leave out large lists of keys; see [`listing`](crate::listing).
    /// The sender has checked a read-only transaction against the configured limits, so any replica may answer it.
    Outline {
        /// The bytes of keys and values that the answer itself may hold.
        inline_bytes: u32,
        /// The request; neither this again nor [`As`](Coordinate::As).
        work: Box<Coordinate>,
    },
    /// Any of the others on behalf of a user. Without this a client is nobody.
    As {
        /// Who asks.
        caller: Caller,
        /// What it asks; never this again.
        work: Box<Coordinate>,
    },
}

/// The user behind a request.
#[derive(Clone, PartialEq, Debug)]
pub enum Caller {
    /// A user of the keyspace, with the auth token from its login.
    Token(Bytes),
    /// A user of the cluster, whom the gateway has authenticated. Needs cluster version 17.
    Granted(Arc<Grants>),
    /// A node, with a bounded write that must pass the keyspace's quota, such as the result of a health check. Needs cluster
    /// version 25.
    OverQuota {
        /// Whether it acts as root. Otherwise it is anonymous.
        is_root: bool,
    },
}

/// What a user may do in one keyspace.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Grants {
    /// It has etcd's role `root`.
    pub is_root: bool,
    /// The ranges that it may read or write.
    pub permissions: Vec<Permission>,
}

impl Coordinate {
    /// The user, if there is one, and what is asked.
    #[must_use]
    pub fn asked(&self) -> (Option<&Caller>, &Coordinate) {
        match self {
            Coordinate::As { caller, work } => (Some(caller), work.asked().1),
            Coordinate::Outline { work, .. } => (None, work),
            work => (None, work),
        }
    }

    /// The `inline_bytes` of an outline.
    #[must_use]
    pub fn inline_bytes(&self) -> Option<u32> {
        match self {
            Coordinate::As { work, .. } => work.inline_bytes(),
            Coordinate::Outline { inline_bytes, .. } => Some(*inline_bytes),
            _ => None,
        }
    }

    /// Whether it changes nothing, so that carrying it out twice is the same as once. Renewing a lease twice is, too.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Coordinate::Txn(request) => reads(request),
            Coordinate::Auth(request) => request.is_read(),
            Coordinate::As { work, .. } | Coordinate::Outline { work, .. } => work.is_read(),
            Coordinate::Range { .. }
            | Coordinate::Page(_)
            | Coordinate::LeaseRenew(_)
            | Coordinate::LeaseTimeToLive(_)
            | Coordinate::LeaseLeases
            | Coordinate::Events { .. }
            | Coordinate::HashKv(_)
            | Coordinate::Status => true,
            Coordinate::Put(_)
            | Coordinate::DeleteRange(_)
            | Coordinate::Compact(_)
            | Coordinate::Import(_)
            | Coordinate::LeaseGrant(_)
            | Coordinate::LeaseRevoke(_) => false,
        }
    }

    /// Whether it may add to what the keyspace holds.
    #[must_use]
    pub fn adds(&self) -> bool {
        match self {
            Coordinate::Put(_) | Coordinate::Import(_) | Coordinate::LeaseGrant(_) => true,
            Coordinate::Txn(request) => puts(request),
            Coordinate::Auth(request) => request.adds(),
            Coordinate::As { work, .. } | Coordinate::Outline { work, .. } => work.adds(),
            _ => false,
        }
    }

    /// Whether it names a range of keys, of which nobody knows beforehand how many there are.
    #[must_use]
    pub fn walks(&self) -> bool {
        match self.asked().1 {
            Coordinate::Range { request, .. } => !request.range_end.is_empty(),
            Coordinate::DeleteRange(request) => !request.range_end.is_empty(),
            Coordinate::Txn(request) => walks(request),
            // It deletes history.
            Coordinate::Import(_) => true,
            Coordinate::Page(request) => !request.listing.range.range_end.is_empty(),
            _ => false,
        }
    }

    /// The size of the request as it is encoded, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Coordinate::Range { request, .. } => request.encoded_len(),
            Coordinate::Put(request) => request.encoded_len(),
            Coordinate::DeleteRange(request) => request.encoded_len(),
            Coordinate::Txn(request) => request.encoded_len(),
            // Without the revisions, so that a key of the largest size fits.
            Coordinate::Import(request) => {
                let versions = request.changes.iter().filter_map(|change| change.kv.as_ref());
                let leases = request.leases.iter().map(Message::encoded_len);
                versions.map(|kv| kv.key.len() + kv.value.len()).chain(leases).sum()
            }
            Coordinate::Auth(request) => request.size_bytes(),
            Coordinate::As { work, .. } | Coordinate::Outline { work, .. } => work.size_bytes(),
            _ => 0,
        }
    }
}

fn reads(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) | None => true,
        Some(Request::RequestTxn(request)) => reads(request),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
    })
}

fn walks(request: &TxnRequest) -> bool {
    request.compare.iter().any(|compare| !compare.range_end.is_empty())
        || request.success.iter().chain(&request.failure).any(|op| match &op.request {
            Some(Request::RequestRange(request)) => !request.range_end.is_empty(),
            Some(Request::RequestDeleteRange(request)) => !request.range_end.is_empty(),
            Some(Request::RequestTxn(request)) => walks(request),
            Some(Request::RequestPut(_)) | None => false,
        })
}

fn puts(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(request)) => puts(request),
        _ => false,
    })
}
