//! Which keys an entry under construction changes, for those who keep copies of them.

use bytes::Bytes;
use command::SessionId;

/// Keys of one entry that are told one by one, in bytes: some 20,000 of usual length. With more, any key may have changed.
const KEYS_BYTES_MAX: usize = 2 << 20;

/// What a key takes besides its own bytes.
const KEY_BYTES: usize = 64;

/// Keys that were changed, each with the session that did it; `None`: any key may have been.
pub type ChangedKeys = Option<Vec<(Bytes, SessionId)>>;

/// See the module.
#[derive(Debug)]
pub(crate) struct Touched {
    pub(crate) keys: ChangedKeys,
    bytes: usize,
    /// On whose behalf the next changes are made; nobody's by default.
    pub(crate) by: SessionId,
}

impl Touched {
    pub(crate) fn new() -> Touched {
        Touched { keys: Some(Vec::new()), bytes: 0, by: SessionId::default() }
    }

    pub(crate) fn note(&mut self, key: &[u8]) {
        let Some(keys) = &mut self.keys else { return };
        if keys.last().is_some_and(|(last, by)| last == key && *by == self.by) {
            return;
        }
        self.bytes += key.len() + KEY_BYTES;
        if self.bytes > KEYS_BYTES_MAX {
            self.keys = None;
        } else {
            keys.push((Bytes::copy_from_slice(key), self.by));
        }
    }

    pub(crate) fn note_all(&mut self) {
        self.keys = None;
    }
}

#[cfg(test)]
mod tests {
    use super::Touched;

    /// How many of `count` keys are told one by one, each of `length` bytes; `None` for any.
    fn told(count: u32, length: usize) -> Option<usize> {
        let mut touched = Touched::new();
        for n in 0..count {
            let mut key = n.to_be_bytes().to_vec();
            key.resize(length, 0);
            touched.note(&key);
            touched.note(&key);
        }
        touched.keys.map(|keys| keys.len())
    }

    #[test]
    fn what_is_told_of_an_entry_is_bounded_in_bytes() {
        assert_eq!(told(16_384, 30), Some(16_384));
        assert_eq!(told(30, 60_000), Some(30));
        assert_eq!(told(40, 60_000), None);
    }
}
