//! Large bodies that count against the memory budget.

use bytes::Bytes;
use node::{LARGE_BYTES, MemoryBudget, Reservation};
use std::sync::Arc;

/// Bytes that count against the memory budget until they are dropped, if they are large.
pub fn counted(bytes: Vec<u8>, budget: &Arc<MemoryBudget>) -> Bytes {
    if bytes.len() < LARGE_BYTES {
        return bytes.into();
    }
    Bytes::from_owner(Counted { _memory: budget.reserve(bytes.len()), bytes })
}

struct Counted {
    bytes: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
