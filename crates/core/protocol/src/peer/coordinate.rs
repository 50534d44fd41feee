//! Requests to an etcd namespace: a tag for the kind, then the message of etcd's API as protobuf.

use super::wire::Wire;
use bytes::Bytes;
use command::{Auth, Caller, Coordinate, Grants};
use prost::Message;
use std::sync::Arc;
use stdx::codec::{DecodeError, Put, Reader};

const RANGE: u8 = 1;
const PUT: u8 = 2;
const DELETE_RANGE: u8 = 3;
const TXN: u8 = 4;
const COMPACT: u8 = 5;
const LEASE_GRANT: u8 = 6;
const LEASE_REVOKE: u8 = 7;
const LEASE_RENEW: u8 = 8;
const LEASE_TIME_TO_LIVE: u8 = 9;
const LEASE_LEASES: u8 = 10;
const EVENTS: u8 = 11;
const HASH_KV: u8 = 12;
const STATUS: u8 = 13;
const AUTH: u8 = 14;
const AS: u8 = 15;
const OUTLINE: u8 = 16;
const PAGE: u8 = 17;
const BOUNDED_EVENTS: u8 = 18;
const GRANTED: u8 = 19;
const OVER_QUOTA: u8 = 20;
const IMPORT: u8 = 21;

impl Wire for Coordinate {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Coordinate::Range { request, page_bytes } => {
                put_message(RANGE, request, out);
                page_bytes.put(out);
            }
            Coordinate::Put(request) => put_message(PUT, request, out),
            Coordinate::DeleteRange(request) => put_message(DELETE_RANGE, request, out),
            Coordinate::Txn(request) => put_message(TXN, request, out),
            Coordinate::Compact(request) => put_message(COMPACT, request, out),
            Coordinate::Import(request) => put_message(IMPORT, &**request, out),
            Coordinate::LeaseGrant(request) => put_message(LEASE_GRANT, request, out),
            Coordinate::LeaseRevoke(request) => put_message(LEASE_REVOKE, request, out),
            Coordinate::LeaseRenew(id) => {
                out.put_u8(LEASE_RENEW);
                id.put(out);
            }
            Coordinate::LeaseTimeToLive(request) => put_message(LEASE_TIME_TO_LIVE, request, out),
            Coordinate::LeaseLeases => out.put_u8(LEASE_LEASES),
            Coordinate::Events { after, max_bytes, wait_ms, inline_bytes } => {
                out.put_u8(if inline_bytes.is_some() { BOUNDED_EVENTS } else { EVENTS });
                (*after, *max_bytes, *wait_ms).put(out);
                inline_bytes.iter().for_each(|bytes| bytes.put(out));
            }
            Coordinate::HashKv(request) => put_message(HASH_KV, request, out),
            Coordinate::Status => out.put_u8(STATUS),
            Coordinate::Auth(request) => {
                out.put_u8(AUTH);
                request.put(out);
            }
            Coordinate::Page(request) => put_message(PAGE, &**request, out),
            Coordinate::Outline { inline_bytes, work } => {
                out.put_u8(OUTLINE);
                inline_bytes.put(out);
                work.put(out);
            }
            Coordinate::As { caller: Caller::Token(token), work } => {
                out.put_u8(AS);
                token.put(out);
                work.put(out);
            }
            Coordinate::As { caller: Caller::OverQuota { is_root }, work } => {
                out.put_u8(OVER_QUOTA);
                is_root.put(out);
                work.put(out);
            }
            Coordinate::As { caller: Caller::Granted(grants), work } => {
                out.put_u8(GRANTED);
                grants.is_root.put(out);
                grants.permissions.put(out);
                work.put(out);
            }
        }
    }

    fn read(r: &mut Reader) -> Result<Coordinate, DecodeError> {
        let caller = match r.u8()? {
            AS => Caller::Token(r.bytes()?),
            GRANTED => Caller::Granted(Arc::new(Grants { is_root: Wire::read(r)?, permissions: Wire::read(r)? })),
            OVER_QUOTA => Caller::OverQuota { is_root: Wire::read(r)? },
            kind => return read_outline(kind, r),
        };
        let kind = r.u8()?;
        Ok(Coordinate::As { caller, work: Box::new(read_outline(kind, r)?) })
    }
}

/// A request that may be wrapped in an outline.
fn read_outline(kind: u8, r: &mut Reader) -> Result<Coordinate, DecodeError> {
    if kind != OUTLINE {
        return read_kind(kind, r);
    }
    let (inline_bytes, kind) = (u32::read(r)?, r.u8()?);
    Ok(Coordinate::Outline { inline_bytes, work: Box::new(read_kind(kind, r)?) })
}

/// A request without its caller and outline wrappers.
fn read_kind(kind: u8, r: &mut Reader) -> Result<Coordinate, DecodeError> {
    Ok(match kind {
        RANGE => Coordinate::Range { request: message(r)?, page_bytes: u32::read(r)? },
        PUT => Coordinate::Put(message(r)?),
        DELETE_RANGE => Coordinate::DeleteRange(message(r)?),
        TXN => Coordinate::Txn(message(r)?),
        COMPACT => Coordinate::Compact(message(r)?),
        IMPORT => Coordinate::Import(Box::new(message(r)?)),
        LEASE_GRANT => Coordinate::LeaseGrant(message(r)?),
        LEASE_REVOKE => Coordinate::LeaseRevoke(message(r)?),
        LEASE_RENEW => Coordinate::LeaseRenew(i64::read(r)?),
        LEASE_TIME_TO_LIVE => Coordinate::LeaseTimeToLive(message(r)?),
        LEASE_LEASES => Coordinate::LeaseLeases,
        EVENTS | BOUNDED_EVENTS => {
            let (after, max_bytes, wait_ms) = Wire::read(r)?;
            let inline_bytes = (kind == BOUNDED_EVENTS).then(|| u32::read(r)).transpose()?;
            Coordinate::Events { after, max_bytes, wait_ms, inline_bytes }
        }
        HASH_KV => Coordinate::HashKv(message(r)?),
        STATUS => Coordinate::Status,
        PAGE => Coordinate::Page(Box::new(message(r)?)),
        AUTH => Coordinate::Auth(Auth::read(r)?),
        _ => return Err(DecodeError::Malformed("kind of request to a coordination keyspace")),
    })
}

fn put_message(kind: u8, message: &impl Message, out: &mut Vec<u8>) {
    out.put_u8(kind);
    Bytes::from(message.encode_to_vec()).put(out);
}

fn message<T: Message + Default>(r: &mut Reader) -> Result<T, DecodeError> {
    T::decode(r.bytes()?).map_err(|_| DecodeError::Malformed("message of a coordination keyspace"))
}
