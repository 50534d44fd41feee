//! A puncturable key tree (Goldreich, Goldwasser and Micali).
//!
//! A child's secret is the SHA-256 of its parent's secret and one bit, and the leaf at a subject's 64-bit ID is that subject's key. The
//! tree stores only the roots of disjoint subtrees. Shredding replaces the root above a leaf by the siblings along the path to it, from
//! which the leaf cannot be derived, and gives the leaf a new random secret.

use bytes::Bytes;
use encryption::{DataKey, KeyId, SECRET_BYTES};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use std::collections::BTreeMap;
use stdx::WallMs;
use stdx::codec::{DecodeError, Put, Reader};

/// Random bytes.
pub type Secret = [u8; SECRET_BYTES];

const LEAF_DEPTH: u8 = 64;

/// The place of a subject's key in the tree.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SubjectId(pub u64);

impl SubjectId {
    /// Stands in for an owner that could not be determined. Every erasure destroys its key.
    pub const UNKNOWN: SubjectId = SubjectId(0);
}

#[derive(Clone)]
struct Node {
    depth: u8,
    /// How often the leaf was shredded, and when last. Both are 0 in inner nodes.
    generation: u32,
    shredded: WallMs,
    secret: Secret,
}

impl Node {
    fn child(&self, bit: bool) -> Node {
        let mut input = [u8::from(bit); SECRET_BYTES + 1];
        input[..SECRET_BYTES].copy_from_slice(&self.secret);
        let secret = digest(&SHA256, &input).as_ref().try_into().expect("a secret is as long as a digest");
        Node { depth: self.depth + 1, secret, ..*self }
    }

    /// The bit of an ID that chooses between its children.
    fn mask(&self) -> u64 {
        1 << (LEAF_DEPTH - 1 - self.depth)
    }
}

/// The keys of a range of IDs. Callers pass only IDs of that range.
#[derive(Clone)]
pub struct Tree {
    /// The roots, by their lowest ID.
    nodes: BTreeMap<u64, Node>,
}

impl Tree {
    /// The tree of the IDs that share their first `depth` bits with `first`.
    pub fn new(first: u64, depth: u8, secret: Secret) -> Tree {
        Tree { nodes: [(first, Node { depth, generation: 0, shredded: WallMs(0), secret })].into() }
    }

    fn root_of(&self, id: SubjectId) -> (u64, &Node) {
        let (first, node) = self.nodes.range(..=id.0).next_back().expect("a tree has a root at its lowest ID");
        (*first, node)
    }

    /// A subject's key. Its ID is its generation.
    pub fn key(&self, id: SubjectId) -> DataKey {
        let mut node = self.root_of(id).1.clone();
        while node.depth < LEAF_DEPTH {
            node = node.child(id.0 & node.mask() != 0);
        }
        DataKey::new(KeyId(node.generation), node.secret)
    }

    /// When a subject's key was last destroyed.
    pub fn shredded(&self, id: SubjectId) -> Option<WallMs> {
        Some(self.root_of(id).1).filter(|node| node.generation > 0).map(|node| node.shredded)
    }

    /// Destroys a subject's key, and makes `fresh` its next one.
    pub fn shred(&mut self, id: SubjectId, fresh: Secret, now: WallMs) {
        let (mut first, root) = self.root_of(id);
        let mut node = root.clone();
        while node.depth < LEAF_DEPTH {
            let (mask, bit) = (node.mask(), id.0 & node.mask() != 0);
            self.nodes.insert(if bit { first } else { first | mask }, node.child(!bit));
            (first, node) = (first | (id.0 & mask), node.child(bit));
        }
        let (generation, shredded) = (node.generation.saturating_add(1), now.max(node.shredded));
        self.nodes.insert(id.0, Node { depth: LEAF_DEPTH, generation, shredded, secret: fresh });
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (first, node) in &self.nodes {
            out.put_u64(*first);
            out.put_u8(node.depth);
            out.put_varint(node.generation.into());
            out.put_varint(node.shredded.0);
            out.extend(node.secret);
        }
        let checksum = digest(&SHA256, &out);
        out.extend(checksum.as_ref());
        out.into()
    }

    /// Reads the tree whose lowest ID is `first`.
    pub fn decode(first: u64, bytes: Bytes) -> Result<Tree, DecodeError> {
        let body = bytes.slice(..bytes.len().saturating_sub(SHA256_OUTPUT_LEN));
        if *digest(&SHA256, &body).as_ref() != bytes[body.len()..] {
            return Err(DecodeError::Malformed("checksum"));
        }
        let (mut r, mut nodes) = (Reader::new(body), BTreeMap::new());
        while r.remaining() > 0 {
            let (at, depth) = (r.u64()?, r.u8()?);
            let generation = u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("a generation"))?;
            let shredded = WallMs(r.varint()?);
            let secret = r.take(SECRET_BYTES)?[..].try_into().expect("as many bytes as a secret has");
            nodes.insert(at, Node { depth, generation, shredded, secret });
        }
        let is_own = nodes.keys().next() == Some(&first);
        is_own.then_some(Tree { nodes }).ok_or(DecodeError::Malformed("the keys of another bucket"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Rng;

    #[test]
    fn shredding_changes_one_key_and_keeps_no_ancestor_of_it() {
        let (mut tree, mut rng) = (Tree::new(0, 0, [1; 32]), Rng::new(1));
        let ids: Vec<_> =
            [0, 1, 2, u64::MAX].into_iter().chain((0..20).map(|_| rng.next_u64())).map(SubjectId).collect();
        for (round, erased) in (2..).zip(ids.iter().chain(&ids[..2])) {
            let before = tree.clone();
            tree.shred(*erased, [round; 32], WallMs(round.into()));
            tree = Tree::decode(0, tree.encode()).unwrap();
            for id in &ids {
                assert_eq!(tree.key(*id).secret() == before.key(*id).secret(), id != erased);
            }
            assert_eq!(tree.key(*erased).id.0, before.key(*erased).id.0 + 1);
            assert_eq!(tree.shredded(*erased), Some(WallMs(round.into())));
            let mut ancestor = before.root_of(*erased).1.clone();
            loop {
                assert!(tree.nodes.values().all(|node| node.secret != ancestor.secret));
                if ancestor.depth == LEAF_DEPTH {
                    break;
                }
                ancestor = ancestor.child(erased.0 & ancestor.mask() != 0);
            }
        }
    }

    #[test]
    fn golden_bytes() {
        let tree = Tree::new(1 << 63, 63, [7; 32]);
        let bytes = tree.encode();
        assert_eq!(bytes[..43], [&[0, 0, 0, 0, 0, 0, 0, 0x80, 63, 0, 0][..], &[7; 32]].concat());
        let right = digest(&SHA256, &[&[7; 32][..], &[1]].concat());
        assert_eq!(tree.key(SubjectId(1 << 63 | 1)).secret(), right.as_ref());
        assert!((0..bytes.len()).all(|cut| Tree::decode(1 << 63, bytes.slice(..cut)).is_err()));
        assert!(Tree::decode(0, bytes).is_err());
    }
}
