//! CRC-32C (Castagnoli), the checksum of every record on disk and every frame between nodes.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
#[inline]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    append_short(0, bytes).unwrap_or_else(|| crc_fast::crc32_iscsi(bytes))
}

/// The checksum of `prefix ++ bytes`, given the checksum of `prefix`.
#[must_use]
pub fn crc32c_append(prefix: u32, bytes: &[u8]) -> u32 {
    if let Some(checksum) = append_short(prefix, bytes) {
        return checksum;
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!prefix));
    digest.update(bytes);
    digest.finalize() as u32
}

/// The same, and faster. It may change the first bytes meanwhile, to start the plain checksum from another state.
#[inline]
#[must_use]
pub fn crc32c_append_in_place(prefix: u32, bytes: &mut [u8]) -> u32 {
    append_short(prefix, bytes).unwrap_or_else(|| append_by_first_bytes(prefix, bytes))
}

fn append_by_first_bytes(prefix: u32, bytes: &mut [u8]) -> u32 {
    let Some(&first) = bytes.first_chunk::<4>() else { return crc32c_append(prefix, bytes) };
    bytes[..4].copy_from_slice(&(u32::from_le_bytes(first) ^ prefix).to_le_bytes());
    let checksum = crc_fast::crc32_iscsi(bytes);
    bytes[..4].copy_from_slice(&first);
    checksum
}

/// `crc32c_append` by the CPU's instruction alone. For a header or a small record, the library takes longer to choose a method than
/// to compute. `None` for many bytes, or on another CPU.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn append_short(prefix: u32, bytes: &[u8]) -> Option<u32> {
    use archmage::{SimdToken as _, X64V2Token, arcane};
    use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64};

    /// Beyond this, the library's parallel streams are faster.
    const SHORT_BYTES_MAX: usize = 384;

    #[arcane]
    fn append(_cpu: X64V2Token, prefix: u32, bytes: &[u8]) -> u32 {
        let (mut wide, mut bytes) = (u64::from(!prefix), bytes);
        while let Some((block, rest)) = bytes.split_first_chunk::<32>() {
            for word in block.as_chunks().0 {
                wide = _mm_crc32_u64(wide, u64::from_le_bytes(*word));
            }
            bytes = rest;
        }
        if bytes.is_empty() {
            return !(wide as u32);
        }
        while let Some((word, rest)) = bytes.split_first_chunk() {
            (wide, bytes) = (_mm_crc32_u64(wide, u64::from_le_bytes(*word)), rest);
        }
        let mut crc = wide as u32;
        if let Some((half, rest)) = bytes.split_first_chunk() {
            (crc, bytes) = (_mm_crc32_u32(crc, u32::from_le_bytes(*half)), rest);
        }
        for byte in bytes {
            crc = _mm_crc32_u8(crc, *byte);
        }
        !crc
    }

    X64V2Token::summon().filter(|_| bytes.len() <= SHORT_BYTES_MAX).map(|cpu| append(cpu, prefix, bytes))
}

#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
fn append_short(_prefix: u32, _bytes: &[u8]) -> Option<u32> {
    None
}

/// Row `n` has the CRC of each byte followed by `n` zeros, so that the lookups of four bytes do not depend on each other.
const CRC16_TABLES: [[u16; 256]; 4] = {
    let mut tables = [[0u16; 256]; 4];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 32 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM (polynomial 0x1021, initial value 0), the hash of Redis Cluster slots.
#[inline]
#[must_use]
pub fn crc16_xmodem(bytes: &[u8]) -> u16 {
    let of = |zeros: usize, byte: u8| CRC16_TABLES[zeros][usize::from(byte)];
    let (groups, rest) = bytes.as_chunks();
    let crc = groups
        .iter()
        .fold(0, |crc: u16, [a, b, c, d]| of(3, (crc >> 8) as u8 ^ a) ^ of(2, crc as u8 ^ b) ^ of(1, *c) ^ of(0, *d));
    rest.iter().fold(crc, |crc, byte| (crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc32c_equals_the_bitwise_definition_at_every_length_and_split() {
        let shift = |crc: u32, _| if crc & 1 != 0 { (crc >> 1) ^ 0x82f6_3b78 } else { crc >> 1 };
        let bytes = Vec::from_iter((0..3000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8));
        for len in 0..bytes.len() - 8 {
            let part = &bytes[len % 8..][..len];
            let bitwise = !part.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
            let (head, tail) = part.split_at(len / 3);
            assert_eq!((crc32c(part), crc32c_append(crc32c(head), tail)), (bitwise, bitwise), "{len}");
            let mut copy = tail.to_vec();
            assert_eq!((crc32c_append_in_place(crc32c(head), &mut copy), &copy[..]), (bitwise, tail), "{len}");
        }
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn crc16_equals_the_bitwise_definition_at_every_length() {
        let shift = |crc: u16, _| if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
        let bytes = Vec::from_iter((0..600u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8));
        for len in 0..bytes.len() {
            let bitwise = bytes[..len].iter().fold(0, |crc, byte| (0..8).fold(crc ^ u16::from(*byte) << 8, shift));
            assert_eq!(crc16_xmodem(&bytes[..len]), bitwise, "{len}");
        }
        assert_eq!(crc16_xmodem(b"123456789"), 0x31c3);
    }
}
