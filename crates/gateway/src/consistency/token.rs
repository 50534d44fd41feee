//! Consistency tokens: a [`Position`] as text that a client carries to another connection or node.
//!
//! ```text
//!   "pt1." base64url( namespace │ generation │ incomplete u8 │ (shard │ index)… │ 12 bytes of HMAC-SHA-256 )
//! ```
//!
//! Numbers are varints. The key is the cluster's identity, which clients do not see. A token grants nothing: the signature only tells a
//! token of this cluster from an edited or a foreign one.

use super::Position;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster::NamespaceId;
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};

const PREFIX: &str = "pt1.";
const SIGNATURE_BYTES: usize = 12;
/// Keeps a token short enough for a cookie. With more shards the token lists none, which costs one leader read per
/// shard.
const SHARDS_MAX: usize = 128;

/// Why a consistency token is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadToken {
    /// Truncated, edited, or from another cluster.
    #[error("this is not a consistency token that this cluster has issued")]
    Invalid,
    /// Issued by this cluster for a different namespace.
    #[error("the consistency token belongs to another namespace")]
    OtherNamespace,
}

impl Position {
    /// The token of this position in `namespace`.
    #[must_use]
    pub fn token(&self, namespace: NamespaceId, key: &[u8]) -> String {
        let floors = if self.floors.len() <= SHARDS_MAX { &self.floors[..] } else { &[] };
        let mut bytes = Vec::new();
        bytes.put_varint(namespace.into());
        bytes.put_varint(self.generation);
        bytes.put_u8(u8::from(self.incomplete || floors.len() < self.floors.len()));
        for (shard, index) in floors {
            bytes.put_varint(shard.0.into());
            bytes.put_varint(*index);
        }
        let signature = access::signature(key, &bytes);
        bytes.extend_from_slice(&signature[..SIGNATURE_BYTES]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Reads a token. Blanks and quotes around it are ignored.
    ///
    /// # Errors
    /// The text is not a token of this cluster and namespace.
    pub fn from_token(token: &[u8], namespace: NamespaceId, key: &[u8]) -> Result<Position, BadToken> {
        let text = std::str::from_utf8(token).map_err(|_| BadToken::Invalid)?.trim().trim_matches(['"', '\'']);
        let bytes =
            text.strip_prefix(PREFIX).and_then(|text| URL_SAFE_NO_PAD.decode(text).ok()).ok_or(BadToken::Invalid)?;
        let (body, signature) = bytes.split_last_chunk::<SIGNATURE_BYTES>().ok_or(BadToken::Invalid)?;
        let difference = access::signature(key, body).iter().zip(signature).fold(0, |bits, (a, b)| bits | (a ^ b));
        if difference != 0 {
            return Err(BadToken::Invalid);
        }
        let (issued_for, position) = decode(Reader::new(body.to_vec().into())).map_err(|_| BadToken::Invalid)?;
        if issued_for == u64::from(namespace) { Ok(position) } else { Err(BadToken::OtherNamespace) }
    }
}

fn decode(mut r: Reader) -> Result<(u64, Position), DecodeError> {
    let (namespace, mut position) = (r.varint()?, Position::default());
    (position.generation, position.incomplete) = (r.varint()?, r.u8()? != 0);
    while r.remaining() > 0 {
        let shard = u32::try_from(r.varint()?).ok().map(ShardId);
        let next = shard.filter(|shard| position.floors.last().is_none_or(|(last, _)| last < shard));
        position.floors.push((next.ok_or(DecodeError::Malformed("shard of a token"))?, r.varint()?));
    }
    Ok((namespace, position))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(shards: u32) -> Position {
        let mut position = Position::default();
        (position.generation, position.floors) = (3, (0..shards).map(|shard| (ShardId(shard), 300)).collect());
        position
    }

    #[test]
    fn only_an_unchanged_token_of_the_same_cluster_and_namespace_is_read() {
        let token = position(2).token(7, b"key");
        assert_eq!(Position::from_token(format!(" \"{token}\"\n").as_bytes(), 7, b"key"), Ok(position(2)));
        assert_eq!(Position::from_token(token.as_bytes(), 8, b"key"), Err(BadToken::OtherNamespace));
        assert_eq!(Position::from_token(token.as_bytes(), 7, b"another cluster"), Err(BadToken::Invalid));
        for at in 0..token.len() {
            let mut edited = token.clone().into_bytes();
            edited[at] = if edited[at] == b'A' { b'B' } else { b'A' };
            assert_eq!(Position::from_token(&edited, 7, b"key"), Err(BadToken::Invalid));
            assert_eq!(Position::from_token(&edited[..at], 7, b"key"), Err(BadToken::Invalid));
        }
    }

    #[test]
    fn a_token_stays_short_and_still_covers_its_session() {
        let token = position(4096).token(7, b"key");
        assert!(token.len() < 64 && Position::from_token(token.as_bytes(), 7, b"key").unwrap().incomplete);
    }
}
